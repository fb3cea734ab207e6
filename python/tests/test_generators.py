"""A lock that is lost in an async generator."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any

import pytest
from support import DAY, PATIENCE, Servers

import lockservice
from lockservice import LockLost

AsyncClient = lockservice.asyncio.Client


async def for_ever() -> None:
    await asyncio.Event().wait()


async def rows(lock: Any, pause: Callable[[], Awaitable[None]] | None = None) -> AsyncIterator[Any]:
    async with lock as held:
        while True:
            yield held
            if pause:
                await pause()


async def in_a_group() -> None:
    async with asyncio.TaskGroup() as group:
        group.create_task(for_ever())


async def with_cleanup() -> None:
    try:
        await for_ever()
    finally:
        await asyncio.sleep(0.01)


WAITS = {
    "cleanup": with_cleanup,
    **({"group": in_a_group} if hasattr(asyncio, "TaskGroup") else {}),
    "wait_for": lambda: asyncio.wait_for(for_ever(), 10 * PATIENCE),
    "future": for_ever,
    "task": lambda: asyncio.create_task(for_ever()),
    "gather": lambda: asyncio.gather(for_ever(), for_ever()),
}


@pytest.mark.parametrize("wait", WAITS)
@pytest.mark.parametrize("way", ["lock", "once"])
def test_the_consumer_gets_the_loss_at_its_await(
    aclient: AsyncClient, servers: Servers, name: str, way: str, wait: str
) -> None:
    async def consume() -> None:
        async for held in rows(
            aclient.lock(name) if way == "lock" else aclient.once(name, "a", remember=DAY)
        ):
            servers.break_lock(name, held.token)
            await WAITS[wait]()

    async def main() -> None:
        consumer = asyncio.create_task(consume())
        await asyncio.wait([consumer])
        assert not consumer.cancelled() and isinstance(consumer.exception(), LockLost)
        assert not [it for it in asyncio.all_tasks() if "for_ever" in repr(it.get_coro())]

    asyncio.run(main())


@pytest.mark.parametrize("form", ["running", "context manager"])
def test_a_generator_that_gets_the_exception_is_cancelled(
    aclient: AsyncClient, servers: Servers, name: str, form: str
) -> None:
    async def work() -> None:
        try:
            await for_ever()
        except asyncio.CancelledError:
            cancelled.append(form)
            raise

    async def main() -> None:
        with pytest.raises(LockLost):
            if form == "running":
                async for held in rows(aclient.lock(name), work):
                    servers.break_lock(name, held.token)
            async with contextlib.asynccontextmanager(rows)(aclient.lock(name)) as held:
                servers.break_lock(name, held.token)
                await work()

    cancelled: list[str] = []
    asyncio.run(main())
    assert cancelled == [form]


def test_a_callee_that_handles_cancellations_is_cancelled(
    aclient: AsyncClient, servers: Servers, name: str
) -> None:
    async def handle() -> None:
        try:
            await for_ever()
        except asyncio.CancelledError:
            steps.extend([await aclient.show(name), await aclient.show(name)])
            raise

    async def main() -> None:
        async for held in rows(aclient.lock(name)):
            servers.break_lock(name, held.token)
            await handle()

    steps: list[object] = []
    with pytest.raises(asyncio.CancelledError):
        asyncio.run(main())
    assert len(steps) == 2


@pytest.mark.parametrize("expected", [LockLost, asyncio.CancelledError])
def test_a_consumer_that_swallows_the_loss_is_stopped(
    aclient: AsyncClient, servers: Servers, name: str, expected: type[BaseException]
) -> None:
    """Only a generator that awaits can turn the cancellation into `LockLost`."""

    async def main() -> None:
        pause = (lambda: asyncio.sleep(0)) if expected is LockLost else None
        async for held in rows(aclient.lock(name), pause):
            if not held.lost:
                servers.break_lock(name, held.token)
            with contextlib.suppress(Exception):
                await for_ever()

    with pytest.raises(expected):
        asyncio.run(main())


def test_two_losses_interrupt_the_consumer_once(
    aclient: AsyncClient, servers: Servers, name: str
) -> None:
    async def main() -> None:
        generators = [rows(aclient.lock(f"{name}/{index}")) for index in range(2)]
        grants = [await it.__anext__() for it in generators]
        with pytest.raises(LockLost):
            for held in grants:
                servers.break_lock(held.name, held.token)
            await for_ever()
        for held, _ in itertools.product(grants, range(2)):
            assert await held.wait_lost() and await aclient.show(name)

    asyncio.run(main())


@pytest.mark.parametrize("awaits", [False, True])
def test_a_consumer_that_goes_on_with_the_second_lost_generator_is_told(
    aclient: AsyncClient, servers: Servers, name: str, awaits: bool
) -> None:
    async def numbered(lock: Any) -> AsyncIterator[Any]:
        async with lock as held:
            for number in itertools.count():
                yield held, number
                if awaits:
                    await asyncio.sleep(0)

    async def main() -> None:
        first, second = (numbered(aclient.lock(f"{name}/{index}")) for index in range(2))
        grants = [(await it.__anext__())[0] for it in (first, second)]
        with pytest.raises(LockLost):
            servers.break_lock(grants[0].name, grants[0].token)
            await for_ever()
        servers.break_lock(grants[1].name, grants[1].token)
        assert await grants[1].wait_lost() and await aclient.show(name)
        with pytest.raises(LockLost, match="/1"):
            async for _, number in second:
                assert number < 3
                await asyncio.sleep(0.01)

    asyncio.run(main())


def test_the_consumer_is_still_cancelled_by_others(
    aclient: AsyncClient, servers: Servers, name: str
) -> None:
    async def cancel_back(consumer: Any) -> None:
        try:
            await for_ever()
        finally:
            consumer.cancel()

    async def main() -> None:
        async for held in rows(aclient.lock(name)):
            servers.break_lock(name, held.token)
            await asyncio.create_task(cancel_back(asyncio.current_task()))

    # Before Python 3.11, tasks do not count their cancellations.
    with pytest.raises(asyncio.CancelledError if hasattr(asyncio.Task, "uncancel") else LockLost):
        asyncio.run(main())


def test_a_later_generator_interrupts_the_consumer_again(
    aclient: AsyncClient, servers: Servers, name: str
) -> None:
    async def main() -> None:
        first, second = rows(aclient.lock(name)), rows(aclient.lock(f"{name}/second"))
        held = await first.__anext__()
        with pytest.raises(LockLost):
            servers.break_lock(held.name, held.token)
            await for_ever()
        held = await second.__anext__()
        with pytest.raises(LockLost):
            servers.break_lock(held.name, held.token)
            await for_ever()

    asyncio.run(main())


@pytest.mark.skipif(not hasattr(asyncio, "timeout"), reason="Python 3.11 has added it")
def test_a_loss_during_a_timeout_is_raised_when_the_consumer_goes_on(
    aclient: AsyncClient, servers: Servers, name: str
) -> None:
    async def main() -> None:
        generator = rows(aclient.lock(name), lambda: asyncio.sleep(PATIENCE))
        held = await generator.__anext__()
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0):
                try:
                    await for_ever()
                finally:
                    servers.break_lock(name, held.token)
                    assert await held.wait_lost() and await aclient.show(name)
        with pytest.raises(LockLost):
            await generator.__anext__()

    asyncio.run(main())


def test_a_failed_try_keeps_no_abandoned_generator_alive(aclient: AsyncClient, name: str) -> None:
    async def consume() -> None:
        generator = rows(aclient.lock(name))
        await generator.__anext__()
        lock = aclient.lock(name)
        if await lock.acquire(blocking=False):
            await lock.release()

    async def main() -> None:
        await consume()
        async with aclient.lock(name, timeout=PATIENCE) as held:
            assert not held.lost

    asyncio.run(main())
