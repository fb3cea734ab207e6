"""The client for threads."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import gc
import math
import pickle
import time
import weakref
from concurrent.futures import ThreadPoolExecutor
from datetime import date, datetime, timedelta, timezone
from typing import Any

import pytest
from support import CLEANUP_SECONDS, DAY, PATIENCE, SHORT_LEASE, Servers, wait_until

import lockservice
from lockservice import Client, InvalidArgument, LockError, LockLost, LockTimeout, NotHeld


def test_a_block_holds_the_lock_and_tokens_rise(client: Client, rival: Client, name: str) -> None:
    with client.lock(name) as held:
        assert (held.name, held.lost) == (name, False)
        assert held.safe_for > 0
        held.check()
        assert rival.lock(name).locked()
        assert not rival.lock(name).acquire(blocking=False)
    assert (held.lost, held.safe_for, held.wait_lost()) == (False, 0, False)
    with pytest.raises(NotHeld):
        held.check()
    with rival.lock(name, timeout=0) as later:
        assert later.token > held.token


@pytest.mark.parametrize("shares_the_object", [True, False])
def test_threads_exclude_each_other(client: Client, name: str, shares_the_object: bool) -> None:
    shared, inside = client.lock(name), []

    def work(_: int) -> int:
        with shared if shares_the_object else client.lock(name) as held:
            inside.append(held.token)
            assert [it.token for it in client.show(name).holders] == inside
            return inside.pop()

    with ThreadPoolExecutor(4) as pool:
        assert len(set(pool.map(work, range(20)))) == 20


def test_a_timeout_has_left_the_queue(client: Client, rival: Client, name: str) -> None:
    with rival.lock(name):
        begun = time.monotonic()
        assert not client.lock(name).acquire(timeout=timedelta(milliseconds=20))
        assert not client.lock(name, timeout=0.02).acquire()
        for timeout in (0, 0.02):
            with pytest.raises(LockTimeout, match=name) as raised:
                with client.lock(name, timeout=timeout):
                    pytest.fail("entered")
            assert isinstance(raised.value, TimeoutError) and not raised.value.may_have_happened
            has_given_up = time.monotonic() - begun >= CLEANUP_SECONDS
            assert has_given_up or rival.show(name).waiting == 0
            wait_until(lambda: rival.show(name).waiting == 0)


def test_the_shortest_timeout_gets_a_free_lock(client: Client, name: str) -> None:
    assert client.lock(name).acquire(timeout=1e-6)


def test_rlocks_of_one_name_are_reentrant_together(client: Client, name: str) -> None:
    with client.rlock(name) as outer, ThreadPoolExecutor(1) as pool:
        with client.rlock(name, timeout=0) as inner, client.rlock(f"{name}/other") as other:
            assert inner.token == outer.token and other.name != name
        assert not pool.submit(client.rlock(name).acquire, False).result()
    assert not client.lock(name).locked()


def test_a_task_does_not_enter_the_rlock_of_another_task(client: Client, name: str) -> None:
    async def hold(entered: asyncio.Event, done: asyncio.Event) -> None:
        with client.rlock(name):
            entered.set()
            await done.wait()

    async def main() -> None:
        with client.rlock(name):
            pass  # an earlier grant gives this task no right to the next
        entered, done = asyncio.Event(), asyncio.Event()
        holder = asyncio.create_task(hold(entered, done))
        await entered.wait()
        assert not client.rlock(name).acquire(blocking=False)
        with pytest.raises(LockError, match=r"lockservice\.asyncio"), client.rlock(name):
            pass
        with pytest.raises(LockError, match=r"lockservice\.asyncio"):
            client.rlock(name).acquire(timeout=PATIENCE)
        done.set()
        await holder

    asyncio.run(main())
    assert not client.lock(name).locked()


def test_a_task_enters_the_rlock_that_it_was_created_in(client: Client, name: str) -> None:
    async def token() -> int:
        with client.rlock(name) as held:
            return held.token

    async def main() -> int:
        with client.rlock(name) as held:
            assert await token() == held.token
            assert await asyncio.wait_for(asyncio.create_task(token()), PATIENCE) == held.token
            return held.token

    earlier = asyncio.run(main())
    with client.rlock(name) as outer:
        assert asyncio.run(main()) == outer.token > earlier


def test_a_task_does_not_enter_an_rlock_whose_first_task_has_left_it_to_a_child(
    client: Client, name: str
) -> None:
    async def child(entered: asyncio.Event, done: asyncio.Event) -> None:
        with client.rlock(name):
            entered.set()
            await done.wait()

    async def parent(done: asyncio.Event) -> list[asyncio.Task[None]]:
        children = []
        with client.rlock(name):
            for entered in asyncio.Event(), asyncio.Event():
                children.append(asyncio.create_task(child(entered, done)))
                await entered.wait()
        return children

    async def main() -> None:
        done = asyncio.Event()
        children = await asyncio.create_task(parent(done))
        with pytest.raises(LockError, match=r"lockservice\.asyncio"), client.rlock(name):
            pass
        done.set()
        await asyncio.gather(*children)

    asyncio.run(main())
    assert not client.lock(name).locked()


def test_tasks_share_an_rlock_that_their_thread_has_taken_before_them(
    client: Client, name: str
) -> None:
    async def token() -> int:
        with client.rlock(name) as held:
            await asyncio.sleep(0)
            return held.token

    async def main() -> set[int]:
        return set(await asyncio.gather(token(), token()))

    with client.rlock(name) as outer:
        assert asyncio.run(main()) == {outer.token}


def test_the_rlock_of_a_task_that_has_ended_is_its_threads(client: Client, name: str) -> None:
    lock = client.rlock(name)

    async def enter() -> None:
        assert contextvars.copy_context().run(lock.acquire)
        assert lock.acquire(blocking=False)

    asyncio.run(enter())
    asyncio.run(enter())
    for _ in range(4):
        lock.release()
    assert not client.lock(name).locked()


def test_a_lost_rlock_is_not_entered_again(client: Client, servers: Servers, name: str) -> None:
    with pytest.raises(LockLost), client.rlock(name) as held:
        servers.break_lock(name, held.token)
        assert held.wait_lost(PATIENCE)
        with pytest.raises(LockLost):
            client.rlock(name).acquire()
    assert client.rlock(name).acquire()


def test_shared_locks_permits_and_weights(client: Client, name: str) -> None:
    with client.lock(name, shared=True), client.lock(name, shared=True, timeout=0):
        assert [it.permits for it in client.show(name).holders] == [None, None]
        assert not client.lock(name).acquire(False)
    pool = client.lock(name, permits=4)
    with client.lock(name, permits=4, weight=2), pool as first, pool as second:
        assert first.token < second.token and pool.held is second
        assert not pool.acquire(False)
    assert not pool.locked() and pool.held is None


def test_a_lost_holder_and_the_next_one_of_its_object_release_their_own(
    client: Client, servers: Servers, name: str
) -> None:
    lock = client.lock(name)
    with ThreadPoolExecutor(1) as pool:
        first = pool.submit(lock.__enter__).result()
        servers.break_lock(name, first.token)
        assert first.wait_lost(PATIENCE)
        with lock:
            pass
        with lock as second:
            with pytest.raises(LockLost):
                pool.submit(lock.__exit__, None, None, None).result()
            assert [it.token for it in client.show(name).holders] == [second.token]


def test_show_has_holders_and_waiters(client: Client, name: str) -> None:
    with Client(name="web-3") as named, ThreadPoolExecutor(1) as pool:
        with named.lock(name, value="ä") as held:
            pool.submit(client.lock(name).acquire)
            wait_until(lambda: client.show(name).waiting == 1)
            info = client.show(name)
    (holder,), (waiter,) = info.holders, info.waiters
    assert (holder.token, holder.value, holder.session_name) == (held.token, "ä", "web-3")
    assert holder.since and abs(datetime.now(timezone.utc) - holder.since) < timedelta(hours=1)
    assert (waiter.token, waiter.since, waiter.permits, waiter.weight) == (None, None, 1, 1)


def test_the_history_says_how_each_grant_ended(
    client: Client, aclient: Any, servers: Servers, name: str
) -> None:
    with Client(name="web-3") as named, named.lock(f"{name}/a") as first:
        pass
    with pytest.raises(LockLost), client.lock(f"{name}/b") as second:
        servers.lockc("break", f"{name}/b", "--token", str(second.token), "--reason", "it hängs")
    history = client.history(f"{name}/")
    assert [(it.name, it.token, it.end, it.reason) for it in history.grants] == [
        (f"{name}/a", first.token, "released", None),
        (f"{name}/b", second.token, "broken", "it hängs"),
    ]
    released = history.grants[0]
    assert (released.session_name, released.waited, released.contended) == ("web-3", 0, False)
    assert history.complete_since <= released.since <= released.until
    assert abs(datetime.now(timezone.utc) - released.until) < timedelta(hours=1)
    assert asyncio.run(aclient.history(f"{name}/b")).grants == history.grants[1:]


def test_an_unowned_lock_is_locked(client: Client, servers: Servers, name: str) -> None:
    servers.lockc("lock", name)
    assert client.show(name).unowned and client.lock(name).locked()


def test_an_observer_follows_the_leader(client: Client, rival: Client, name: str) -> None:
    leaders = ([it.value for it in holders] for holders in rival.observe(name))
    assert next(leaders) == []
    with client.campaign(name, value="one") as leader:
        assert next(leaders) == ["one"]
        leader.set_value("two")
        assert next(leaders) == ["two"]
    assert next(leaders) == []


def test_a_broken_lock_is_reported_in_every_way(
    client: Client, servers: Servers, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    with pytest.raises(LockLost, match=f"{name}.*broken") as raised, client.lock(name) as held:
        assert not held.wait_lost(0.01)
        servers.break_lock(name, held.token)
        wait_until(lambda: any(name in it.message for it in caplog.records))
        assert held.wait_lost() and held.lost and held.safe_for == 0
        for operation in (held.check, lambda: held.set_value("late")):
            with pytest.raises(LockLost, match="broken"):
                operation()
    assert held.lost and raised.value.may_have_happened
    (record,) = (it for it in caplog.records if name in it.message)
    assert (record.name, record.levelname) == ("lockservice", "WARNING")
    assert record.message.startswith("the lock is lost") and str(held.token) in record.message


@pytest.mark.parametrize(
    ("error", "expected"), [(KeyError, LockLost), (SystemExit, SystemExit)], ids=["error", "exit"]
)
def test_a_loss_replaces_an_error_of_the_block_but_not_an_exit(
    client: Client, servers: Servers, name: str, error: type, expected: type[BaseException]
) -> None:
    with pytest.raises(expected) as raised, client.lock(name) as held:
        servers.break_lock(name, held.token)
        raise error
    assert error is expected or isinstance(raised.value.__context__, error)


def test_a_guard_outlives_its_client_and_its_lock_object(rival: Client, name: str) -> None:
    client = Client(lease=SHORT_LEASE)
    lock, client_ref = client.lock(name), weakref.ref(client)
    assert lock.acquire()
    lock_ref = weakref.ref(lock)
    del client, lock
    gc.collect()
    assert client_ref() is None and lock_ref() is None
    assert not rival.lock(name).acquire(timeout=1.5 * SHORT_LEASE)


def test_close_frees_locks_and_ends_waits(client: Client, rival: Client, name: str) -> None:
    lock = client.lock(name)
    lock.acquire()
    with ThreadPoolExecutor(1) as pool:
        waiter = pool.submit(lock.acquire)
        wait_until(lambda: rival.show(name).waiting == 1)
        client.close()
        assert isinstance(waiter.exception(), lockservice.ClientClosed)
    assert rival.lock(name).acquire(timeout=PATIENCE)
    with pytest.raises(LockLost):
        lock.release()
    with pytest.raises(lockservice.ClientClosed):
        client.show(name)


def test_messages_say_client_and_keep_the_name(client: Client, name: str) -> None:
    lock = client.lock(f"{name}/the clerk is this same clerk", timeout=0.01)
    with pytest.raises(LockLost, match='same clerk": .*the client was closed'), lock:
        with pytest.raises(LockTimeout, match='same clerk" was still held by this same client'):
            lock.__enter__()
        client.close()


def test_a_lock_is_a_decorator(client: Client, aclient: Any, name: str) -> None:
    @client.lock(name)
    def blocking(factor: int) -> int:
        return factor * len(client.show(name).holders)

    @aclient.lock(name)
    async def awaited(factor: int) -> int:
        return factor * len(client.show(name).holders)

    assert [blocking(2), asyncio.run(awaited(factor=3)), blocking(4)] == [2, 3, 4]
    assert blocking.__name__ == "blocking" and not client.show(name).locked
    for lock, function in [(client.lock(name), awaited), (aclient.lock(name), blocking)]:
        with pytest.raises(TypeError, match="must be decorated by"):
            lock(function)
    with pytest.raises(TypeError, match="generator"):
        client.lock(name)(lambda: (yield))
    with pytest.raises(TypeError, match="finish its work"):
        client.lock(name)(lambda: awaited(1))()
    with pytest.raises(TypeError, match="finish its work"):
        client.lock(name)(contextlib.contextmanager(lambda: (yield)))()


def test_a_pickled_client_is_a_new_one(client: Client, name: str) -> None:
    with client.rlock(name), pickle.loads(pickle.dumps(client)) as copy:
        assert not copy.rlock(name).acquire(False)


@pytest.mark.parametrize(
    ("arguments", "cause"),
    [
        ({"servers": "nonsense"}, "`servers`"),
        ({"servers": []}, "`servers` must not be empty"),
        ({"lease": 0.01}, "lease"),
        ({"lease": math.nan}, "`lease`"),
        ({"timeout": 0}, "`timeout`"),
        ({"name": "x" * 300}, "`name`"),
        ({"tls_ca": ""}, "`tls_ca` must not be empty"),
        ({"tls_ca": "ca.pem"}, "LOCK_TLS_CERT is missing"),
        ({"tls_ca": "/missing", "access_token_file": "/missing"}, "`tls_ca`"),
    ],
)
def test_an_invalid_setting_is_named(arguments: dict[str, Any], cause: str) -> None:
    with pytest.raises(InvalidArgument, match=cause):
        Client(**arguments)


def test_an_argument_overrides_its_variable(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("LOCK_TIMEOUT", "soon")
    with pytest.raises(InvalidArgument, match="LOCK_TIMEOUT"):
        Client()
    with pytest.raises(lockservice.Unavailable, match="within 50ms.*unix:/missing") as raised:
        Client(["unix:/missing"], timeout=0.05).lock("a").acquire()
    assert not pickle.loads(pickle.dumps(raised.value)).may_have_happened


@pytest.mark.parametrize(
    ("arguments", "cause"),
    [
        ({"name": ""}, "name"),
        ({"permits": 0}, "`permits`"),
        ({"permits": 2, "shared": True}, "conflicts"),
        ({"permits": 2, "weight": 3}, "weight"),
        ({"weight": -1}, "`weight`"),
        ({"value": "x" * 2000}, "value"),
        ({"timeout": -2}, "`timeout`"),
    ],
)
def test_an_invalid_request_is_named(arguments: dict[str, Any], cause: str) -> None:
    with pytest.raises(InvalidArgument, match=cause):
        Client().lock(**{"name": "a", **arguments}).acquire()


@pytest.mark.parametrize(
    ("call", "argument"),
    [
        (lambda: Client(name=5), "name"),
        (lambda: Client([7000]), "servers"),
        (lambda: Client(7000), "servers"),
        (lambda: Client(tls_ca=5), "tls_ca"),
        (lambda: Client().lock(123), "name"),
        (lambda: Client().rlock(123), "name"),
        (lambda: Client().campaign("a", value=5), "value"),
        (lambda: Client().lock_any([1]), "names"),
        (lambda: Client().lock("a", permits=2.5), "permits"),
        (lambda: Client().lock("a", weight=None), "weight"),
        (lambda: Client().lock("a", shared="yes"), "shared"),
        (lambda: Client().once(123, "a", remember=DAY), "name"),
        (lambda: Client().once_per("a", 1, at=date.today()), "at"),
    ],
)
def test_an_argument_of_the_wrong_type_is_named(call: Any, argument: str) -> None:
    with pytest.raises(TypeError, match=f"`{argument}` must be"):
        call()


def test_a_short_wait_for_absent_servers_is_an_error_before_the_timeout_of_the_client() -> None:
    begun = time.monotonic()
    with pytest.raises(lockservice.Unavailable):
        Client(timeout=2 * PATIENCE).lock("a").acquire(timeout=0.01)
    assert time.monotonic() - begun < PATIENCE
