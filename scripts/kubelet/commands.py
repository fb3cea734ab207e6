"""Runs commands, and waits for conditions."""

import subprocess
import time
from collections.abc import Callable
from pathlib import Path

# Far longer than any step takes, even on a busy machine.
TIMEOUT_SECONDS = 400


class Failure(Exception):
    """A command has failed, or a condition has not come true."""


def run(*command: str | Path, stdin: str = "", cwd: Path | None = None) -> str:
    """Returns the output of a command that must succeed."""
    done = subprocess.run(
        command, input=stdin, cwd=cwd, text=True, capture_output=True, timeout=TIMEOUT_SECONDS
    )
    if done.returncode != 0:
        words = " ".join(map(str, command))
        raise Failure(f"exit code {done.returncode}: {words}\n{done.stdout}{done.stderr}")
    return done.stdout


def wait_until(what: str, condition: Callable[[], object]) -> None:
    """A condition whose command fails does not hold yet."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    last = ""
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except Failure as failure:
            last = f"; last: {failure}"
        time.sleep(1)
    raise Failure(f"timed out waiting until {what}{last}")


def wait_for_success(*command: str | Path) -> None:
    wait_until(f"{command[0]} succeeds", lambda: run(*command) is not None)
