"""The end of a block releases its own hold, and no other."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from support import PATIENCE, Servers, wait_until

import lockservice
from lockservice import Client, LockLost


class Wrapper:
    """Enters and leaves a lock from different frames."""

    def __init__(self, lock: Any) -> None:
        self.lock = lock

    def __enter__(self) -> Any:
        return self.lock.__enter__()

    def __exit__(self, *error: object) -> None:
        self.lock.__exit__(*error)

    async def __aenter__(self) -> Any:
        return await self.lock.__aenter__()

    async def __aexit__(self, *error: object) -> None:
        await self.lock.__aexit__(*error)


def dependency(lock: Any) -> Iterator[Any]:
    with lock as held:
        yield held


def holds(client: Client, held: Any) -> bool:
    return held.token in [it.token for it in client.show(held.name).holders]


def test_a_wrapper_that_ends_in_another_thread_releases_its_own(client: Client, name: str) -> None:
    lock = client.lock(name)
    lock.__enter__()
    lock.release()
    early, late = Wrapper(lock), Wrapper(lock)
    early.__enter__()
    lock.release()
    held = late.__enter__()
    with ThreadPoolExecutor(1) as other:
        with pytest.raises(lockservice.NotHeld):
            other.submit(early.__exit__, None, None, None).result()
        assert holds(client, held)
        other.submit(late.__exit__, None, None, None).result()
    assert not lock.locked()


@pytest.mark.parametrize("kind", ["any", "permits"])
def test_overlapping_generators_release_their_own(client: Client, name: str, kind: str) -> None:
    names = [f"{name}/0", f"{name}/1"]
    lock = client.lock_any(names) if kind == "any" else client.lock(name, permits=4)
    one, two = dependency(lock), dependency(lock)
    first, second = next(one), next(two)
    next(one, None)
    assert (holds(client, first), holds(client, second)) == (False, True)
    with ThreadPoolExecutor(1) as pool:
        pool.submit(next, two, None).result()
    assert not holds(client, second)


def test_overlapping_exit_stacks_release_their_own(
    aclient: lockservice.asyncio.Client, client: Client, name: str
) -> None:
    async def main() -> None:
        lock = aclient.lock(name, permits=4)
        async with contextlib.AsyncExitStack() as one, contextlib.AsyncExitStack() as two:
            first, second = await one.enter_async_context(lock), await two.enter_async_context(lock)
            await one.aclose()
            assert (holds(client, first), holds(client, second)) == (False, True)
        assert not holds(client, second)

    asyncio.run(main())


def test_blocks_that_cannot_be_told_apart_hold_until_the_last_end(
    client: Client, name: str
) -> None:
    lock = client.lock(name, permits=4)
    one, two = dependency(Wrapper(lock)), dependency(Wrapper(lock))
    first, second = next(one), next(two)
    with lock as third:
        next(one, None)
        assert all(holds(client, it) for it in (first, second, third))
        next(two, None)
    wait_until(lambda: not client.show(name).holders)
    assert not first.lost and not second.lost and lock.held is None


def test_the_loop_of_a_worker_is_not_taken_for_a_block(client: Client, name: str) -> None:
    lock, results = client.lock(name, permits=4), []
    enter, leave = lock.__enter__, (lock.__exit__, None, None, None)
    for function, *arguments in [(enter,), (enter,), leave]:
        results.append(function(*arguments))
    assert holds(client, results[0]) and holds(client, results[1])


def test_a_kept_hold_does_not_cancel_the_task_that_has_left(
    aclient: lockservice.asyncio.Client, servers: Servers, name: str
) -> None:
    async def main() -> None:
        lock = aclient.lock(name, permits=4)
        with pytest.raises(LockLost):
            async with Wrapper(lock):
                async with Wrapper(lock) as inner:
                    pass
                servers.break_lock(name, inner.token)
                assert await inner.wait_lost(PATIENCE)
                steps.append(await aclient.show(name))

    steps: list[object] = []
    asyncio.run(main())
    assert steps


def test_an_interrupt_during_the_end_of_a_block_releases(client: Client, name: str) -> None:
    """Raises at the start of each function that `__exit__` calls, as a signal handler can."""

    def interrupt(frame: Any, event: str, _: object) -> None:
        is_ours = frame.f_globals["__name__"].startswith("lockservice")
        if event == "call" and is_ours and frame.f_code.co_name not in ("__exit__", "<genexpr>"):
            if next(calls) == step:
                raise KeyboardInterrupt

    for step in itertools.count():  # noqa: B007
        calls = itertools.count()
        try:
            with client.rlock(name) as held:
                sys.setprofile(interrupt)
        except KeyboardInterrupt:
            assert client.rlock(name).held is None
            wait_until(lambda: not client.show(name).locked)
            assert not held.lost
        else:
            break
        finally:
            sys.setprofile(None)
    assert step > 5
