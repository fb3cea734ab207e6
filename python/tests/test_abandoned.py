"""A generator that its consumer has abandoned releases its lock."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import sys
from collections.abc import AsyncIterator, Iterator
from contextvars import ContextVar
from typing import Any

import pytest
from support import DAY, LONG_LEASE, PATIENCE, Servers, wait_until

import lockservice
from lockservice import Client, LockLost

AsyncClient = lockservice.asyncio.Client


@pytest.fixture(autouse=True)
def without_collector() -> Iterator[None]:
    """An idle program may never collect a reference cycle, so the package must create none."""
    gc.disable()
    yield
    gc.enable()


class Acquiring:
    """Holds a lock by `acquire` and `release`."""

    def __init__(self, lock: Any) -> None:
        self.lock = lock

    async def __aenter__(self) -> None:
        await self.lock.acquire()

    async def __aexit__(self, *error: object) -> None:
        await self.lock.release()


async def rows(lock: Any) -> AsyncIterator[Any]:
    async with lock as held:
        while True:
            yield held


async def returns(lock: Any) -> None:
    generator = rows(lock)
    async for _ in generator:
        return


async def raises(lock: Any) -> None:
    generator = rows(lock)
    await generator.asend(None)
    raise KeyError


async def is_cancelled(lock: Any) -> None:
    generator = rows(lock)
    await generator.__anext__()
    asyncio.current_task().cancel()
    await asyncio.Event().wait()


async def steps_in_a_task(lock: Any) -> None:
    generator = rows(lock)
    await asyncio.ensure_future(generator.__anext__())


@pytest.mark.parametrize("consumer", [returns, raises, is_cancelled, steps_in_a_task])
@pytest.mark.parametrize("way", ["lock", "rlock", "acquire", "once", "ticket"])
def test_the_end_of_the_consumer_frees_the_lock(
    aclient: AsyncClient, name: str, way: str, consumer: Any
) -> None:
    async def create() -> Any:
        if way == "ticket":
            return aclient.resume_ticket(await aclient.acquire_ticket(name, lease=LONG_LEASE))
        if way == "once":
            return aclient.once(name, "a", remember=DAY)
        return Acquiring(aclient.lock(name)) if way == "acquire" else getattr(aclient, way)(name)

    async def main() -> None:
        for start in asyncio.create_task, lambda it: it:
            lock = await create()  # outlives the consumer, as a global one does
            with contextlib.suppress(KeyError, asyncio.CancelledError):
                await start(consumer(lock))
            async with aclient.lock(name, timeout=PATIENCE):
                pass

    asyncio.run(main())


def test_a_consumer_that_ends_its_loop_frees_the_lock(
    aclient: AsyncClient, rival: Client, name: str
) -> None:
    lock = aclient.lock(name)
    asyncio.run(returns(lock))
    wait_until(lambda: not rival.show(name).locked)


def test_a_consumer_that_a_loss_has_ended_frees_the_other_locks(
    aclient: AsyncClient, servers: Servers, name: str
) -> None:
    async def consume() -> None:
        generator = rows(aclient.lock_all([name, f"{name}/other"]))
        async for held in generator:
            servers.break_lock(name, held.token)
            await asyncio.Event().wait()

    async def main() -> None:
        with contextlib.suppress(LockLost):
            await consume()
        assert await aclient.lock(f"{name}/other").acquire(timeout=PATIENCE)

    asyncio.run(main())


def test_a_job_that_fails_frees_the_lock_of_its_generator(client: Client, name: str) -> None:
    def blocking_rows() -> Iterator[None]:
        with client.lock(name):
            yield

    @client.once(f"{name}/job", "a", remember=DAY)
    def job() -> None:
        generator = blocking_rows()
        next(generator)
        raise KeyError

    with contextlib.suppress(KeyError):
        job()
    assert not client.show(name).locked


def test_the_loop_keeps_no_context_of_its_first_caller(aclient: AsyncClient, name: str) -> None:
    async def consume() -> None:
        current.set(rows(aclient.lock(name)))
        await current.get().__anext__()

    async def main() -> None:
        await asyncio.create_task(consume())
        assert await aclient.lock(name).acquire(timeout=PATIENCE)

    current: ContextVar[AsyncIterator[Any]] = ContextVar("current")
    asyncio.run(main())


def test_a_holder_that_only_its_loop_knows_is_not_collected(
    aclient: AsyncClient, name: str
) -> None:
    async def lead(elected: asyncio.Future[Any]) -> None:
        async with aclient.campaign(name) as held:
            elected.set_result(held)
            await asyncio.Event().wait()

    async def main() -> None:
        elected = asyncio.get_running_loop().create_future()
        asyncio.create_task(lead(elected))
        held = await elected
        gc.collect()
        held.check()

    asyncio.run(main())


@pytest.mark.skipif(sys.version_info < (3, 11), reason="a frame owns its generator's variables")
@pytest.mark.parametrize("way", ["lock", "wrapper", "once"])
def test_the_collector_frees_the_lock_of_a_generator_in_a_cycle(
    aclient: AsyncClient, name: str, way: str
) -> None:
    @contextlib.asynccontextmanager
    async def wrapper() -> AsyncIterator[None]:
        async with lock:
            yield

    class Stream:
        def __init__(self) -> None:
            self.rows = self.read()

        async def read(self) -> AsyncIterator[None]:
            async with wrapper() if way == "wrapper" else lock:
                yield

    async def main() -> None:
        await Stream().rows.__anext__()
        gc.collect()
        assert await aclient.lock(name).acquire(timeout=PATIENCE)

    lock = aclient.once(name, "a", remember=DAY) if way == "once" else aclient.lock(name)
    asyncio.run(main())
