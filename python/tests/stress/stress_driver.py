"""The Python driver of the stress test. `programs/tests/stress/protocol.rs` says what it does."""

from __future__ import annotations

import asyncio
import ctypes
import json
import os
import sys
import threading
import time
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

import lockservice

CHECK_SECONDS = 0.2
LEASE_SECONDS = 10
MAX_LINE_BYTES = 16 * 1024 * 1024  # a burst is one line

blocking_client = lockservice.Client()
async_client = lockservice.asyncio.Client()
tasks: set[asyncio.Task[None]] = set()


@dataclass
class Request:
    id: int
    way: str
    names: list[str]
    shared: bool
    key: str
    wait_ms: int | None
    cancel_ms: int | None
    at_most_ms: int | None
    work_ms: int
    running: str | None
    conduct: str

    def report(self, event: object) -> None:
        line = json.dumps({"id": self.id, "at": micros(), "event": event})
        os.write(1, f"{line}\n".encode())

    def limits(self) -> dict[str, Any]:
        limits = {"timeout": self.wait_ms, "at_most": self.at_most_ms}
        return {name: ms / 1000 for name, ms in limits.items() if ms is not None}

    def lock(self, client: Any) -> Any:
        if self.way in ("once", "blocking-once"):
            return client.once(self.names[0], self.key, remember=timedelta(days=1), **self.limits())
        if self.way == "all":
            return client.lock_all(self.names, **self.limits())
        if self.way == "any":
            return client.lock_any(self.names, **self.limits())
        return client.lock(self.names[0], shared=self.shared, **self.limits())


class Requested(Exception):
    """The failure that a request has asked for."""


class Work:
    """Reports the begin and the end of its `with` block."""

    def __init__(self, request: Request, held: Any) -> None:
        self.request = request
        self.held = held
        self.last_held: int | None = None

    def __enter__(self) -> Work:
        # The lock of a ticket has no name if it was broken while the ticket was being resumed.
        asked = self.request.names[0]
        tokens = {name or asked: str(it) for name, it in self.held.tokens.items()}
        self.request.report({"began": tokens})
        self.check()
        return self

    def __exit__(self, error_type: object, *_: object) -> None:
        told = not self.check()
        ended = {"held": self.last_held, "told": told, "succeeded": error_type is None}
        self.request.report({"ended": ended})

    def check(self) -> bool:
        before = micros()
        if self.held.lost:
            return False
        self.last_held = before
        return True

    def steps(self) -> Iterator[float]:
        """Yields the seconds to sleep before each check."""
        end = time.monotonic() + self.request.work_ms / 1000
        if self.request.conduct == "hang":
            ctypes.PyDLL(None).usleep(self.request.work_ms * 1000)  # keeps the GIL
        while (rest := end - time.monotonic()) > 0 and os.path.exists("running"):
            yield min(rest, CHECK_SECONDS)
        if self.request.conduct == "panic":
            raise Requested


def micros() -> int:
    return time.clock_gettime_ns(time.CLOCK_MONOTONIC) // 1000


def outcome_of(error: BaseException) -> object:
    if isinstance(error, (Requested, asyncio.CancelledError)):
        return "gave-up"
    if isinstance(error, lockservice.LockTimeout):
        return "busy"
    if isinstance(error, lockservice.LockLost):
        return {"lost": str(error)}
    if isinstance(error, (lockservice.Unavailable, lockservice.NotRecorded)):
        return {"unavailable": str(error)}
    if type(error) is lockservice.LockError:  # a session or a grant has ended during the request
        return {"unavailable": str(error)}
    return {"unexpected": repr(error)}


def hold_on_thread(request: Request) -> str:
    with request.lock(blocking_client) as held:
        if held is None:
            return "skipped"
        with Work(request, held) as work:
            for seconds in work.steps():
                time.sleep(seconds)
                if not work.check():
                    break
    return "done"


def attempt_on_thread(request: Request) -> None:
    request.report("asked")
    try:
        request.report({"finished": hold_on_thread(request)})
    except Exception as error:
        request.report({"finished": outcome_of(error)})


async def work_in_task(request: Request, held: Any) -> None:
    with Work(request, held) as work:
        for seconds in work.steps():
            await asyncio.sleep(seconds)
            work.check()


async def rows(request: Request) -> AsyncIterator[Any]:
    async with request.lock(async_client) as held:
        while True:
            yield held


async def cycle(name: str, running: str | None) -> None:
    while running and os.path.exists(running):
        async with async_client.lock(name):
            pass


async def hold_in_task(request: Request) -> str:
    if request.way == "batch":
        await asyncio.gather(*(cycle(name, request.running) for name in request.names))
        return "done"
    if request.way == "generator":
        generator = rows(request)
        async for held in generator:
            await work_in_task(request, held)
            break
        return "gave-up"
    if request.way == "ticket":
        name = request.names[0]
        ticket = await async_client.acquire_ticket(name, lease=LEASE_SECONDS, **request.limits())
        block: Any = async_client.resume_ticket(ticket.secret)
    else:
        block = request.lock(async_client)
    async with block as held:
        if held is None:
            return "skipped"
        await work_in_task(request, held)
    return "done"


async def attempt_in_task(request: Request) -> None:
    if request.cancel_ms is not None and (task := asyncio.current_task()):
        task.get_loop().call_later(request.cancel_ms / 1000, task.cancel)
    request.report("asked")
    try:
        request.report({"finished": await hold_in_task(request)})
    except (Exception, asyncio.CancelledError) as error:
        request.report({"finished": outcome_of(error)})


def start(requests: list[Request]) -> None:
    for request in requests:
        if request.way.startswith("blocking"):
            threading.Thread(target=attempt_on_thread, args=[request]).start()
        else:
            task = asyncio.create_task(attempt_in_task(request))
            tasks.add(task)
            task.add_done_callback(tasks.discard)


async def main() -> None:
    # A thread would hand over only one line for each turn of a busy event loop.
    stdin = asyncio.StreamReader(limit=MAX_LINE_BYTES)
    protocol = asyncio.StreamReaderProtocol(stdin)
    await asyncio.get_running_loop().connect_read_pipe(lambda: protocol, sys.stdin)
    async for line in stdin:
        if line.isspace():
            return
        start([Request(**fields) for fields in json.loads(line)])
    os._exit(0)


if __name__ == "__main__":
    asyncio.run(main())
