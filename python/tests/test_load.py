"""Many requests of one client at once."""

from __future__ import annotations

import asyncio
import itertools
import os
import sys
from typing import Any

import pytest
from support import PATIENCE, Servers

import lockservice
from lockservice.asyncio import Client

BURST = 5000 if os.environ.get("LONG_TESTS") else 300


def test_a_burst_is_granted_in_order(servers: Servers, name: str) -> None:
    """The first burst waits for the session, and the second finds it open."""

    async def token(client: Client, number: int) -> int:
        async with client.lock(name, timeout=10 * PATIENCE if number % 2 else None) as held:
            return held.token

    async def main() -> None:
        async with Client(timeout=PATIENCE) as client:
            for _ in range(2):
                tokens = await asyncio.gather(*(token(client, it) for it in range(BURST // 2)))
                assert tokens == sorted(tokens)

    asyncio.run(main())


@pytest.mark.parametrize("way", ["block", "acquire", "rlock"])
def test_the_work_for_a_holder_does_not_grow_with_their_number(
    servers: Servers, name: str, way: str
) -> None:
    """Counts the package's executed lines, as their time would depend on the machine."""

    async def lines_for_each(holders: int) -> float:
        def trace(frame: Any, *_: object) -> object:
            if not frame.f_globals["__name__"].startswith(lockservice.__name__):
                return None
            next(lines)
            return trace

        async def wait_for_all() -> None:
            if next(arrivals) == holders:
                all_hold.set()
            await all_hold.wait()

        async def hold(number: int) -> None:
            if way == "acquire":
                await shared.acquire()
                await wait_for_all()
                await shared.release()
            else:
                async with shared if way == "block" else client.rlock(f"{name}/{number}"):
                    await wait_for_all()

        lines = itertools.count()
        arrivals = itertools.count(1)
        all_hold = asyncio.Event()
        sys.settrace(trace)
        try:
            await asyncio.gather(*map(hold, range(holders)))
        finally:
            sys.settrace(None)
        return next(lines) / holders

    async def main() -> None:
        async with client, client.lock(f"{name}/kept"):
            assert await lines_for_each(BURST) < 1.2 * await lines_for_each(BURST // 60)

    client = Client(timeout=PATIENCE)
    shared = client.lock(name, shared=True)
    asyncio.run(main())
