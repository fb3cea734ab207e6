"""Servers with TLS that are killed or hang."""

from __future__ import annotations

import asyncio
import signal
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from support import (
    CLEANUP_SECONDS,
    DAY,
    LONG_LEASE,
    PATIENCE,
    SHORT_LEASE,
    Servers,
    running,
    wait_until,
)

import lockservice
from lockservice import Client, LockLost, Unavailable

POLICY = """
identity = [{ name = "client", san = ["client"], roles = ["client"] }]
role.client = { "allowed/*" = ["lock"] }
"""


def tls_arguments(servers: Servers) -> dict[str, str]:
    return {f"tls_{it}": servers.env[f"LOCK_TLS_{it.upper()}"] for it in ("cert", "key", "ca")}


def test_holders_and_waiters_outlast_a_killed_leader(own_servers: Servers, name: str) -> None:
    async def wait() -> int:
        async with lockservice.asyncio.Client(lease=LONG_LEASE).lock(name) as held:
            return held.token

    with ThreadPoolExecutor(1) as pool, Client(lease=LONG_LEASE, timeout=PATIENCE) as client:
        with client.lock(name) as held:
            waiter = pool.submit(asyncio.run, wait())
            wait_until(lambda: client.show(name).waiting == 1)
            own_servers.kill_leader()
            held.set_value("after")
            info = client.show(name)
            assert ([it.token for it in info.holders], info.waiting) == ([held.token], 1)
        assert waiter.result(PATIENCE) > held.token


def test_tls_comes_from_variables_or_arguments(
    own_servers: Servers, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert not Client(own_servers.addresses).show(name).locked
    for variable in own_servers.env:
        monkeypatch.delenv(variable)
    assert Client(own_servers.addresses, **tls_arguments(own_servers)).lock(name).acquire()
    with pytest.raises(Unavailable, match="TLS"):
        Client(own_servers.addresses).show(name)


def test_silent_servers_end_the_lease_but_no_campaign(
    own_servers: Servers, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    async def main() -> None:
        client = lockservice.asyncio.Client(lease=SHORT_LEASE, timeout=1)
        with pytest.raises(LockLost, match="expired"):
            async with client.campaign(name):
                own_servers.send(signal.SIGSTOP)
                await asyncio.Event().wait()
        candidate = asyncio.create_task(client.campaign(name).acquire())
        while "still campaigning" not in caplog.text:
            assert not candidate.done()
            await asyncio.sleep(0.01)
        own_servers.send(signal.SIGCONT)
        assert await candidate

    asyncio.run(main())
    assert "the lock is at risk" in caplog.text


def test_an_unconfirmed_release_is_an_error_of_release_but_not_of_a_block(
    own_servers: Servers, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    client = Client(lease=LONG_LEASE, timeout=1)
    lock = client.campaign(name)
    lock.acquire()
    with client.campaign(f"{name}/block"):
        own_servers.send(signal.SIGSTOP)
        with pytest.raises(Unavailable) as raised:
            lock.release()
    assert raised.value.may_have_happened and "a release is not confirmed" in caplog.text
    own_servers.send(signal.SIGCONT)
    assert Client().campaign(name).acquire(timeout=PATIENCE)


def test_a_success_is_recorded_after_an_interrupt_during_an_outage(
    own_servers: Servers, name: str
) -> None:
    def interrupt(frame: Any, event: str, _: object) -> None:
        if event == "call" and frame.f_code.co_name == "block":
            raise KeyboardInterrupt

    client = Client(lease=LONG_LEASE, timeout=PATIENCE)
    with pytest.raises(KeyboardInterrupt), client.once(name, "a", remember=DAY):
        own_servers.send(signal.SIGSTOP)
        sys.setprofile(interrupt)  # its exception removes it
    own_servers.send(signal.SIGCONT)
    with client.once(name, "a", remember=DAY) as due:
        assert due is None


def test_a_cancelled_task_leaves_its_record_to_the_background_after_a_lease(
    own_servers: Servers, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    async def job() -> None:
        async with client.once(name, "a", remember=DAY):
            own_servers.send(signal.SIGSTOP)
            asyncio.current_task().cancel()

    client = lockservice.asyncio.Client(lease=3 * SHORT_LEASE, timeout=PATIENCE)
    with pytest.raises(asyncio.CancelledError):
        asyncio.run(job())
    assert "not confirmed yet" in caplog.text
    own_servers.send(signal.SIGCONT)
    with Client(timeout=PATIENCE).once(name, "a", remember=DAY) as due:
        assert due is None


def test_the_locks_of_ended_blocks_cost_no_second_lease_after_an_outage(
    own_servers: Servers, name: str
) -> None:
    async def lead() -> lockservice.asyncio.Held:
        with pytest.raises(LockLost):
            async with client.campaign(f"{name}/task") as held:
                with pytest.raises(LockLost), blocking.campaign(f"{name}/thread") as inner:
                    own_servers.send(signal.SIGSTOP)
                    assert inner.wait_lost(PATIENCE)
                kept.append(inner)
                await asyncio.Event().wait()
        return held

    client = lockservice.asyncio.Client(lease=4 * SHORT_LEASE, timeout=PATIENCE)
    blocking = Client(lease=4 * SHORT_LEASE, timeout=PATIENCE)
    # The program keeps its grants, so the collector cannot be what lets go of them.
    kept: list[object] = []
    kept.append(asyncio.run(lead()))
    time.sleep(2 * CLEANUP_SECONDS)  # the outage outlasts the first attempt to close the sessions
    own_servers.send(signal.SIGCONT)
    assert asyncio.run(client.campaign(f"{name}/task").acquire(timeout=PATIENCE))
    assert blocking.campaign(f"{name}/thread").acquire(timeout=PATIENCE)
    ends = [it.end for it in blocking.history(name).grants]
    assert len(ends) == 2 and "expired" not in ends


def test_a_timeout_that_was_set_ends_the_wait_for_a_record(own_servers: Servers, name: str) -> None:
    client = Client(lease=3 * SHORT_LEASE, timeout=3 * SHORT_LEASE)
    with pytest.raises(LockLost, match="before the success"), client.once(name, "a", remember=DAY):
        own_servers.send(signal.SIGSTOP)


def test_a_success_without_a_record_is_an_error(client: Client, rival: Client, name: str) -> None:
    with pytest.raises(lockservice.NotRecorded) as raised, client.once(name, "a", remember=DAY):
        rival.lock(f"{name}/.once/a").acquire()
    assert raised.value.may_have_happened


@pytest.mark.parametrize("engine", ["pair", "cluster"])
def test_a_job_without_room_for_its_record_does_not_begin(engine: str) -> None:
    """A record counts as three locks, so the third one exceeds the limit."""
    job = Mock()
    with running(engine, "--max-locks=8") as servers, Client(servers.addresses) as client:
        for key in "abc":
            client.once("job", key, remember=DAY)(job)()
        with pytest.raises(Unavailable):
            client.once("job", "d", timeout=0.1, remember=DAY)(job)()
    assert job.call_count == 3


def test_a_short_wait_for_several_held_locks_fails_alike_under_a_quota(tmp_path: Path) -> None:
    """The first attempt finds a lock held, and uses up the quota for the rest of the wait."""
    policy = tmp_path / "access.toml"
    policy.write_text(f"{POLICY}\n[quota.client]\ncalls-per-second = 1\n")
    with running("pair", f"--access={policy}", tls=True) as servers:
        client = Client(servers.addresses, **tls_arguments(servers))
        assert client.lock("allowed/a").acquire()
        for _ in range(4):
            assert not client.lock_all(["allowed/a", "allowed/b"]).acquire(timeout=0.1)


def test_a_denial_is_an_error_of_its_own(tmp_path: Path) -> None:
    policy = tmp_path / "access.toml"
    policy.write_text(POLICY)
    with running("pair", f"--access={policy}", tls=True) as servers:
        client = Client(servers.addresses, **tls_arguments(servers))
        assert client.lock("allowed/a").acquire()
        with pytest.raises(lockservice.AccessDenied):
            client.campaign("other").acquire()


@pytest.mark.parametrize("interface", [lockservice, lockservice.asyncio])
def test_a_try_at_silent_servers_has_a_short_limit_and_waits_for_no_cleanup(
    own_servers: Servers, name: str, interface: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    def run(call: Callable[[], Any]) -> object:
        return call() if interface is lockservice else asyncio.run(call())

    client = interface.Client(lease=LONG_LEASE, timeout=PATIENCE)
    tries = [
        lambda: client.lock(name).acquire(timeout=0),
        client.lock_any([name], timeout=0).acquire,
        client.lock_all([name], timeout=0).acquire,
        client.once(name, "a", timeout=0, remember=DAY)(
            Mock() if interface is lockservice else AsyncMock()
        ),
        lambda: client.acquire_ticket(name, lease=SHORT_LEASE, timeout=0),
    ]
    assert run(client.lock(f"{name}/opens-the-session").acquire)
    for waits_for_cleanup in "block", "complete":
        monkeypatch.setattr(f"lockservice._wait.{waits_for_cleanup}", None)
    own_servers.send(signal.SIGSTOP)
    with ThreadPoolExecutor(len(tries) + 1) as pool:
        patient = pool.submit(run, lambda: client.lock(f"{name}/b").acquire(blocking=False))
        for result in [pool.submit(run, it) for it in tries]:
            with pytest.raises(Unavailable, match="in 2s"):
                result.result()
        own_servers.send(signal.SIGCONT)
        assert patient.result(), "`blocking=False` has the client's timeout"
    assert Client().campaign(name).acquire(timeout=PATIENCE)


def test_a_try_outlasts_its_limit_at_servers_that_answer_slowly(
    own_servers: Servers, name: str
) -> None:
    client = Client(lease=LONG_LEASE, timeout=PATIENCE)
    assert client.lock(name).acquire()
    lock = client.lock_all([f"{name}/{index}" for index in range(200)], timeout=0)
    with ThreadPoolExecutor(1) as pool:
        acquired = pool.submit(lock.acquire)
        for _ in range(30):
            own_servers.send(signal.SIGSTOP)
            time.sleep(0.1)
            own_servers.send(signal.SIGCONT)
            client.show(name)
        assert acquired.result()
