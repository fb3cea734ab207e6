"""Real servers of both engines, for the scripts that test replicas or train a build."""

import contextlib
import enum
import json
import os
import pathlib
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

TIMEOUT = 120
ROOT = pathlib.Path(__file__).resolve().parent.parent


def wait_until(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT
    while not condition():
        assert time.monotonic() < deadline, f"timed out until {what}"
        time.sleep(0.05)


def kill(process: subprocess.Popen[bytes]) -> None:
    if process.poll() is None:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def free_addresses(count: int) -> list[str]:
    with contextlib.ExitStack() as stack:
        bound = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [f"127.0.0.1:{it.getsockname()[1]}" for it in bound]


class Transport(enum.Enum):
    """How clients reach the servers. The value precedes an address in a URL."""

    UNIX = ""
    TCP = "http://"
    TLS = "https://"


class Site:
    """Servers and replicas in a directory, all of which end with `stack`."""

    def __init__(
        self,
        stack: contextlib.ExitStack,
        programs: str,
        count: int,
        transport: Transport = Transport.UNIX,
    ) -> None:
        # Otherwise those of the PATH would run.
        if not all(pathlib.Path(programs, name).is_file() for name in ["lockd", "lockc"]):
            sys.exit(f"expected lockd and lockc in {programs}")
        self.stack = stack
        self.place = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
        if transport is Transport.UNIX:
            addresses = [f"unix:{self.place}/{number}" for number in range(2 * count)]
        else:
            addresses = free_addresses(2 * count)
        rpc = addresses[:count]
        http = addresses[count:]
        self.env = {
            "PATH": f"{programs}:{os.environ['PATH']}",
            "LOCK_SERVERS": ",".join(rpc),
            "LOCK_URLS": ",".join(transport.value + address for address in http),
        }
        options = self.issue_certificates() if transport is Transport.TLS else []
        self.commands = []
        for number, address in enumerate(rpc):
            member = ["member", "--bootstrap", f"--listen={address}", f"--data-dir={number}.data"]
            role = [["primary", "backup"][number], "--peer-timeout=8s"] if count == 2 else member
            self.commands.append(["lockd", *role, f"--http={http[number]}", *options])
        self.servers = [self.start_server(number) for number in range(count)]
        self.wait_until_whole()

    def issue_certificates(self) -> list[str]:
        """Gives the clients a certificate, and returns the options for the servers' own."""
        tls = f"{self.place}/tls"
        command = ["lockc", "cert", "init", tls]
        subprocess.run(command, env=self.env, stdout=subprocess.DEVNULL, check=True)
        self.env["LOCK_TLS_CA"] = f"{tls}/ca.pem"
        self.env["LOCK_TLS_CERT"] = f"{tls}/client.pem"
        self.env["LOCK_TLS_KEY"] = f"{tls}/client-key.pem"
        return [f"--tls-cert={tls}/127.0.0.1.pem", f"--tls-key={tls}/127.0.0.1-key.pem"]

    def start(self, command: list[str], **env: str) -> subprocess.Popen[bytes]:
        process = subprocess.Popen(
            command,
            cwd=self.place,
            env={**self.env, **env},
            stdin=subprocess.PIPE,
            start_new_session=True,
        )
        self.stack.callback(kill, process)
        return process

    def start_server(self, number: int) -> subprocess.Popen[bytes]:
        return self.start(["sh", "-c", 'exec "$@" 2>"$0"', f"{number}.log", *self.commands[number]])

    def ask(self, *command: str) -> Any:
        printed = subprocess.run(["lockc", *command, "--json"], env=self.env, capture_output=True)
        return json.loads(printed.stdout or "{}")

    def is_whole(self) -> bool:
        for number, server in enumerate(self.servers):
            log = self.place / f"{number}.log"
            assert server.poll() is None, f"server {number} has exited:\n{log.read_text()}"
        return bool(self.ask("status").get("whole"))

    def wait_until_whole(self) -> None:
        wait_until("the servers are whole", self.is_whole)

    def kill_leader(self) -> None:
        self.wait_until_whole()
        roles = [server.get("role") for server in self.ask("status")["servers"]]
        kill(self.servers[roles.index("primary" if len(roles) == 2 else "leader")])

    def restart_server(self, number: int) -> None:
        """One step of a rolling restart."""
        self.servers[number].terminate()
        assert self.servers[number].wait(TIMEOUT) == 0, f"server {number} has failed"
        self.servers[number] = self.start_server(number)
        self.wait_until_whole()


def on_both_engines(check: Callable[[str, int], str], usage: str | None) -> None:
    """Calls `check` with the directory of the programs and a number of servers."""
    if len(sys.argv) != 2:
        sys.exit(usage)
    programs = str(pathlib.Path(sys.argv[1]).resolve())
    with ThreadPoolExecutor() as pool:
        for result in pool.map(check, [programs] * 2, [2, 3]):
            print(result)
