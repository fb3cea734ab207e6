"""The two ways to wait for a native call: by `poll`, and in an event loop.

A call that fails or is interrupted may leave a queue entry or a grant, which the clerk releases in
the background. Both ways wait briefly for that before they raise, as the process may exit next.
If the servers are unavailable, that wait would only overrun the caller's time limit.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import os
import select
import sys
import time
import weakref
from collections.abc import Callable
from contextvars import Context
from typing import Any, TypeVar

from . import _native, _process
from ._errors import LockError, Unavailable

T = TypeVar("T")

# Each has two file descriptors, and serves one waiting thread at a time.
_MOST_IDLE_BELLS = 16

_keys = itertools.count()


def block(call: _native.Call[T]) -> T:
    """Runs `call`, and blocks the thread or greenlet until it ends. Signal handlers run."""
    idle = _process.current().idle_bells
    key = next(_keys)
    try:
        try:
            bell, wait, made_by = idle.pop()
        except IndexError:
            bell = _native.Bell()
            made_by = None
        # gevent may have patched `select` since the bell's last use.
        if made_by is not select.select:
            wait = _process.waiter(bell.fileno())
            made_by = select.select
        call.start(bell, key)
        wait()
        while key not in bell.take():
            wait()
        if len(idle) < _MOST_IDLE_BELLS:
            idle.append((bell, wait, made_by))
        return call.result()
    except Unavailable:
        call.abandon()
        raise
    except BaseException:
        if cleanup := call.cancel():
            block(cleanup)
        raise


class Dispatcher:
    """Runs the callbacks of one event loop's calls, and gives them up if the loop is closed."""

    def __init__(self) -> None:
        self._bell = _native.Bell()
        self._callbacks: dict[int, Callable[[], object]] = {}
        self._closers: dict[int, Callable[[], object]] = {}

    @staticmethod
    def of(loop: asyncio.AbstractEventLoop) -> Dispatcher:
        loops = _process.current().loops
        # The dispatcher refers to the loop, so only the loop may keep it alive.
        known = loops.get(loop)
        dispatcher: Dispatcher | None = known() if known else None
        if dispatcher is None:
            dispatcher = Dispatcher()
            # The loop would keep the context variables of its first caller alive.
            Context().run(loop.add_reader, dispatcher._bell.fileno(), _Reader(dispatcher))
            loops[loop] = weakref.ref(dispatcher)
        return dispatcher

    def start(self, call: _native.Call[object], when_done: Callable[[], object]) -> int:
        """Starts `call`, and returns the key for `forget`."""
        key = next(_keys)
        call.start(self._bell, key)
        self._callbacks[key] = when_done
        return key

    def on_close(self, key: int | None, give_up: Callable[[], object]) -> int:
        """Calls `give_up` if the loop is closed before `forget(key)`. Returns the key, or a new."""
        key = next(_keys) if key is None else key
        self._closers[key] = give_up
        return key

    def forget(self, key: int) -> None:
        self._callbacks.pop(key, None)
        self._closers.pop(key, None)

    def _dispatch(self) -> None:
        for key in self._bell.take():
            if callback := self._callbacks.pop(key, None):
                callback()

    def _close(self) -> None:
        while self._closers:
            self._closers.popitem()[1]()
        self._callbacks.clear()


class TaskTie:
    """Keeps the task of a holder alive, and calls `give_up` if its loop is closed first.

    The tie ends with the task, which may have passed its lock on. A task that has failed must not
    be kept: its traceback can hold a generator, which releases its lock only when it is collected.
    """

    def __init__(
        self, task: asyncio.Task[Any], give_up: Callable[[], object], key: int | None = None
    ) -> None:
        self._task: asyncio.Task[Any] | None = task
        self._dispatcher = Dispatcher.of(task.get_loop())
        self._key = self._dispatcher.on_close(key, lambda: task.done() or give_up())
        task.add_done_callback(self._on_task_end)

    def _on_task_end(self, task: object) -> None:
        self.stop(None)

    def stop(self, error: BaseException | None) -> BaseException | None:
        """Ends the tie. Takes and returns the error that ends the holder's block."""
        self._dispatcher.forget(self._key)
        if task := self._task:
            self._task = None
            task.remove_done_callback(self._on_task_end)
        return error


class _Reader:
    """A loop's callback for the bell. A loop has no hook for `close`, but drops its readers."""

    def __init__(self, dispatcher: Dispatcher) -> None:
        self._dispatcher = dispatcher
        self._process = os.getpid()

    def __call__(self) -> None:
        self._dispatcher._dispatch()

    def __del__(self, is_finalizing: Callable[[], bool] = sys.is_finalizing) -> None:
        if not is_finalizing() and self._process == os.getpid():
            self._dispatcher._close()


async def complete(call: _native.Call[T], *, shield_for: float = 0) -> T:
    """Runs `call`, and suspends the task until it ends.

    The result stays in the call until the task runs, so a cancellation cannot lose a grant.
    A cancellation first waits up to `shield_for` seconds for the end of the call.
    """
    loop = asyncio.get_running_loop()
    key = -1
    dispatcher = Dispatcher.of(loop)
    done = loop.create_future()

    def wake() -> None:
        if not done.done():
            done.set_result(None)

    try:
        key = dispatcher.start(call, wake)
        if not shield_for:
            dispatcher.on_close(key, call.abandon)
        await (_outlast_cancellation(call, done, shield_for) if shield_for else done)
        return call.result()
    except Unavailable:
        call.abandon()
        raise
    except BaseException as error:
        cleanup = call.cancel()
        # A coroutine that is being closed must not suspend.
        if cleanup and not isinstance(error, GeneratorExit):
            await complete(cleanup)
        raise
    finally:
        dispatcher.forget(key)


async def _outlast_cancellation(
    call: _native.Call[object], done: asyncio.Future[None], seconds: float
) -> None:
    """Waits in the caller's task, because the end of `asyncio.run` would cancel another one too."""
    try:
        await asyncio.shield(done)
    except asyncio.CancelledError:
        deadline = time.monotonic() + seconds
        while not done.done() and (left := deadline - time.monotonic()) > 0:
            with contextlib.suppress(asyncio.CancelledError):
                await asyncio.wait([done], timeout=left)
        if not done.done():
            _process.logger.warning("the end of a cancelled task's work is not confirmed yet")
            call.abandon()
            raise
        try:
            call.result()
        except LockError as failure:
            _process.logger.warning("a call of a cancelled task has failed: %s", failure)
        raise
