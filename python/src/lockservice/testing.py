"""Real servers for the tests of an application. The extra `lockservice[testing]` installs them.

With pytest, ask for the fixture `lock_servers`, `lock_client` or `async_lock_client`. Otherwise:

    with Pair() as pair, lockservice.Client(pair.addresses) as client:
        ...
"""

from __future__ import annotations

import contextlib
import importlib.metadata
import json
import os
import shutil
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

from ._errors import NotHeld
from ._settings import File, path

__all__ = ["Pair"]

P = TypeVar("P", bound="Pair")

# How long the servers may take to start or to fail over. A busy machine needs far less.
_PATIENCE_SECONDS = 60
_POLL_SECONDS = 0.02

# A busy machine must not cause a takeover. A killed server is noticed at once.
_PEER_TIMEOUT = "20s"

# Another process can take a free port before `lockd` binds it, which then exits with this code.
_CANNOT_BIND = 69
_START_ATTEMPTS = 5


class Pair:
    """A primary and a backup: two `lockd` processes on free ports of the loopback interface.

    `lockd` is the program, with `lockc` beside it. By default it is that of the package
    `lockservice-server`, or else that on the `PATH`. The servers ignore the `LOCK_*` variables.
    """

    def __init__(self, lockd: File | None = None) -> None:
        self._lockd = _find_lockd(lockd)
        self._servers: list[_Server] = []
        self.addresses: list[str] = []
        """The `servers` of a client, once the pair is started."""

    def __enter__(self: P) -> P:
        """Starts both servers, and waits until either could take over from the other."""
        for attempts_left in reversed(range(_START_ATTEMPTS)):
            try:
                self._start()
                break
            except BaseException as error:
                self.__exit__()
                if not (attempts_left and isinstance(error, _PortTaken)):
                    raise
        return self

    def __exit__(self, *error: object) -> None:
        """Kills the servers."""
        while self._servers:
            self._servers.pop().kill()

    def break_lock(self, name: str) -> None:
        """Takes a lock from all of its holders. Raises `NotHeld` if it has none.

        They learn of it a moment later, and at the latest when they release it.
        """
        shown = json.loads(self._lockc("show", "--json", "--", name))
        if not (holders := shown.get("holders")):
            raise NotHeld(f"cannot break {name!r}: nobody holds it")
        for holder in holders:
            self._lockc("break", f"--token={holder['token']}", "--reason=test", "--", name)

    def kill_primary(self) -> None:
        """Kills the primary. The backup takes over, and no lock is lost.

        A second call kills that one too. Then calls fail, and locks are lost when their lease ends.
        """
        if all(it.is_killed for it in self._servers):
            raise RuntimeError("cannot kill the primary: no server is running")
        roles = _roles(self._wait_for("has no primary", lambda it: "primary" in _roles(it)))
        self._servers[roles.index("primary")].kill()

    def restart(self) -> None:
        """Starts the killed servers again, and waits until either could take over."""
        for index, server in enumerate(self._servers):
            if server.is_killed:
                self._servers[index] = self._spawn(server.role)
        self._wait_for("is not ready", lambda it: bool(it.get("whole")))

    def _start(self) -> None:
        self.addresses = _free_addresses()
        for role in "primary", "backup":
            self._servers.append(self._spawn(role))
        self.restart()

    def _environment(self) -> dict[str, str]:
        others = {key: it for key, it in os.environ.items() if not key.startswith("LOCK_")}
        return {**others, "LOCK_SERVERS": ",".join(self.addresses)}

    def _spawn(self, role: str) -> _Server:
        return _Server(self._lockd, role, self._environment())

    def _lockc(self, *arguments: str, check: bool = True) -> str:
        command = [str(self._lockd.with_name("lockc")), *arguments]
        done = subprocess.run(
            command, env=self._environment(), capture_output=True, timeout=_PATIENCE_SECONDS
        )
        # 1 is an answer: a holder has released its lock meanwhile.
        if check and done.returncode not in (0, 1):
            raise RuntimeError(f"`lockc {arguments[0]}` has failed: {done.stderr.decode().strip()}")
        return done.stdout.decode()

    def _wait_for(self, failure: str, is_reached: Callable[[Any], bool]) -> Any:
        """Returns the first status that `is_reached` accepts."""
        deadline = time.monotonic() + _PATIENCE_SECONDS
        while time.monotonic() < deadline:
            status = json.loads(self._lockc("status", "--json", check=False) or "{}")
            for server in self._servers:
                server.check()
            if is_reached(status):
                return status
            time.sleep(_POLL_SECONDS)
        raise TimeoutError(f"the pair {failure} after {_PATIENCE_SECONDS} s: {status}")


class _PortTaken(RuntimeError):
    pass


class _Server:
    """A `lockd`, and a shell that kills it if the test process dies, which closes its input."""

    def __init__(self, lockd: Path, role: str, environment: dict[str, str]) -> None:
        self.role = role
        self.is_killed = False
        with contextlib.ExitStack() as stack:
            self._log = stack.enter_context(tempfile.TemporaryFile())
            command = [str(lockd), role, f"--peer-timeout={_PEER_TIMEOUT}"]
            self._process = _run(stack, command, env=environment, stderr=self._log)
            script = f"read -r _; kill -KILL {self._process.pid}"
            _run(stack, ["/bin/sh", "-c", script], stdin=subprocess.PIPE, stderr=self._log)
            self._cleanup = stack.pop_all()

    def check(self) -> None:
        """Raises if the server has exited by itself."""
        if not self.is_killed and (code := self._process.poll()) is not None:
            self._log.seek(0)
            error = _PortTaken if code == _CANNOT_BIND else RuntimeError
            raise error(f"lockd has exited with {code}: {self._log.read().decode().strip()}")

    def kill(self) -> None:
        self.is_killed = True
        self._cleanup.close()


def _run(stack: contextlib.ExitStack, command: list[str], **options: Any) -> subprocess.Popen[Any]:
    """Starts a process that `stack` kills. Ctrl-C, as in a debugger, does not reach it."""
    options = {"stdin": subprocess.DEVNULL, "stdout": subprocess.DEVNULL, **options}
    process = stack.enter_context(subprocess.Popen(command, start_new_session=True, **options))
    stack.callback(process.kill)
    return process


def _roles(status: Any) -> list[str | None]:
    return [server.get("role") for server in status.get("servers", [])]


def _free_addresses() -> list[str]:
    with socket.create_server(("127.0.0.1", 0)) as one:
        with socket.create_server(("127.0.0.1", 0)) as other:
            return [f"127.0.0.1:{it.getsockname()[1]}" for it in (one, other)]


def _find_lockd(given: File | None) -> Path:
    program = path("lockd", given) if given is not None else _installed_lockd() or "lockd"
    if not (found := shutil.which(program)):
        advice = "install the wheel `lockservice-server`, as the extra `lockservice[testing]` does"
        raise FileNotFoundError(f"there is no program {program!r}: {advice}")
    return Path(found).resolve()


def _installed_lockd() -> str | None:
    """The `bin` directory of an environment is on the `PATH` only while that is activated."""
    with contextlib.suppress(importlib.metadata.PackageNotFoundError):
        for file in importlib.metadata.files("lockservice-server") or []:
            if file.name == "lockd" and os.path.exists(located := str(file.locate())):
                return located
    return None
