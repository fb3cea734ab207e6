"""A holder that hangs gives its lock up."""

from __future__ import annotations

import asyncio
import math
import pickle
from datetime import datetime, timedelta, timezone
from typing import Any

import pytest
from support import DAY, LONG_LEASE, PATIENCE, Start, wait_until

import lockservice
from lockservice import Client, InvalidArgument, LockLost

LIMIT = 2
NOON = datetime(2031, 4, 5, 12, tzinfo=timezone.utc)

WAYS = {
    "lock": lambda client, name, limit: client.lock(name, at_most=limit),
    "rlock": lambda client, name, limit: client.rlock(name, at_most=limit),
    "campaign": lambda client, name, limit: client.campaign(name, at_most=limit),
    "any": lambda client, name, limit: client.lock_any([name], at_most=limit),
    "all": lambda client, name, limit: client.lock_all([name, f"{name}/b"], at_most=limit),
    "once": lambda client, name, limit: client.once(name, "a", at_most=limit, remember=DAY),
    "once_per": lambda client, name, limit: client.once_per(name, 3600, at=NOON, at_most=limit),
}


def test_the_limit_is_a_loss_of_that_lock_alone(
    aclient: lockservice.asyncio.Client, name: str
) -> None:
    async def hang(way: str) -> None:
        with pytest.raises(LockLost, match="at_most"):
            async with WAYS[way](aclient, f"{name}/{way}", timedelta(seconds=LIMIT)) as held:
                assert held.safe_for <= LIMIT
                await asyncio.Event().wait()
        async with WAYS[way](aclient, f"{name}/{way}", LONG_LEASE) as again:
            assert again.token > held.token

    async def main() -> None:
        async with aclient.lock(name) as unlimited:
            await asyncio.gather(*map(hang, WAYS))
            assert unlimited.safe_for > PATIENCE

    asyncio.run(main())


def test_a_job_that_ends_late_is_not_recorded(client: Client, name: str) -> None:
    with (
        pytest.raises(LockLost, match="at_most"),
        client.once(name, "a", at_most=0.2, remember=DAY) as due,
    ):
        assert due.wait_lost(PATIENCE)
    for is_due in True, False:
        with client.once(name, "a", at_most=PATIENCE, remember=DAY) as due:
            assert bool(due) == is_due


def test_a_job_with_a_limit_decorates_only_a_function_that_can_be_cancelled(
    client: Client, aclient: lockservice.asyncio.Client, name: str
) -> None:
    async def job() -> str:
        return "ran"

    for way in "once", "once_per":
        with pytest.raises(lockservice.InvalidArgument, match=r"`at_most`.*`due.check\(\)`"):
            WAYS[way](client, name, PATIENCE)(lambda: None)
        assert asyncio.run(WAYS[way](aclient, name, PATIENCE)(job)()) == "ran"
    assert client.lock(name, at_most=PATIENCE)(lambda: "ran")() == "ran"


def test_a_rival_gets_the_lock_from_a_call_that_keeps_the_gil(
    rival: Client, name: str, start: Start
) -> None:
    program = start(f"""
        import ctypes
        client = lockservice.Client(lease={LONG_LEASE})
        try:
            with client.lock(NAME, at_most={LIMIT}):
                print("held")
                ctypes.PyDLL(None).getchar()
        except lockservice.LockLost as loss:
            print(loss)
    """)
    assert program.line() == "held"
    with rival.lock(name, timeout=PATIENCE):
        program.proceed()
        assert "at_most" in program.line()


@pytest.mark.parametrize("way", ["lock", "once"])
def test_no_block_begins_whose_limit_has_ended_while_the_loop_was_blocked(
    aclient: lockservice.asyncio.Client, rival: Client, name: str, way: str
) -> None:
    async def enter() -> None:
        async with WAYS[way](aclient, name, 0.2):
            pytest.fail("entered")

    async def main() -> None:
        waiter = asyncio.create_task(enter())
        await asyncio.sleep(0)
        wait_until(lambda: asyncio.get_running_loop()._selector.select(0))
        with rival.lock(name), pytest.raises(LockLost, match="at_most"):
            await waiter

    asyncio.run(main())


def test_only_the_outermost_limit_of_an_rlock_applies(client: Client, name: str) -> None:
    with client.rlock(name, at_most=PATIENCE), client.rlock(name, at_most=LIMIT) as held:
        assert LIMIT < held.safe_for <= PATIENCE


def test_a_pickle_keeps_its_limit(client: Client, name: str) -> None:
    for way, create in WAYS.items():
        text = pickle.dumps(create(client, f"{name}/{way}", PATIENCE))
        with pickle.loads(text) as held:
            assert held.safe_for <= PATIENCE


@pytest.mark.parametrize("limit", [0, -1, math.nan, timedelta(0), "2s"])
def test_an_invalid_limit_is_refused_at_once(limit: Any) -> None:
    for create in WAYS.values():
        with pytest.raises(TypeError if limit == "2s" else InvalidArgument, match="`at_most` must"):
            create(Client(), "a", limit)


@pytest.mark.parametrize("timeout", [None, 0.5])
def test_a_campaign_queues_again_in_the_time_left_if_its_grant_ends_untaken(
    aclient: lockservice.asyncio.Client, rival: Client, name: str, timeout: float | None
) -> None:
    async def main() -> None:
        await aclient.lock(f"{name}/opens-the-session").acquire()
        campaign = aclient.campaign(name, timeout=timeout, at_most=0.5)
        elected = asyncio.create_task(campaign.acquire())
        await asyncio.sleep(0)
        wait_until(lambda: asyncio.get_running_loop()._selector.select(0))
        with rival.lock(name) as held:
            token = held.token
        assert await elected == (timeout is None)
        assert timeout or campaign.held.token > token

    asyncio.run(main())
