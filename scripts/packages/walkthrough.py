"""Reads the blocks of the manual, and does what each says on the machines that it names."""

import dataclasses
import re

from machines import Machine, wait_until
from testbed import ROOT

READER = "reader"  # the user of the workstation
HEADER = re.compile(r"# On (?P<place>[^,]+)(, as (?P<user>\w+))?(, add to (?P<file>.+))?:")


@dataclasses.dataclass
class Block:
    text: str
    output: str | None = None


def sections(page: str) -> dict[str, list[Block]]:
    """Returns the blocks below each heading. A `text` block is the output of the one before it."""
    found: dict[str, list[Block]] = {}
    parts = re.split(r"^##+ (.*)\n", (ROOT / "docs" / page).read_text(), flags=re.M)
    for heading, body in zip(parts[1::2], parts[2::2], strict=True):
        blocks = found[heading] = []
        for language, text in re.findall(r"^```(\S+)\n(.*?)^```", body, flags=re.M | re.S):
            if language == "text" and blocks:
                blocks[-1].output = text
            else:
                blocks.append(Block(text))
    return found


def shape(output: str) -> set[str]:
    """Returns the lines without what differs between runs: numbers, times, and who has a role."""
    output = re.sub(r"( \d+ ?(ms|s|m|seconds?|minutes?)\b)+", " 0", output)
    output = re.sub(r"\S*\d\S*|\b[ABC]\b", "_", output)
    return {" ".join(sorted(line.split())) for line in output.splitlines() if line != "..."}


def adapt(text: str, machine: Machine) -> str:
    """Edits the configuration of lock-a for another server, as the page says in prose."""
    if machine.name == "lock-a":
        return text
    text = re.sub(r"^((tls-|advertise).*)lock-a", rf"\1{machine.name}", text, flags=re.M)
    return text.replace('"primary"', '"backup"')


def type_in(machine: Machine, user: str, script: str) -> str:
    """Runs a script as if in the user's open shell, which keeps what earlier blocks exported."""
    restore = "if [ -e ~/.exported ]; then . ~/.exported; fi"
    # `set -e` ignores a failure on the left of `&&`.
    script = re.sub(r" &&\s", "; ", script)
    return machine.run(f"{restore}\n{script}\nexport -p >~/.exported", user)


def expect_output(machine: Machine, user: str, block: Block) -> None:
    def matches() -> bool:
        output = type_in(machine, user, block.text)
        assert shape(output) >= shape(block.output or ""), f"the output is:\n{output}"
        return True

    wait_until(f"the page shows the output of:\n{block.text}", matches)


def follow(block: Block, places: dict[str, list[Machine]]) -> None:
    header = HEADER.fullmatch(block.text.splitlines()[0])
    assert header, f"the first line must say where this belongs:\n{block.text}"
    for machine in places[header["place"]]:
        user = header["user"] or (READER if machine.name == "workstation" else "root")
        if header["file"] == "the crontab":
            machine.run("crontab -", user, block.text)
        elif header["file"]:
            machine.run(f"cat >>{header['file']}", user, adapt(block.text, machine))
        elif block.output:
            expect_output(machine, user, block)
        else:
            type_in(machine, user, block.text)
