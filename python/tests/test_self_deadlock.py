"""A shared request that waits for a grant of its own thread or task is not silent."""

from __future__ import annotations

import asyncio
import contextlib
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest
from support import DAY, LONG_LEASE, PATIENCE, wait_until

import lockservice
from lockservice import Client, LockTimeout

WARNING = "waits for its own"
DELAY = 0.05


@pytest.fixture
def short_delay(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("lockservice._own._NESTED_READER_SECONDS", DELAY, raising=False)


@contextlib.contextmanager
def writer(rival: Client, name: str, caplog: pytest.LogCaptureFixture) -> Iterator[None]:
    """Queues a writer, which gives up at the first warning or at the end of the block."""
    ended = threading.Event()

    def give_up() -> None:
        try:
            wait_until(lambda: ended.is_set() or WARNING in caplog.text)
        finally:
            rival.stop_waiting()

    with ThreadPoolExecutor(2) as pool:
        pool.submit(rival.lock(name).acquire)
        pool.submit(give_up)
        wait_until(lambda: rival.show(name).waiters)
        try:
            yield
        finally:
            ended.set()


def read(client: Client, name: str, way: str, timeout: float) -> None:
    if way == "ticket":
        client.release_ticket(
            client.acquire_ticket(name, shared=True, lease=LONG_LEASE, timeout=timeout)
        )
        return
    locks = {
        "one": client.lock(name, shared=True, timeout=timeout),
        "all": client.lock_all([name, f"{name}/b"], shared=True, timeout=timeout),
        "permit": client.lock(name, permits=2, timeout=timeout),
    }
    with locks[way]:
        pass


@pytest.mark.parametrize("way", ["one", "all", "ticket", "permit"])
def test_a_reader_under_its_own_exclusive_grant_is_warned_at_once(
    client: Client, name: str, way: str, caplog: pytest.LogCaptureFixture
) -> None:
    for outer in client.lock(name), client.once(name, "key", remember=DAY):
        caplog.clear()
        with outer, pytest.raises(LockTimeout):
            read(client, name, way, 0.01)
        assert caplog.text.count(WARNING) == 1


@pytest.mark.usefixtures("short_delay")
@pytest.mark.parametrize("way", ["one", "all", "ticket"])
def test_a_reader_under_its_own_shared_grant_is_warned_once_a_writer_queues(
    client: Client, rival: Client, name: str, way: str, caplog: pytest.LogCaptureFixture
) -> None:
    with client.lock(name, shared=True):
        read(client, name, way, PATIENCE)
        assert WARNING not in caplog.text
        with writer(rival, name, caplog):
            read(client, name, way, PATIENCE)
    assert caplog.text.count(WARNING) == 1


def test_a_task_under_its_own_shared_grant_is_warned_after_five_seconds(
    aclient: lockservice.asyncio.Client, rival: Client, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    async def main() -> None:
        clock = asyncio.get_running_loop().time
        async with aclient, aclient.lock(name, shared=True):
            with writer(rival, name, caplog):
                begun = clock()
                async with aclient.lock(name, shared=True):
                    assert WARNING in caplog.text and clock() - begun >= 4.99

    asyncio.run(main())


@pytest.mark.usefixtures("short_delay")
def test_a_reader_that_waits_for_others_is_not_warned(
    client: Client, rival: Client, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    wait = 6 * DELAY
    with client.lock(name, shared=True), ThreadPoolExecutor(1) as other:
        with rival.lock(f"{name}/b"), pytest.raises(LockTimeout):
            read(client, name, "all", wait)
        other.submit(read, client, name, "one", PATIENCE).result()
        with writer(rival, name, caplog), pytest.raises(LockTimeout):
            other.submit(read, client, name, "one", wait).result()
    with client.lock(name, permits=2):
        read(client, name, "permit", PATIENCE)
    assert WARNING not in caplog.text


def test_a_thread_is_warned_under_its_grant_from_another_client(
    client: Client, rival: Client, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    first = client.lock(name)

    def release_once_awaited() -> None:
        wait_until(lambda: client.show(name).waiters)
        first.release()

    assert first.acquire()
    with ThreadPoolExecutor(1) as other:
        other.submit(release_once_awaited)
        with rival.lock(name):
            assert caplog.text.count(WARNING) == 1


def test_two_clients_that_contend_with_a_limit_or_on_two_threads_are_not_warned(
    client: Client, rival: Client, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    with client.lock(name):
        assert not rival.lock(name).acquire(timeout=0.01)
    # The second thread may get the id of the first.
    first = client.lock(name)
    holder = threading.Thread(target=first.acquire)
    holder.start()
    holder.join()
    with ThreadPoolExecutor(1) as other:
        waiter = other.submit(rival.lock(name).acquire)
        wait_until(lambda: client.show(name).waiters)
        first.release()
        assert waiter.result()
    assert WARNING not in caplog.text
