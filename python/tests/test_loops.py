"""An event loop that is closed while its tasks hold locks or wait for them."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import weakref
from collections.abc import Callable, Coroutine
from typing import Any

import pytest
import uvloop
from support import DAY, LONG_LEASE, Servers, Start, wait_until

import lockservice
from lockservice import Client

AsyncClient = lockservice.asyncio.Client

pytestmark = pytest.mark.filterwarnings("error::pytest.PytestUnraisableExceptionWarning")


def abandon(
    work: Coroutine[Any, Any, None],
    is_ready: Callable[[], object],
    new_loop: Callable[[], asyncio.AbstractEventLoop] = asyncio.new_event_loop,
) -> asyncio.Task[None]:
    """Runs `work` in a new loop until `is_ready`, and closes the loop."""

    async def until_ready() -> None:
        while not is_ready():
            await asyncio.sleep(0.01)

    with contextlib.closing(new_loop()) as loop:
        loop.set_exception_handler(lambda *_: None)
        task = loop.create_task(work)
        loop.run_until_complete(until_ready())
    assert not task.done()
    return task


async def hold(way: str, client: AsyncClient, lock: Any, name: str, entered: list[object]) -> None:
    async def work() -> None:
        entered.append(name)
        await asyncio.Event().wait()

    if way == "acquire":
        await lock.acquire()
        try:
            await work()
        finally:
            await lock.release()
    elif way == "ticket":
        async with client.resume_ticket(await client.acquire_ticket(name, lease=LONG_LEASE)):
            await work()
    else:
        async with client.once(name, "key", remember=DAY) if way == "once" else lock:
            await work()


@pytest.mark.parametrize("new_loop", [asyncio.new_event_loop, uvloop.new_event_loop])
@pytest.mark.parametrize("way", ["block", "acquire", "once", "ticket"])
def test_a_closed_loop_frees_its_holder_whose_collection_frees_no_other(
    aclient: AsyncClient, rival: Client, name: str, way: str, new_loop: Any
) -> None:
    async def collect_under_the_lock() -> None:
        async with lock as held:
            tasks.clear()
            gc.collect()
            assert loop() is None
            assert [it.token for it in (await aclient.show(name)).holders] == [held.token]

    lock, entered = aclient.lock(name), []
    tasks = [abandon(hold(way, aclient, lock, name, entered), lambda: entered, new_loop)]
    loop = weakref.ref(tasks[0].get_loop())
    wait_until(lambda: not rival.show(name).locked)
    asyncio.run(collect_under_the_lock())


@pytest.mark.parametrize("way", ["block", "ticket"])
def test_a_closed_loop_frees_its_waiter(
    aclient: AsyncClient, rival: Client, name: str, way: str
) -> None:
    with rival.lock(name):
        waiter = hold(way, aclient, aclient.lock(name), name, [])
        task = abandon(waiter, lambda: rival.show(name).waiting)
        wait_until(lambda: not rival.show(name).waiting)
    assert not rival.show(name).locked and not task.done()


def test_a_lock_that_a_finished_task_has_passed_on_outlives_the_loop(
    aclient: AsyncClient, name: str
) -> None:
    lock, stack = aclient.lock(name), contextlib.AsyncExitStack()
    asyncio.run(lock.acquire())
    asyncio.run(lock.release())
    held = asyncio.run(stack.enter_async_context(lock))
    assert not held.lost and asyncio.run(lock.locked())
    asyncio.run(stack.aclose())


def test_a_task_keeps_what_another_loop_has_acquired_for_it(
    aclient: AsyncClient, name: str
) -> None:
    async def main() -> None:
        lock = aclient.lock(name)
        await asyncio.to_thread(asyncio.run, lock.acquire())
        await lock.release()

    asyncio.run(main())


def test_the_exit_waits_for_the_release(
    servers: Servers, rival: Client, name: str, start: Start
) -> None:
    """The program pauses the runtime, so that it reaches its exit before the release is sent."""
    program = start(f"""
        async def hold():
            async with lockservice.asyncio.Client(lease={LONG_LEASE}) as client, client.lock(NAME):
                loop.stop()
                await asyncio.Event().wait()

        loop = asyncio.new_event_loop()
        loop.set_exception_handler(lambda *_: None)
        task = loop.create_task(hold())
        loop.run_forever()
        resume = threading.Timer(0.3, lockservice._native.pause().resume)
        resume.daemon = True
        loop.close()
        resume.start()
    """)
    assert program.process.wait() == 0
    assert program.stderr().count("\n") == 1 and "event loop was closed" in program.stderr()
    wait_until(lambda: not rival.show(name).locked)


def test_the_collection_of_a_waiter_frees_no_other_grant(
    aclient: AsyncClient, rival: Client, name: str
) -> None:
    async def wait() -> None:
        try:
            await lock.acquire()
        finally:
            await lock.release()

    async def collect_under_the_lock() -> None:
        await lock.acquire()
        tasks.clear()
        gc.collect()
        await lock.release()

    lock = aclient.lock(name)
    with rival.lock(name):
        tasks = [abandon(wait(), lambda: rival.show(name).waiting)]
    asyncio.run(collect_under_the_lock())
