"""`stop_waiting` ends every wait of a client, and leaves its holders alone."""

from __future__ import annotations

import asyncio
import pickle
import select
import signal
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from support import DAY, LONG_LEASE, PATIENCE, Start, wait_until

from lockservice import Client, WaitStopped
from lockservice._wait import Dispatcher
from lockservice.asyncio import Client as AsyncClient


def enter(block: Any) -> Any:
    return block.__aenter__() if hasattr(block, "__aenter__") else block.__enter__()


# Each takes a client and a name. With the asyncio client, it returns a coroutine.
WAYS: dict[str, Callable[[Any, str], Any]] = {
    "with": lambda it, name: enter(it.lock(name)),
    "acquire": lambda it, name: it.lock(name, shared=True).acquire(timeout=LONG_LEASE),
    "rlock": lambda it, name: enter(it.rlock(name)),
    "campaign": lambda it, name: enter(it.campaign(name)),
    "lock_any": lambda it, name: enter(it.lock_any([name])),
    "lock_all": lambda it, name: enter(it.lock_all([f"first/{name}", name])),
    "once": lambda it, name: enter(it.once(name, "key", remember=DAY)),
    "once_per": lambda it, name: enter(it.once_per(name, 3600)),
    "ticket": lambda it, name: it.acquire_ticket(name, lease=LONG_LEASE),
    "any_ticket": lambda it, name: it.acquire_any_ticket([name], lease=LONG_LEASE),
}


def finish(result: Any) -> Any:
    return asyncio.run(result) if asyncio.iscoroutine(result) else result


@pytest.fixture(params=["client", "aclient"])
def either(request: pytest.FixtureRequest, rival: Client) -> Any:
    return request.getfixturevalue(request.param)


@pytest.mark.parametrize("way", WAYS)
def test_present_and_later_waits_end(either: Any, rival: Client, name: str, way: str) -> None:
    with ThreadPoolExecutor() as pool, rival.lock(name):
        waiter = pool.submit(lambda: finish(WAYS[way](either, name)))
        wait_until(lambda: rival.show(name).waiters)
        either.stop_waiting()
        assert isinstance(waiter.exception(PATIENCE), WaitStopped)
        wait_until(lambda: not rival.show(name).waiters)
        wait_until(lambda: not rival.show(f"first/{name}").locked)
    with pytest.raises(WaitStopped):
        finish(WAYS[way](either, name))
    assert not rival.show(name).locked


def test_an_observer_ends(aclient: AsyncClient, name: str) -> None:
    async def main() -> None:
        async for _ in aclient.observe(name):
            asyncio.get_running_loop().call_soon(aclient.stop_waiting)

    with pytest.raises(WaitStopped):
        asyncio.run(main())


@pytest.mark.parametrize("way", ["with", "once", "ticket"])
def test_a_grant_that_waits_for_the_event_loop_is_released(
    aclient: AsyncClient, rival: Client, name: str, way: str
) -> None:
    async def main() -> None:
        waiter = asyncio.create_task(WAYS[way](aclient, name))
        await asyncio.sleep(0)
        bell = Dispatcher.of(asyncio.get_running_loop())._bell
        assert select.select([bell], [], [], PATIENCE)[0]
        assert rival.show(name).locked
        aclient.stop_waiting()
        with pytest.raises(WaitStopped):
            await waiter

    asyncio.run(main())
    wait_until(lambda: not rival.show(name).locked)


def test_holders_go_on_and_record(client: Client, rival: Client, name: str) -> None:
    ticket = client.acquire_ticket(f"{name}/ticket", lease=LONG_LEASE)
    with client.once(name, "key", remember=DAY) as due, client.rlock(f"{name}/inner") as inner:
        client.stop_waiting()
        assert due and not due.wait_lost(0.01)
        with client.rlock(inner.name), client.resume_ticket(ticket):
            inner.set_value("draining")
    assert not client.lock_all([name, inner.name, ticket.name]).locked()
    with rival.once(name, "key", remember=DAY) as due:
        assert not due


def test_an_unused_client_stops_without_servers(name: str) -> None:
    client = Client(timeout=LONG_LEASE)
    client.stop_waiting()
    with pytest.raises(WaitStopped) as raised:
        client.lock(name).acquire(blocking=False)
    assert not raised.value.may_have_happened


def test_a_pickled_client_is_not_stopped(client: Client, name: str) -> None:
    client.stop_waiting()
    with pickle.loads(pickle.dumps(client)) as copy:
        assert copy.lock(name).acquire()


def test_a_stop_stays_in_its_process(rival: Client, start: Start) -> None:
    program = start("""
        def in_child(function):
            if os.fork() == 0:
                function()
                os._exit(0)
            os.wait()

        client = lockservice.Client()
        work = client.lock(NAME)(lambda: print("held"))
        work()
        in_child(client.stop_waiting)
        work()
        client.stop_waiting()
        in_child(work)
    """)
    assert program.finish() == ["held"] * 3


@pytest.mark.parametrize("before", ["", "from gevent import monkey; monkey.patch_all()"])
def test_a_signal_handler_ends_the_wait_that_it_interrupts(
    rival: Client, name: str, start: Start, before: str
) -> None:
    source = f"""
        client = lockservice.Client(lease={LONG_LEASE})
        signal.signal(signal.SIGTERM, lambda *_: client.stop_waiting())
        try:
            client.lock(NAME).acquire()
        except lockservice.WaitStopped:
            print("stopped")
    """
    with rival.lock(name):
        program = start(source, before)
        wait_until(lambda: rival.show(name).waiters)
        program.process.send_signal(signal.SIGTERM)
        assert program.finish() == ["stopped"]
        wait_until(lambda: not rival.show(name).waiters)
