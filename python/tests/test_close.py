"""`close` frees no lock under work, loses no record, and leaves nothing in memory."""

from __future__ import annotations

import asyncio
import gc
import signal
import sys
import threading
import weakref
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from support import DAY, LONG_LEASE, PATIENCE, Servers, Start, wait_until

import lockservice
from lockservice import Client, LockLost

# Closing is the client's own matter, and each of these tests waits a second for it.
one_engine = pytest.mark.parametrize("shared_servers", ["pair"], indirect=True)

STAYS_HELD = "the client is closed, but the lock stays held"
WAYS = ["lock", "rlock", "campaign", "lock_any", "lock_all", "once", "resume_ticket"]


def block_of(client: Any, way: str, name: str) -> Any:
    if way == "once":
        return client.once(name, "a", remember=DAY)
    if way == "resume_ticket":
        return client.resume_ticket(Client().acquire_ticket(name, lease=LONG_LEASE))
    return getattr(client, way)([name] if way.startswith("lock_") else name)


@one_engine
@pytest.mark.parametrize("way", WAYS)
def test_close_inside_a_block_leaves_its_lock_to_its_end(
    client: Client, rival: Client, name: str, way: str, caplog: pytest.LogCaptureFixture
) -> None:
    client.lock(f"{name}/bare").acquire()
    with pytest.raises(LockLost, match="closed"), block_of(client, way, name) as held:
        client.close()
        seen = held.lost, rival.show(name).locked, rival.show(f"{name}/bare").locked
    assert seen == (True, True, False)
    assert held.lost and not rival.show(name).locked
    wait_until(lambda: STAYS_HELD in caplog.text)
    assert "bare" not in caplog.text


@one_engine
@pytest.mark.parametrize("way", WAYS)
def test_a_task_that_close_cancels_keeps_its_lock_until_it_has_ended(
    aclient: lockservice.asyncio.Client, rival: Client, name: str, way: str
) -> None:
    async def work(begun: asyncio.Event, closed: asyncio.Event) -> None:
        async with block_of(aclient, way, name):
            begun.set()
            try:
                await asyncio.Event().wait()
            finally:
                await closed.wait()

    async def main() -> None:
        begun = asyncio.Event()
        closed = asyncio.Event()
        task = asyncio.create_task(work(begun, closed))
        await begun.wait()
        await aclient.close()
        was_held = rival.show(name).locked
        closed.set()
        with pytest.raises(LockLost, match="closed"):
            await task
        assert was_held and not rival.show(name).locked

    asyncio.run(main())


@one_engine
def test_close_inside_an_async_block_ends_with_the_block(
    aclient: lockservice.asyncio.Client, rival: Client, name: str
) -> None:
    @aclient.lock(name)
    async def work() -> None:
        try:
            await aclient.close()
        finally:
            seen.append(rival.show(name).locked)

    seen: list[bool] = []
    with pytest.raises(LockLost, match="closed"):
        asyncio.run(work())
    assert seen == [True] and not rival.show(name).locked


@one_engine
def test_close_keeps_a_lock_only_while_a_block_runs_under_it(
    client: Client, rival: Client, name: str
) -> None:
    ended, running = client.rlock(f"{name}/ended"), client.rlock(f"{name}/running")
    refilled = client.lock(f"{name}/refilled")
    ended.acquire()
    with ended:
        pass
    running.acquire()
    with pytest.raises(LockLost), running, refilled:
        refilled.release()
        refilled.acquire()
        client.close()
        seen = [rival.show(f"{name}/{it}").locked for it in ("ended", "running", "refilled")]
    assert seen == [False, True, True]
    assert not rival.lock_all([f"{name}/running", f"{name}/refilled"]).locked()
    with pytest.raises(LockLost, match="closed"):
        running.release()


@one_engine
def test_an_async_rlock_ends_with_its_last_block_after_close(
    aclient: lockservice.asyncio.Client, rival: Client, name: str
) -> None:
    async def main() -> None:
        lock = aclient.rlock(name)
        await lock.acquire()
        with pytest.raises(LockLost, match="closed"):
            async with lock:
                await aclient.close()
        assert not rival.show(name).locked
        with pytest.raises(LockLost, match="closed"):
            await lock.release()

    asyncio.run(main())


@pytest.mark.parametrize("way", ["lock", "rlock", "lock_all", "once"])
def test_a_loss_after_close_outranks_closed(own_servers: Servers, name: str, way: str) -> None:
    client = Client(lease=3)
    if way == "rlock":
        client.rlock(name).acquire()
    with pytest.raises(LockLost, match="lease expired"), block_of(client, way, name) as held:
        client.close()
        own_servers.send(signal.SIGSTOP)
        wait_until(lambda: "closed" not in loss_of(held))
    if way == "rlock":
        with pytest.raises(LockLost, match="lease expired"):
            client.rlock(name).release()


def loss_of(held: lockservice.Held) -> str:
    with pytest.raises(LockLost) as raised:
        held.check()
    return str(raised.value).replace(held.name, "")


@one_engine
@pytest.mark.parametrize("way", ["lock", "rlock", "once"])
def test_no_block_begins_if_close_comes_just_after_its_grant(
    client: Client, rival: Client, name: str, way: str
) -> None:
    def close(frame: Any, event: str, _: object) -> None:
        if event == "call" and frame.f_code.co_name in ("_add", "_holding"):
            sys.setprofile(None)
            client.close()

    sys.setprofile(close)
    with pytest.raises(LockLost, match="closed"), block_of(client, way, name):
        pytest.fail("entered")
    assert not rival.show(name).locked


@one_engine
def test_a_job_that_ends_after_close_may_have_stopped_early_and_is_not_recorded(
    client: Client, rival: Client, name: str
) -> None:
    witness = client.lock(f"{name}/witness")
    witness.acquire()
    begun = threading.Event()

    @client.once(name, "a", remember=DAY)
    def job() -> None:
        begun.set()
        witness.held.wait_lost(PATIENCE)

    with ThreadPoolExecutor(1) as pool:
        run = pool.submit(job)
        assert begun.wait(PATIENCE)
        client.close()
        with pytest.raises(LockLost, match="closed"):
            run.result()
    assert not rival.show(name).locked and not rival.show(f"{name}/.once/a").locked


def test_close_waits_for_a_recording(own_servers: Servers, name: str) -> None:
    async def job(ended: asyncio.Event) -> None:
        async with client.once(name, "a", remember=DAY):
            own_servers.send(signal.SIGSTOP)
            ended.set()

    async def main() -> None:
        ended = asyncio.Event()
        task = asyncio.create_task(job(ended))
        await ended.wait()
        closing = asyncio.create_task(client.close())
        await asyncio.wait([closing], timeout=2)  # longer than the wait for work
        has_waited = not closing.done()
        own_servers.send(signal.SIGCONT)
        await asyncio.gather(closing, task)
        assert has_waited

    client = lockservice.asyncio.Client(lease=LONG_LEASE, timeout=PATIENCE)
    asyncio.run(main())
    assert Client().show(f"{name}/.once/a").locked


@one_engine
def test_a_job_that_outlasts_close_frees_its_lock_before_it_ends(
    rival: Client, name: str, start: Start
) -> None:
    program = start(f"""
        client = lockservice.Client(lease={LONG_LEASE})
        try:
            with client.once(NAME, "a", remember={DAY}):
                client.close()
        finally:
            os._exit(0)
    """)
    program.process.wait(PATIENCE)
    assert not rival.show(name).locked


@one_engine
def test_a_crash_that_closes_the_client_leaves_the_lock_of_a_thread_to_its_lease(
    rival: Client, name: str, start: Start
) -> None:
    program = start(f"""
        begun = threading.Event()
        with lockservice.Client(lease={LONG_LEASE}) as client:
            work = client.lock(NAME)(lambda: (begun.set(), threading.Event().wait()))
            threading.Thread(target=work, daemon=True).start()
            begun.wait()
            raise RuntimeError("elsewhere")
    """)
    assert program.process.wait(PATIENCE) == 1
    assert rival.show(name).locked and program.stderr().count(STAYS_HELD) == 1


@pytest.mark.parametrize("kind", ["lock", "rlock"])
def test_close_unpins_the_grants_of_its_client_only(rival: Client, name: str, kind: str) -> None:
    def acquire(client: Client, name: str) -> weakref.ref[lockservice.Held]:
        lock = getattr(client, kind)(name)
        lock.acquire()
        return weakref.ref(lock.held)

    kept = acquire(Client(lease=LONG_LEASE), f"{name}/kept")
    with Client(lease=LONG_LEASE) as client:
        closed = acquire(client, name)
    del client
    gc.collect()
    assert closed() is None and not rival.lock(name).locked()
    assert kept() and rival.lock(f"{name}/kept").locked()


@pytest.mark.usefixtures("servers")
def test_close_unpins_the_grants_of_a_task_that_goes_on(name: str) -> None:
    async def handle() -> weakref.ref[lockservice.asyncio.Held]:
        async with lockservice.asyncio.Client(lease=LONG_LEASE) as client:
            lock = client.lock(name)
            await lock.acquire()
            return weakref.ref(lock.held)

    async def main() -> None:
        closed = await handle()
        gc.collect()
        assert closed() is None

    asyncio.run(main())
