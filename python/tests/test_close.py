"""A closed client leaves nothing in memory, even if its locks were never released."""

from __future__ import annotations

import asyncio
import gc
import weakref

import pytest
from support import LONG_LEASE

import lockservice
from lockservice import Client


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
