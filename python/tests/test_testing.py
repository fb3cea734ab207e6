"""The servers and fixtures for the tests of applications."""

from __future__ import annotations

import os
import re
import shutil
import socket
import subprocess
import sys
from pathlib import Path

import pytest
from support import LOCKD, PATIENCE, ROOT, SHORT_LEASE, Start, running, wait_until

from lockservice import Client, LockLost, NotHeld, testing
from lockservice.testing import Pair


def run_pytest(directory: Path, source: str, **env: str) -> str:
    (directory / "test_it.py").write_text(source)
    env = {**os.environ, "PATH": str(LOCKD.parent), **env}
    command = [sys.executable, "-m", "pytest", "-q"]
    done = subprocess.run(command, cwd=directory, env=env, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def is_listening(address: str) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", int(address.split(":")[1]))) == 0


def page(language: str, index: int = 0) -> str:
    text = (ROOT / "docs/python.md").read_text().partition("\n## Testing\n")[2]
    return re.findall(rf"```{language}\n(.*?)```", text, re.DOTALL)[index]


def test_the_page_passes_as_written_in_a_new_environment_without_cargo(tmp_path: Path) -> None:
    """maturin packs the programs under test, in place of a second build of them."""
    wheels, venv = tmp_path / "wheels", tmp_path / "venv"
    cargo = {"CARGO": str(ROOT / "python/tests/prebuilt-cargo"), "LOCKD": str(LOCKD)}
    build = {**os.environ, **cargo, "CARGO_TARGET_DIR": str(tmp_path / "target")}
    pip = [sys.executable, "-m", "pip", "-q"]
    subprocess.run([*pip, "wheel", "-w", wheels, ROOT / "python/server"], env=build, check=True)
    shutil.copy(os.environ["WHEEL"], wheels)  # `python/run-tests` has built it
    subprocess.run([sys.executable, "-m", "venv", venv], check=True)
    (tmp_path / "test_billing.py").write_text(page("python"))
    # The environment is not activated for pytest, so the fixture has to find `lockd` by itself.
    script = f"{page('sh').splitlines()[1]}\nPATH=/nonexistent {venv}/bin/pytest -q"
    env = {**os.environ, "PATH": str(venv / "bin")}
    output = subprocess.check_output(["/bin/sh", "-ec", script], cwd=tmp_path, env=env, text=True)
    assert "2 passed" in output
    assert list(venv.glob("lib/*/site-packages/lockservice_server-*/licenses/LICENSE-MIT"))


def test_the_fixtures_replace_the_variables(tmp_path: Path) -> None:
    source = """
import asyncio, lockservice
def test_it(async_lock_client):
    assert asyncio.run(async_lock_client.lock("a").acquire())
    assert lockservice.Client().lock("a").locked()
"""
    assert "1 passed" in run_pytest(tmp_path, source, LOCK_TLS_CA="/missing")


JOB_MODULE = """
import lockservice
client = lockservice.Client()

@client.once_per("reports/daily", 86400)
def daily(work):
    work()
"""

JOB_TESTS = """
from unittest.mock import Mock
import lockservice, pytest, reports

def test_without_a_fixture():
    reports.daily(Mock())

@pytest.mark.parametrize("kills", [0, 1, 2, 0])
def test_the_job_is_due_again(lock_servers, kills):
    reports.daily(work := Mock())
    work.assert_called_once()
    for _ in range(kills):
        lock_servers.kill_primary()

def test_the_fixtures_share_the_pair(lock_client, lock_servers):
    with pytest.raises(lockservice.LockLost), reports.client.lock("a"):
        assert lock_client.lock("a").locked()
        lock_servers.break_lock("a")
"""

REPLACING_TEST = """
import reports
def test_it(lock_client, monkeypatch):
    monkeypatch.setattr(reports, "client", lock_client)
    reports.daily(print)
"""


def test_the_conftest_of_the_page_keeps_jobs_from_the_service_of_the_shell(tmp_path: Path) -> None:
    (tmp_path / "reports.py").write_text(JOB_MODULE)
    (tmp_path / "conftest.py").write_text(page("python", 1))
    with running("pair", tls=True) as real:
        source = JOB_TESTS + REPLACING_TEST + page("python")
        assert "9 passed" in run_pytest(tmp_path, source, **real.env)
        assert "reports/daily" not in real.lockc("jobs")

        # The control shows that it does not suffice to replace the module's client.
        (tmp_path / "conftest.py").unlink()
        assert "1 passed" in run_pytest(tmp_path, REPLACING_TEST, **real.env)
        assert "reports/daily" in real.lockc("jobs")


def test_the_pair_of_the_page_can_start_before_a_plugin_imports_the_job(tmp_path: Path) -> None:
    (tmp_path / "reports.py").write_text(JOB_MODULE)
    (tmp_path / "early.py").write_text("import reports")
    (tmp_path / "lock_pair.py").write_text(page("python", 1))
    (tmp_path / "conftest.py").write_text("from lock_pair import lock_servers")
    (tmp_path / "pytest.ini").write_text(page("ini"))
    with running("pair", tls=True) as real:
        assert "6 passed" in run_pytest(tmp_path, JOB_TESTS, PYTEST_PLUGINS="early", **real.env)
        assert "reports/daily" not in real.lockc("jobs")


FAILING_TESTS = """
import pytest

def rows(client):
    with client.lock("table"):
        yield from [1, 2]

@pytest.mark.xfail(strict=True)
def test_that_fails(lock_client):
    global cursor  # as pytest's record of a failure keeps it
    cursor = rows(lock_client)
    assert next(cursor) == 2

def test_that_follows(lock_client):
    assert lock_client.lock("table").locked() == {}
"""

SHARED_PAIR = """
import lockservice.testing, pytest

@pytest.fixture(scope="session")
def lock_servers():
    with lockservice.testing.Pair() as pair:
        yield pair
"""


@pytest.mark.parametrize("setup", ["fixture", "conftest", "shared"])
def test_a_failed_test_leaves_its_lock_only_on_shared_servers(tmp_path: Path, setup: str) -> None:
    conftests = {"fixture": "", "conftest": page("python", 1), "shared": SHARED_PAIR}
    (tmp_path / "conftest.py").write_text(conftests[setup])
    assert "1 passed, 1 xfailed" in run_pytest(tmp_path, FAILING_TESTS.format(setup == "shared"))


def test_the_plugin_imports_nothing_unless_a_test_asks(tmp_path: Path) -> None:
    source = """
import sys
def test_it():
    assert "pytest_lockservice" in sys.modules and "lockservice" not in sys.modules
"""
    assert "1 passed" in run_pytest(tmp_path, source)


def test_pytest_can_start_after_the_import_of_the_package(tmp_path: Path) -> None:
    (tmp_path / "test_it.py").write_text("def test_it(): assert True")
    source = "import lockservice, pytest; raise SystemExit(pytest.main(['-q', '-Werror']))"
    subprocess.run([sys.executable, "-c", source], cwd=tmp_path, check=True)


def test_a_pair_fails_over_restarts_and_dies() -> None:
    name = "--help"
    with Pair(LOCKD) as pair, Client(pair.addresses, timeout=PATIENCE) as client:
        with pytest.raises(NotHeld):
            pair.break_lock(name)
        with client.lock(name, shared=True) as held:
            for _ in range(2):
                pair.kill_primary()
                pair.restart()
            assert [it.token for it in client.show(name).holders] == [held.token]
        shared = [client.lock(name, shared=True) for _ in range(2)]
        assert all([it.acquire() for it in shared])
        pair.break_lock(name)
        assert not client.show(name).locked
        with pytest.raises(LockLost), Client(pair.addresses, lease=SHORT_LEASE).lock(name) as held:
            pair.kill_primary()
            pair.kill_primary()
            assert held.wait_lost(PATIENCE)
        with pytest.raises(RuntimeError, match="no server"):
            pair.kill_primary()


def test_a_pair_tries_other_ports_if_one_is_taken(monkeypatch: pytest.MonkeyPatch) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        first = [testing._free_addresses()[0], f"127.0.0.1:{taken.getsockname()[1]}"]
        choices, free = [first], testing._free_addresses
        monkeypatch.setattr(
            testing, "_free_addresses", lambda: choices.pop() if choices else free()
        )
        with Pair(LOCKD) as pair:
            assert first[1] not in pair.addresses and all(map(is_listening, pair.addresses))
            processes = [it._process for it in pair._servers]
    assert all(it.returncode is not None for it in processes)


def test_the_servers_die_with_a_killed_test(start: Start) -> None:
    program = start(f"""
        from lockservice.testing import Pair
        with Pair({str(LOCKD)!r}) as pair:
            print(*pair.addresses)
            input()
    """)
    addresses = program.line().split()
    assert all(map(is_listening, addresses))
    program.process.kill()
    wait_until(lambda: not any(map(is_listening, addresses)))


def test_a_missing_or_failing_server_is_named(tmp_path: Path) -> None:
    with pytest.raises(FileNotFoundError, match=r"lockd.*lockservice\[testing\]"):
        Pair(tmp_path / "lockd")
    (tmp_path / "lockc").symlink_to(LOCKD.with_name("lockc"))
    (tmp_path / "lockd").write_text("#!/bin/sh\necho out of order >&2; exit 70")
    (tmp_path / "lockd").chmod(0o755)
    with (
        pytest.raises(RuntimeError, match="exited with 70: out of order"),
        Pair(tmp_path / "lockd"),
    ):
        pytest.fail("started")
