from __future__ import annotations

import contextlib
import faulthandler
import logging
import os
import signal
import uuid
from collections.abc import Iterator

import pytest
from support import LONG_LEASE, PATIENCE, Program, Servers, Start, running

import lockservice

ENGINES = ["pair", "cluster"]

# Locks that a test leaves held are lost with their servers, perhaps after the last test.
logging.getLogger("lockservice").addHandler(logging.NullHandler())


@pytest.fixture(autouse=True)
def isolated(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Hides the caller's settings, and fails a test that hangs."""
    for variable in [it for it in os.environ if it.startswith("LOCK_")]:
        monkeypatch.delenv(variable)
    monkeypatch.setenv("LOCK_SERVERS", "unix:/nonexistent")

    def on_alarm(*_: object) -> None:
        faulthandler.dump_traceback(2)
        pytest.fail("the test hangs")

    signal.signal(signal.SIGALRM, on_alarm)
    signal.alarm(3 * PATIENCE)
    yield
    signal.alarm(0)


@pytest.fixture(scope="session", params=ENGINES)
def shared_servers(request: pytest.FixtureRequest) -> Iterator[Servers]:
    with running(request.param) as servers:
        yield servers


@pytest.fixture
def servers(shared_servers: Servers, isolated: None, monkeypatch: pytest.MonkeyPatch) -> Servers:
    """Servers that all tests share, named by the environment."""
    monkeypatch.setenv("LOCK_SERVERS", shared_servers.env["LOCK_SERVERS"])
    return shared_servers


@pytest.fixture(params=ENGINES)
def own_servers(
    request: pytest.FixtureRequest, isolated: None, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Servers]:
    """Servers with TLS that the test may stop, named by the environment."""
    with running(request.param, tls=True) as servers:
        for variable, value in servers.env.items():
            monkeypatch.setenv(variable, value)
        yield servers


@pytest.fixture
def name() -> str:
    return f"tests/{uuid.uuid4().hex}"


@pytest.fixture
def client(servers: Servers) -> Iterator[lockservice.Client]:
    with lockservice.Client(lease=LONG_LEASE) as client:
        yield client


@pytest.fixture
def rival(servers: Servers) -> Iterator[lockservice.Client]:
    with lockservice.Client(lease=LONG_LEASE) as client:
        yield client


@pytest.fixture
def aclient(servers: Servers) -> lockservice.asyncio.Client:
    return lockservice.asyncio.Client(lease=LONG_LEASE)


@pytest.fixture
def start(name: str) -> Iterator[Start]:
    """Starts programs, and ends them and their children with the test."""
    programs: list[Program] = []

    def start(source: str, before: str = "") -> Program:
        programs.append(Program(source, name, before))
        return programs[-1]

    yield start
    for program in programs:
        if program.process.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(program.process.pid, signal.SIGKILL)
        program.process.wait()
