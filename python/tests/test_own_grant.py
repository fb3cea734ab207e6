"""A `release` of a shared lock object never takes the grant of a block in silence."""

from __future__ import annotations

import asyncio
import threading
import weakref
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest
from support import PATIENCE

import lockservice
from lockservice import Client, LockLost, NotHeld

AsyncClient = lockservice.asyncio.Client


@pytest.fixture
def other() -> Iterator[ThreadPoolExecutor]:
    """One other thread."""
    with ThreadPoolExecutor(1) as pool:
        yield pool


def tokens(client: Client, name: str) -> list[int | None]:
    return [it.token for it in client.show(name).holders]


def acquire_and_release(lock: lockservice.Lock, timeout: float) -> None:
    try:
        lock.acquire(timeout=timeout)
    finally:
        lock.release()


def test_a_release_after_a_timeout_frees_nothing(
    client: Client, name: str, other: ThreadPoolExecutor
) -> None:
    lock = client.lock(name)
    with lock as held:
        for timeout in (0, 0.01):
            with pytest.raises(NotHeld, match="failed to acquire"):
                other.submit(acquire_and_release, lock, timeout).result()
        assert tokens(client, name) == [held.token]
    lock.acquire()
    with pytest.raises(NotHeld):
        other.submit(acquire_and_release, lock, 0.01).result()
    assert lock.locked()


def test_a_failure_counts_for_its_lock_and_its_call_only(
    client: Client, name: str, other: ThreadPoolExecutor
) -> None:
    def handle(order: str) -> None:
        if order != "unlock":
            assert not lock.acquire(timeout=0.01) and second.acquire()
            second.release()
        if order != "lock":
            lock.release()

    lock, second = client.lock(name), client.lock(f"{name}/second")
    lock.acquire()
    assert isinstance(other.submit(handle, "both").exception(), NotHeld)
    for order in "lock", "unlock":
        other.submit(handle, order).result()
    assert not lock.locked()


def test_a_coroutine_that_is_closed_releases(aclient: AsyncClient, name: str) -> None:
    async def work() -> None:
        try:
            await asyncio.sleep(0)
        finally:
            await lock.release()

    async def main() -> None:
        await lock.acquire()
        coroutine = work()
        coroutine.send(None)
        coroutine.close()
        assert await aclient.lock(name).acquire(timeout=PATIENCE)

    lock = aclient.lock(name)
    asyncio.run(main())


def test_a_release_after_a_cancelled_wait_frees_nothing(aclient: AsyncClient, name: str) -> None:
    async def impatient() -> None:
        try:
            await asyncio.wait_for(lock.acquire(), 0.01)
        finally:
            await lock.release()

    async def main() -> None:
        async with lock:
            with pytest.raises(NotHeld):
                await asyncio.create_task(impatient())
            assert await lock.locked()

    lock = aclient.lock(name)
    asyncio.run(main())


def test_another_thread_releases_what_acquire_has_acquired(
    client: Client, name: str, other: ThreadPoolExecutor
) -> None:
    lock = client.lock(name)
    lock.acquire()
    held = lock.held
    assert not other.submit(lock.acquire, timeout=0.01).result()
    other.submit(lock.release).result()
    assert not lock.locked() and not held.lost
    lock.acquire()
    other.submit(acquire_and_release, lock, 0).result()
    assert not lock.locked()


def test_another_thread_takes_the_grant_of_a_block_last_and_tells_it(
    client: Client, name: str, other: ThreadPoolExecutor, caplog: pytest.LogCaptureFixture
) -> None:
    lock = client.lock(name, permits=2)
    with pytest.raises(LockLost, match="another thread"), lock as held:
        lock.acquire()
        other.submit(lock.release).result()
        assert tokens(client, name) == [held.token]
        other.submit(lock.release).result()
        assert held.lost and held.wait_lost() and "the lock is lost" in caplog.text
        other.submit(lock.acquire).result()
    assert tokens(client, name) == [lock.held.token]


def test_a_block_whose_grant_another_task_releases_is_cancelled(
    aclient: AsyncClient, name: str
) -> None:
    async def release() -> None:
        await lock.release()

    async def main() -> None:
        with pytest.raises(LockLost, match="another thread or task"):
            async with lock:
                releasing = asyncio.create_task(release())
                await asyncio.Event().wait()
        await releasing
        assert not await lock.locked()

    lock = aclient.lock(name)
    asyncio.run(main())


@pytest.mark.parametrize("wrap", [lambda it: it, threading.Condition], ids=["plain", "wrapped"])
def test_a_block_that_has_released_early_frees_nothing_at_its_end(
    client: Client, name: str, other: ThreadPoolExecutor, wrap: type
) -> None:
    lock = client.lock(name)
    with pytest.raises(NotHeld), wrap(lock):
        lock.release()
        later = other.submit(lock.__enter__).result()
    assert tokens(client, name) == [later.token] and not later.lost


def test_an_async_block_that_has_released_early_frees_nothing_at_its_end(
    aclient: AsyncClient, name: str
) -> None:
    async def main() -> None:
        lock = aclient.lock(name)
        with pytest.raises(NotHeld):
            async with lock:
                await lock.release()
                await asyncio.ensure_future(lock.__aenter__())
        assert await lock.locked()

    asyncio.run(main())


def test_a_block_releases_what_it_has_acquired_again(
    client: Client, name: str, other: ThreadPoolExecutor
) -> None:
    def notify() -> None:
        with condition:
            condition.notify()

    lock = client.lock(name)
    with lock:
        lock.release()
        lock.acquire()
    condition = threading.Condition(lock)
    with condition:
        notified = other.submit(notify)
        assert condition.wait(PATIENCE)
    notified.result()
    assert not lock.locked() and not lock._empty_blocks


def test_blocks_that_never_end_are_not_remembered_without_limit(
    client: Client, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("lockservice._lock._MOST_EMPTY_BLOCKS", 2)
    lock = client.lock(name)
    for _ in range(3):
        lock.__enter__()
        lock.release()
    assert len(lock._empty_blocks) == 2


def test_only_a_wait_for_the_same_thread_is_a_warning(
    client: Client, name: str, other: ThreadPoolExecutor, caplog: pytest.LogCaptureFixture
) -> None:
    with client.lock(name), client.lock(f"{name}/shared", shared=True):
        assert not other.submit(client.lock(name).acquire, timeout=0.01).result()
        assert not client.lock(name).acquire(False)
        with client.lock(f"{name}/shared", shared=True), client.lock_any([name, f"{name}/free"]):
            assert "waits for its own" not in caplog.text
        for _ in range(2):
            assert not client.lock(name).acquire(timeout=0.01)
    with client.lock(name) as released:
        pass
    with client.lock(name):
        assert caplog.text.count("waits for its own") == 1 and not released.lost


def test_a_failed_try_keeps_no_variable_of_a_function_that_cannot_release(
    client: Client, name: str
) -> None:
    def poll(variable: object) -> bool:
        return client.lock(name).acquire(False)

    variable = threading.Event()
    reference = weakref.ref(variable)
    with client.lock(name):
        assert not poll(variable)
    del variable
    assert reference() is None
