"""Real servers and client programs for the tests."""

from __future__ import annotations

import contextlib
import json
import os
import queue
import signal
import socket
import subprocess
import sys
import tempfile
import textwrap
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

# Far longer than anything here takes, even on a busy machine.
PATIENCE = 60

# For tests that wait for the end of a lease. A busy machine still renews it in time.
SHORT_LEASE = 2

# Longer than `PATIENCE`, so that a test fails if only the end of the lease frees a lock.
LONG_LEASE = 600

# How long the success of a job with a key is remembered: longer than any test.
DAY = 86_400

# How long an interrupted call waits for its cleanup: `CLEANUP_TIMEOUT` of the native half.
CLEANUP_SECONDS = 1

ROOT = Path(__file__).resolve().parents[2]
LOCKD = Path(os.environ.get("LOCKD", ROOT / "target/debug/lockd")).resolve()


def wait_until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < deadline, "the condition is still false"
        time.sleep(0.01)


def wait_stopped(pid: int) -> None:
    """Waits until SIGSTOP has reached all threads of a child."""
    assert os.WIFSTOPPED(os.waitpid(pid, os.WUNTRACED)[1])


def reserve_address() -> str:
    """Leaves a port in TIME_WAIT for a minute: no other test gets it, but `lockd` can listen."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        address = listener.getsockname()
        with socket.create_connection(address) as client:
            listener.accept()[0].close()
            client.recv(1)
    return f"127.0.0.1:{address[1]}"


def free_addresses(count: int) -> list[str]:
    return [reserve_address() for _ in range(count)]


class Servers:
    """A pair or a cluster of three, a process for each server: on Unix sockets, or TCP and TLS."""

    def __init__(self, engine: str, directory: Path, tls: bool) -> None:
        self.engine, self.directory, self.tls = engine, directory, tls
        count = 2 if engine == "pair" else 3
        sockets = [f"unix:{directory}/{index}.sock" for index in range(count)]
        self.addresses = free_addresses(count) if tls else sockets
        self.env = {"LOCK_SERVERS": ",".join(self.addresses)}
        self.processes: list[subprocess.Popen[bytes]] = []

    def start(self, *options: str) -> None:
        if self.tls:
            self.lockc("cert", "init", str(self.directory / "tls"))
            self.env.update(self._identity("client"))
        for index, address in enumerate(self.addresses):
            if self.engine == "pair":
                # A busy machine must not cause a takeover. A killed server is noticed at once.
                role = [("primary", "backup")[index], "--peer-timeout=20s", "--busy-poll=0"]
            else:
                data = self.directory / f"data-{index}"
                role = ["member", "--bootstrap", f"--listen={address}", f"--data-dir={data}"]
            env = {**self.env, **(self._identity("127.0.0.1") if self.tls else {})}
            with open(self.directory / f"{index}.log", "wb") as log:
                command = [str(LOCKD), *role, *options]
                self.processes.append(subprocess.Popen(command, env=env, stderr=log))
        wait_until(lambda: self._status().get("whole"))

    def _identity(self, name: str) -> dict[str, str]:
        files = {"CERT": f"{name}.pem", "KEY": f"{name}-key.pem", "CA": "ca.pem"}
        return {f"LOCK_TLS_{key}": str(self.directory / "tls" / it) for key, it in files.items()}

    def lockc(self, *arguments: str, check: bool = True, **env: str) -> str:
        command = [str(LOCKD.with_name("lockc")), *arguments]
        done = subprocess.run(
            command, env={**self.env, **env}, capture_output=True, text=True, timeout=PATIENCE
        )
        assert done.returncode == 0 or not check, done.stderr
        return done.stdout

    def _status(self) -> Any:
        for process in self.processes:
            assert process.poll() is None, [it.read_text() for it in self.directory.glob("*.log")]
        return json.loads(self.lockc("status", "--json", check=False) or "{}")

    def kill_leader(self) -> None:
        roles = [server.get("role") for server in self._status()["servers"]]
        leader = self.processes[roles.index("primary" if self.engine == "pair" else "leader")]
        leader.kill()
        leader.wait()

    def send(self, number: int) -> None:
        for process in self.processes:
            process.send_signal(number)
            if number == signal.SIGSTOP:
                wait_stopped(process.pid)

    def break_lock(self, name: str, token: int) -> None:
        self.lockc("break", name, f"--token={token}", "--reason=test")


@contextlib.contextmanager
def running(engine: str, *options: str, tls: bool = False) -> Iterator[Servers]:
    # pytest's directories have paths that are too long for a socket.
    with tempfile.TemporaryDirectory() as directory:
        servers = Servers(engine, Path(directory), tls)
        try:
            servers.start(*options)
            yield servers
        finally:
            for process in servers.processes:
                process.kill()
                process.wait()


class Program:
    """A Python program in a process of its own. It has `lockservice` and `NAME` already."""

    def __init__(self, source: str, name: str, before: str = "") -> None:
        imports = "import asyncio, os, signal, sys, threading, time, lockservice"
        source = f"{before}\n{imports}\nNAME = {name!r}\n{textwrap.dedent(source)}"
        # Python 3.12 warns of every fork in a process with threads.
        command = [sys.executable, "-u", "-W", "ignore::DeprecationWarning", "-c", source]
        self._stderr = tempfile.TemporaryFile("w+")
        pipe = subprocess.PIPE
        self.process = subprocess.Popen(
            command, stdin=pipe, stdout=pipe, stderr=self._stderr, text=True, start_new_session=True
        )
        self._lines: queue.Queue[str | None] = queue.Queue()
        threading.Thread(target=self._read, daemon=True).start()

    def _read(self) -> None:
        assert self.process.stdout
        with self.process.stdout as lines:
            for line in lines:
                self._lines.put(line.rstrip("\n"))
        self._lines.put(None)

    def stderr(self) -> str:
        return os.pread(self._stderr.fileno(), 1 << 20, 0).decode()

    def line(self) -> str:
        line = self._lines.get(timeout=PATIENCE)
        assert line is not None, self.stderr()
        return line

    def proceed(self) -> None:
        """Ends the program's `input()`."""
        assert self.process.stdin
        print(file=self.process.stdin, flush=True)

    def finish(self, *, may_be_at_risk: bool = False) -> list[str]:
        """Expects a silent success, and returns the rest of the output.

        On a busy machine, a lock with a short lease `may_be_at_risk`, which is a warning.
        """
        status, lines = self.process.wait(PATIENCE), self.stderr().splitlines()
        errors = [it for it in lines if not (may_be_at_risk and "the lock is at risk" in it)]
        assert (status, errors) == (0, [])
        return list(iter(lambda: self._lines.get(timeout=PATIENCE), None))


Start = Callable[..., Program]
