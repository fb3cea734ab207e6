"""The client for asyncio."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import os
import sys

import pytest
from support import PATIENCE, Servers, wait_until

import lockservice
from lockservice import LockLost, LockTimeout, NotHeld
from lockservice._wait import Dispatcher
from lockservice.asyncio import Client


async def queued(client: Client, name: str, count: int = 1) -> None:
    while (await client.show(name)).waiting != count:
        await asyncio.sleep(0.01)


async def for_ever() -> None:
    await asyncio.Event().wait()


def descriptors() -> int:
    return len(os.listdir("/dev/fd"))


def test_tasks_take_turns_without_a_descriptor_each(aclient: Client, name: str) -> None:
    lock, inside = aclient.lock(name), []

    async def work() -> int:
        async with lock as held:
            inside.append(held.token)
            assert [it.token for it in (await aclient.show(name)).holders] == inside
            return inside.pop()

    async def main() -> None:
        async with lock:
            before, tasks = descriptors(), [asyncio.create_task(work()) for _ in range(30)]
            await queued(aclient, name, 30)
            assert descriptors() < before + 30
        assert len(set(await asyncio.gather(*tasks))) == 30

    asyncio.run(main())


def test_the_interface_of_a_lock(aclient: Client, name: str) -> None:
    async def main() -> None:
        async with aclient:
            lock = aclient.lock(name)
            assert await lock.acquire() and await lock.locked()
            assert not await lock.acquire(False) and not await lock.acquire(timeout=0.01)
            with pytest.raises(LockTimeout):
                async with aclient.lock(name, timeout=0.01):
                    pytest.fail("entered")
            await asyncio.create_task(lock.release())
            assert not await lock.locked()
            with pytest.raises(NotHeld):
                await lock.release()
            async with aclient.lock(name, permits=3, weight=2), aclient.lock(name, permits=3):
                assert not await aclient.lock(name, shared=True).acquire(False)
        with pytest.raises(lockservice.ClientClosed):
            await lock.acquire()

    asyncio.run(main())


def test_an_rlock_belongs_to_the_task_that_calls_acquire(aclient: Client, name: str) -> None:
    async def main() -> None:
        lock = aclient.rlock(name)
        assert await asyncio.wait_for(lock.acquire(), PATIENCE)
        assert await asyncio.create_task(lock.acquire(False))
        await lock.release()
        await asyncio.wait_for(lock.release(), PATIENCE)
        assert not await lock.locked()

    asyncio.run(main())


def test_an_inner_block_does_not_swallow_the_loss_of_an_outer_one(
    aclient: Client, servers: Servers, name: str
) -> None:
    async def main() -> None:
        dispatcher, keys = Dispatcher.of(asyncio.get_running_loop()), []
        with pytest.raises(LockLost):
            async with aclient.lock(name) as outer:
                with contextlib.suppress(LockLost):
                    async with aclient.lock(f"{name}/inner") as inner:
                        for held in outer, inner:
                            servers.break_lock(held.name, held.token)
                        # Both cancellations come before the task runs again.
                        wait_until(lambda: keys.extend(dispatcher._bell.take()) or len(keys) == 2)
                        for key in keys:
                            asyncio.get_running_loop().call_soon(dispatcher._callbacks.pop(key))
                        await for_ever()
                await aclient.show(name)
                pytest.fail("the outer block runs on")
        assert not await aclient.lock(name).locked()

    asyncio.run(main())


def test_an_rlock_is_reentrant_for_its_task(aclient: Client, name: str) -> None:
    async def other() -> bool:
        return await aclient.rlock(name).acquire(False)

    async def main() -> None:
        async with aclient.rlock(name) as outer:
            async with aclient.rlock(name) as inner:
                assert inner is outer
            assert not await asyncio.create_task(other())
        assert not await aclient.lock(name).locked()

    asyncio.run(main())


def test_one_client_serves_many_loops_and_keeps_nothing_of_them(aclient: Client, name: str) -> None:
    async def main() -> None:
        async with aclient.lock(name):
            pass

    asyncio.run(main())
    before = descriptors()
    for _ in range(20):
        asyncio.run(main())
    gc.collect()
    wait_until(lambda: descriptors() < before + 20)


@pytest.mark.parametrize("depth", [1, 2])
def test_a_loss_cancels_the_block_and_nothing_after_it(
    aclient: Client, servers: Servers, name: str, depth: int
) -> None:
    async def hold(depth: int) -> None:
        async with aclient.rlock(name) as held:
            if depth > 1:
                await hold(depth - 1)
            servers.break_lock(name, held.token)
            await for_ever()

    async def main() -> None:
        with pytest.raises(LockLost, match="broken"):
            await hold(depth)
        if sys.version_info >= (3, 11):
            assert asyncio.current_task().cancelling() == 0
        assert not await aclient.lock(name).locked()

    asyncio.run(main())


def test_a_loss_while_the_loop_is_blocked_is_raised_at_the_end(
    aclient: Client, servers: Servers, name: str
) -> None:
    async def main() -> None:
        with pytest.raises(LockLost):
            async with aclient.lock(name) as held:
                servers.break_lock(name, held.token)
                wait_until(lambda: held.lost)
        assert not await aclient.lock(name).locked()

    asyncio.run(main())


@pytest.mark.skipif(sys.version_info < (3, 11), reason="tasks do not count their cancellations")
def test_a_loss_does_not_swallow_another_cancellation(
    aclient: Client, servers: Servers, name: str
) -> None:
    async def main() -> None:
        async with aclient.lock(name) as held:
            servers.break_lock(name, held.token)
            try:
                await for_ever()
            finally:
                asyncio.current_task().cancel()
                await for_ever()

    with pytest.raises(asyncio.CancelledError):
        asyncio.run(main())


def test_a_loss_after_acquire_cancels_nothing(aclient: Client, servers: Servers, name: str) -> None:
    async def main() -> None:
        lock = aclient.lock(name)
        await lock.acquire()
        assert lock.held and not await lock.held.wait_lost(0.01)
        servers.break_lock(name, lock.held.token)
        assert await lock.held.wait_lost()
        with pytest.raises(LockLost):
            await lock.release()

    asyncio.run(main())


def test_a_cancelled_block_releases(aclient: Client, name: str) -> None:
    async def main() -> None:
        async with aclient.lock(name):
            asyncio.current_task().cancel()
            await for_ever()

    with pytest.raises(asyncio.CancelledError):
        asyncio.run(main())
    assert not asyncio.run(aclient.lock(name).locked())


@pytest.mark.parametrize("turns", range(-1, 3))
def test_cancellation_at_the_moment_of_the_grant_leaves_nothing_held(
    aclient: Client, rival: lockservice.Client, name: str, turns: int
) -> None:
    """Cancels before the grant, and after each turn of the loop that delivers it."""

    async def wait() -> None:
        async with aclient.lock(name):
            await for_ever()

    async def main() -> None:
        with rival.lock(name):
            waiter = asyncio.create_task(wait())
            await queued(aclient, name)
        if turns >= 0:
            wait_until(lambda: rival.show(name).holders)
            wait_until(lambda: asyncio.get_running_loop()._selector.select(0))
        for _ in range(turns):
            await asyncio.sleep(0)
        waiter.cancel()
        await asyncio.wait([waiter])
        # The task keeps its exception, and so its frames, alive.
        wait_until(lambda: not rival.show(name).locked)
        assert waiter.cancelled()

    asyncio.run(main())


def test_an_observer_goes_on_after_a_cancelled_wait(aclient: Client, name: str) -> None:
    async def main() -> None:
        observer = aclient.observe(name)
        assert await observer.__anext__() == []
        with pytest.raises(asyncio.TimeoutError):
            await asyncio.wait_for(observer.__anext__(), 0.01)
        async with aclient.campaign(name, value="one") as leader:
            assert [it.value for it in await observer.__anext__()] == ["one"]
            await leader.set_value("two")
            async for holders in observer:
                assert [(it.token, it.value) for it in holders] == [(leader.token, "two")]
                break

    asyncio.run(main())
