"""A driver of the contract's table in `programs/tests/contract`: `driver.py FORM WAY`."""

from __future__ import annotations

import asyncio
import contextlib
import ctypes
import inspect
import logging
import os
import queue
import signal
import sys
import threading
import time
from collections.abc import Callable
from datetime import timedelta
from typing import Any

import lockservice

FORM, WAY = sys.argv[1:]
LEASE = int(os.environ["CONTRACT_LEASE"])
NAMES = os.environ["CONTRACT_NAMES"].split()
AT_MOST = int(os.environ.get("CONTRACT_AT_MOST", "0")) or None
HANGS = "CONTRACT_HANGS" in os.environ
CRASHES = "CONTRACT_CRASHES" in os.environ
POLL_SECONDS = 0.1

crash_ordered = threading.Event()


class GiveUp(Exception):
    """Leaves a block abruptly."""


class SelfWait(logging.Handler):
    def emit(self, record: logging.LogRecord) -> None:
        if "waits for its own" in record.getMessage():
            say("warned")


def say(line: str) -> None:
    if line:
        os.write(1, f"{line}\n".encode())


def read_orders(receive: Callable[[str], object]) -> None:
    for line in sys.stdin:
        if line.strip() == "crash":
            crash_ordered.set()
            return  # a thread that reads stdin would abort the exit
        receive(line.strip())
    os._exit(0)


def reply_when_idle(order: str) -> str:
    return {"check": "idle", "cancel": "cancelled"}.get(order, "")


def obey(order: str, held: Any) -> None:
    """Executes an order during the work."""
    if order == "check":
        say("idle" if held.lost else "working")
    elif order == "block":
        block_thread()
    else:
        raise GiveUp(order)


def block_thread() -> None:
    say("blocked")
    while not os.path.exists(os.environ["CONTRACT_UNBLOCK"]):
        time.sleep(POLL_SECONDS)


def keep_the_gil() -> None:
    """Waits in one C call, for 2 minutes at most: the thread that ends this process cannot run."""
    script = b'for _ in $(seq 600); do [ -e "$CONTRACT_UNBLOCK" ] && break; sleep 0.2; done'
    ctypes.PyDLL(None).system(script)


def limit(order: str) -> float | None:
    return int(order.split()[1]) / 1000 if " " in order else None


def lock(client: Any, names: list[str], timeout: float | None) -> Any:
    if WAY in ("once", "forever"):
        remember = timedelta(days=1) if WAY == "once" else "forever"
        return client.once(names[0], "key", timeout=timeout, at_most=AT_MOST, remember=remember)
    if WAY == "lock":
        return client.lock(names[0], timeout=timeout, at_most=AT_MOST)
    return getattr(client, f"lock_{WAY}")(names, timeout=timeout, at_most=AT_MOST)


def acquire_ticket(client: Any, names: list[str], timeout: float | None) -> Any:
    if WAY == "ticket":
        return client.acquire_ticket(names[0], lease=LEASE, timeout=timeout)
    return client.acquire_any_ticket(names, lease=LEASE, timeout=timeout)


def report(error: BaseException) -> str:
    if error.args == ("cancel-block",):
        block_thread()
        return ""
    if isinstance(error, (GiveUp, asyncio.CancelledError)):
        return "cancelled"
    if isinstance(error, lockservice.LockLost):
        return "lost"
    if isinstance(error, lockservice.LockTimeout):
        return "busy"
    if isinstance(error, (lockservice.Unavailable, lockservice.NotRecorded)):
        return f"unavailable {error}"
    return f"failed {error!r}"


class Blocking:
    """Works in the main thread. A signal cancels a wait or a release, as Ctrl-C does."""

    def __init__(self) -> None:
        self.client = lockservice.Client(lease=LEASE)
        self.orders: queue.SimpleQueue[str] = queue.SimpleQueue()
        self.is_in_a_call = False
        self.outlasts_close = False

    def run(self) -> None:
        if not CRASHES:
            signal.signal(signal.SIGTERM, self.on_signal)
        threading.Thread(target=read_orders, args=[self.receive], daemon=True).start()
        while True:
            order = self.orders.get()
            say(self.attempt(order) if order.startswith("acquire") else reply_when_idle(order))

    def receive(self, order: str) -> None:
        if order == "cancel":
            signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGTERM)
        elif order == "close":
            self.outlasts_close = not self.is_in_a_call
            self.client.close()
            if self.outlasts_close:
                say("running")
        else:
            self.orders.put(order)

    def on_signal(self, *_: object) -> None:
        if self.is_in_a_call:
            raise GiveUp("cancel")
        self.orders.put("cancel")

    def enter(self, names: list[str], timeout: float | None) -> Any:
        if not WAY.endswith("ticket"):
            return lock(self.client, names, timeout)
        ticket = acquire_ticket(self.client, names, timeout)
        return self.client.resume_ticket(ticket)

    def attempt(self, order: str) -> str:
        try:
            self.is_in_a_call = True
            with self.enter(NAMES, limit(order)) as held:
                self.is_in_a_call = False
                self.work(held)
                self.is_in_a_call = True
        except Exception as error:
            return report(error)
        finally:
            self.is_in_a_call = False
        return "released"

    def work(self, held: lockservice.Held) -> None:
        say(f"held {held.token}")
        if HANGS:
            keep_the_gil()
            return
        while True:
            try:
                order = self.orders.get(timeout=POLL_SECONDS)
            except queue.Empty:
                if not self.outlasts_close:
                    held.check()
                continue
            if order == "release":
                return
            if order == "again":
                self.enter(list(held.tokens), None).__enter__()
            obey(order, held)


class Asyncio:
    """Works in a task. Only the package tells it of a loss."""

    def __init__(self) -> None:
        self.client = lockservice.asyncio.Client(lease=LEASE)
        self.task: asyncio.Task[None] | None = None
        self.closing: asyncio.Task[None] | None = None
        self.is_working = False

    def run(self) -> None:
        loop = self.loop = asyncio.new_event_loop()
        if not CRASHES:
            loop.add_signal_handler(signal.SIGTERM, self.receive, "cancel")
        reader = threading.Thread(
            target=read_orders, args=[lambda it: loop.call_soon_threadsafe(self.receive, it)]
        )
        reader.start()
        loop.run_forever()
        loop.close()  # the task stays, so the collector frees nothing
        say("cancelled")
        reader.join()

    def receive(self, order: str) -> None:
        if order == "end":
            self.loop.stop()
        elif order == "close":
            self.closing = asyncio.create_task(self.client.close())
        elif order.startswith("acquire"):
            self.orders: asyncio.Queue[str] = asyncio.Queue()
            self.task = asyncio.create_task(self.attempt(order))
        elif not self.task or self.task.done():
            say(reply_when_idle(order))
        elif order == "cancel":
            self.task.cancel()
        elif self.is_working:
            self.orders.put_nowait(order)
        elif order == "block":
            block_thread()
        else:
            say(reply_when_idle(order))

    async def enter(self, names: list[str], timeout: float | None) -> Any:
        if not WAY.endswith("ticket"):
            return lock(self.client, names, timeout)
        ticket = await acquire_ticket(self.client, names, timeout)
        return self.client.resume_ticket(ticket)

    async def attempt(self, order: str) -> None:
        try:
            async with await self.enter(NAMES, limit(order)) as held:
                await self.work(held)
        except (Exception, asyncio.CancelledError) as error:
            say(report(error))
        else:
            say("released")

    async def work(self, held: lockservice.asyncio.Held) -> None:
        self.is_working = True
        say(f"held {held.token}")
        try:
            if HANGS:
                keep_the_gil()
                return
            await self.obey_until_release(held)
        except asyncio.CancelledError:
            if self.closing:  # the work is slow to stop
                await self.closing
                say("running")
                await self.obey_until_release(held)
            raise
        finally:
            self.is_working = False
            while not self.orders.empty():
                say(reply_when_idle(self.orders.get_nowait()))

    async def obey_until_release(self, held: lockservice.asyncio.Held) -> None:
        while (order := await self.orders.get()) != "release":
            if order == "again":
                await (await self.enter(list(held.tokens), None)).__aenter__()
            obey(order, held)


def main() -> None:
    logging.basicConfig(level=logging.INFO, handlers=[logging.StreamHandler(), SelfWait()])
    driver: Blocking | Asyncio = Blocking() if FORM == "blocking" else Asyncio()
    with contextlib.suppress(lockservice.LockError):
        if inspect.iscoroutine(shown := driver.client.show(NAMES[0])):
            asyncio.run(shown)
    say("ready")
    if CRASHES:
        threading.Thread(target=driver.run, daemon=True).start()
        crash_ordered.wait()
        raise RuntimeError("the table has ordered a crash")
    driver.run()


if __name__ == "__main__":
    main()
