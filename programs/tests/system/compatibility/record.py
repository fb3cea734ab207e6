#!/usr/bin/env python3
"""Records the fixtures of a release by running its programs: record.py PROGRAMS FIXTURES COMMIT

PROGRAMS has the release's `lockd` and `lockc`, built from COMMIT, which CHANGELOG.md names.
FIXTURES is named after the version. The release must accept pair.toml, member.toml and access.toml.
Put one of these in FIXTURES only if the release changes its keys: otherwise the latest copy of an
earlier release is used. FIXTURES gets:

    data.tar.gz    the data directory of a member that was killed, byte for byte
    locks.jsonl    what the release shows of each lock in it
    sessions.txt   the secrets of its HTTP sessions and of its tickets
    jobs.json      the export of its records of jobs, of which some were imported
    backup.json    its backup of the same state
    commands.txt   each command, with its options and their variables
    metrics.txt    each metric, with its type and labels
    routes.txt     each route of the HTTP API, with its parameters
    preface.txt    the bytes with which its client opens a connection, in hexadecimal
    messages.txt   the lines of its tests/formats.txt that clients send and receive
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

PROGRAMS, FIXTURES = (Path(argument).resolve() for argument in sys.argv[1:3])
COMMIT, SOURCE = sys.argv[3], Path(__file__).resolve().parent
ENVIRONMENT = {"PATH": f"{PROGRAMS}:/usr/bin:/bin", "LOCK_SERVERS": "unix:a,unix:b,unix:c"}
cleanup = contextlib.ExitStack()


def run(line: str, check: bool = True) -> str:
    return subprocess.run(
        line, shell=True, env=ENVIRONMENT, check=check, text=True, stdout=subprocess.PIPE
    ).stdout


def run_as_example(line: str) -> str:
    """Runs it in a namespace, so that no session is named after this machine."""
    return run(f"unshare -ru sh -c 'hostname example && {line}'")


def start(line: str) -> subprocess.Popen[bytes]:
    process = subprocess.Popen(line.split(), env=ENVIRONMENT, stderr=subprocess.DEVNULL)
    cleanup.enter_context(process)
    cleanup.callback(process.kill)
    return process


def wait_until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.2)


def write(name: str, lines: list[str]) -> None:
    (FIXTURES / name).write_text("".join(f"{line}\n" for line in lines))


def commands(command: str) -> Iterator[str]:
    text, words = run(f"{command} --help"), []
    # clap indents a long option by six, unlike the prose after the options.
    for option in re.split(r"\n(?: {2}(?=-\w)| {6}(?=--))", text)[1:]:
        variable = "".join(f"={name}" for name in re.findall(r"\[env:\s+(\w+)=", option))
        words += [flag + variable for flag in re.findall(r"-[\w-]+", option.split("  ")[0])]
    yield f"{command}: {' '.join(words)}"
    listed = text.partition("\nCommands:\n")[2].partition("\n\n")[0]
    for name in re.findall(r"(?m)^  (?!help)(\S+)", listed):
        yield from commands(f"{command} {name}")


def metrics() -> Iterator[str]:
    text = run("curl -sf --unix-socket admin localhost/metrics")
    for name, kind in re.findall(r"(?m)^# TYPE (\S+) (\S+)", text):
        for labels in re.findall(rf"(?m)^{name}(?:_count)?(\{{.*\}})? ", text):
            yield " ".join([name, kind, *re.findall(r'(\w+)="', labels)])


def routes() -> Iterator[str]:
    api = json.loads(run("curl -sf --unix-socket http localhost/openapi.json"))

    def resolved(item: Any) -> Any:
        if "$ref" not in item:
            return item
        _, _, kind, name = item["$ref"].split("/")
        return api["components"][kind][name]

    for path, methods in api["paths"].items():
        for method, route in methods.items():
            names = {resolved(parameter)["name"] for parameter in route.get("parameters", [])}
            for body in route.get("requestBody", {}).get("content", {}).values():
                names |= set(resolved(body["schema"])["properties"])
            yield " ".join([method, path, *sorted(names)])


def preface() -> str:
    with socket.socket(socket.AF_UNIX) as listener, cleanup:
        listener.bind("silent")
        listener.listen()
        start("lockc --servers unix:silent,unix:nobody lock a")
        return cleanup.enter_context(listener.accept()[0]).recv(1024).hex()


def messages() -> list[str]:
    lines = run(f"git -C '{SOURCE}' show {COMMIT}:tests/formats.txt").splitlines()
    types = {"LockServiceRequest", "LockServiceResponse"}
    while True:
        found = [line for line in lines if line.partition(".")[0] in types]
        # A name before `(` is that of a variant.
        named = set(re.findall(r"\b[A-Z]\w*\b(?!\()", " ".join(found)))
        if named <= types:
            return found
        types |= named


def take_locks(prefix: str, http: str) -> Iterator[str]:
    """Takes a lock of every kind, and yields the sessions."""
    curl = f"curl -sf --unix-socket {http} localhost/v1"
    for who in ["first", "second"]:
        session = json.loads(run(f"{curl}/sessions -d lease=1h -d name={who}"))["session"]
        yield f"{prefix} {who} {session}"
        acquire = f"{curl}/locks/acquire -H 'Lock-Session: {session}' -d name={prefix}"
        run(f"{acquire}/shared -d mode=shared && {acquire}/permits -d permits=3")
        # The second session gives up its requests, and stays in the queues.
        run(f"{acquire}/exclusive -d wait=1h -m 2", check=False)
        weighted = f"{acquire}/weighted -d permits=5 -d weight=3 -d value={who}%20%C3%BC%0A"
        run(f"{weighted} -d wait=1h -m 2", check=False)
        token = json.loads(run(f"{acquire}/broken"))["token"]
        run(f"lockc break {prefix}/broken --token {token} --reason fixture")
    run(f"lockc lock '{prefix}/unowned ü'")
    run(f"lockc lock {prefix}/unlocked && lockc unlock {prefix}/unlocked")
    run_as_example(f"lockc run --at-least 24h --value kept {prefix}/retained -- true")
    run_as_example(f"lockc run --once done --remember 1d {prefix}/job -- true")
    run_as_example(f"lockc run --once-per 1d {prefix}/job -- true")
    run_as_example(f"lockc run --once weeks --remember 14d {prefix}/job -- true")
    run_as_example(f"lockc run --once forever --remember forever {prefix}/job -- true")
    run_as_example(f"lockc run --once-per @weekly --time-zone Asia/Tokyo {prefix}/weekly -- true")
    import_copies(f"{prefix}/job/", f"{prefix}/imported/")
    ticket = run_as_example(f"lockc acquire --lease 1h --value deploying {prefix}/ticket")
    yield f"{prefix} ticket {ticket.strip()}"


def import_copies(original: str, copy: str) -> None:
    """Imports the records of one job as those of another, which succeeded an hour earlier."""
    export = json.loads(run("lockc jobs export"))
    export["records"] = [
        {**it, "record": it["record"].replace(original, copy), "at": it["at"] - 3600}
        for it in export["records"]
        if it["record"].startswith(original)
    ]
    Path("copies.json").write_text(json.dumps(export))
    run("lockc jobs import copies.json")


def record_cluster() -> set[str]:
    """A snapshot takes 64 MiB of log. A member that joins later has it without that log."""
    for name in "bcd":
        options = f"--listen unix:{name} --http unix:http-{name} --access access.toml"
        start(f"lockd member --data-dir data-{name} {options}")
    wait_until(lambda: all(map(os.path.exists, "bcd")))
    run("lockc --servers unix:b,unix:c,unix:d members init && lockc ls")
    sessions = list(take_locks("snapshot", "http-b"))
    while any(Path().glob("data-?/log-00000001")):
        shell = f"yes unlock {'x' * 1024} | head -n 100 | lockc shell"
        run(f"for _ in $(seq 8); do {shell} & done; wait")
    member = start("lockd --config member.toml")
    wait_until(Path("a").exists)
    kept = run("lockc --servers unix:b,unix:c,unix:d members add unix:a").strip()
    run(f"lockc --servers unix:b,unix:c,unix:d members transfer {kept}")
    sessions += take_locks("log", "http")
    found = set(metrics())
    for other in json.loads(run("lockc members list --json"))["members"]:
        if other["member"] != kept:
            run(f"lockc members remove {other['member']}")
    save_data(member, sessions)
    return found


def save_data(member: subprocess.Popen[bytes], sessions: list[str]) -> None:
    """Kills the only member, and saves its data."""
    names = [lock["name"] for lock in json.loads(run("lockc ls --json"))["locks"]]
    locks = [json.loads(run(f"lockc show --json '{name}'")) for name in names]
    export = run("lockc jobs export")
    backup = run("lockc backup -")
    member.kill()
    member.wait()
    run(f"tar --numeric-owner -czf '{FIXTURES}/data.tar.gz' data")
    write("locks.jsonl", [json.dumps(lock) for lock in locks])
    write("jobs.json", export.splitlines())
    write("backup.json", backup.splitlines())
    write("sessions.txt", sessions)


def record_pair() -> set[str]:
    ENVIRONMENT["LOCK_SERVERS"] = "unix:a,unix:b"
    start("lockd --config pair.toml")
    start("lockd backup --peer-timeout 5s")
    wait_until(lambda: '"whole": true' in run("lockc status --json", check=False))
    run("lockc lock a")
    write("routes.txt", list(routes()))
    return set(metrics())


def version(directory: Path) -> list[int]:
    return [int(number) for number in directory.name.split(".")]


def copy_settings() -> None:
    earlier = [it for it in SOURCE.glob("*.*.*/") if version(it) < version(FIXTURES)]
    for directory in [*sorted(earlier, key=version), FIXTURES]:
        for file in directory.glob("*.toml"):
            Path(file.name).write_text(file.read_text().replace("[1001]", f"[{os.getuid()}]"))


def main() -> None:
    FIXTURES.mkdir(exist_ok=True)
    copy_settings()
    run("lockc --servers localhost:1,localhost:2 cert init tls && lockc cert revoke tls client")
    write("commands.txt", [*commands("lockd"), *commands("lockc")])
    write("preface.txt", [preface()])
    write("messages.txt", messages())
    found = set()
    for record in [record_cluster, record_pair]:
        with cleanup:
            found |= record()
    write("metrics.txt", sorted(found))


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory:
        os.chdir(directory)
        main()
