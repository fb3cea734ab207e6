"""Interrupts the task that runs an `async with` block when its lock is lost.

The task is cancelled, and the end of the block turns that into `LockLost`, as `asyncio.timeout`
does. That fails for a block in an async generator that is suspended at a `yield` (PEP 789): the
cancellation would reach only the consumer, and a `TaskGroup` ignores a cancelled task. So the
consumer gets `LockLost` itself, at its current `await`. Where that cannot stop the work, it is
cancelled all the same.
"""

from __future__ import annotations

import asyncio
import contextlib
import gc
import inspect
import sys
from collections.abc import Callable, Iterator
from types import FrameType
from typing import Any
from weakref import WeakKeyDictionary, WeakSet

from ._errors import LockLost, NotHeld
from ._held import BaseHeld
from ._wait import Dispatcher

_RESUMABLE = inspect.CO_COROUTINE | inspect.CO_ASYNC_GENERATOR | inspect.CO_GENERATOR

# Before Python 3.11, tasks do not count their cancellations, and several merge into one. This
# counts those for lost locks, so that an inner block passes on the cancellation of an outer one.
_cancels: WeakKeyDictionary[asyncio.Task[Any], int] = WeakKeyDictionary()

# Locks are often lost together, and a second `LockLost` would interrupt the handling of the first.
_interrupted_consumers: WeakSet[asyncio.Task[Any]] = WeakSet()


def _cancelling(task: asyncio.Task[Any]) -> int:
    if sys.version_info >= (3, 11):
        return task.cancelling()
    return _cancels.get(task, 0)


def unless_done(task: asyncio.Task[Any], give_up: Callable[[], object]) -> Callable[[], object]:
    """A task that has ended may have passed its lock on, but one in a closed loop cannot."""
    return lambda: task.done() or give_up()


class CancelOnLoss:
    """Interrupts the current task when `held` is lost, until `stop` is called."""

    def __init__(self, held: BaseHeld) -> None:
        task = asyncio.current_task()
        if task is None:
            raise RuntimeError("`async with` on a lock must run in a task")
        self._task, self._held, self._earlier_cancels = task, held, _cancelling(task)
        self._has_cancelled = self._has_raised = self._is_stopped = False
        _interrupted_consumers.discard(task)  # it has got over any earlier loss
        self._generator, self._consumers = _enclosing_generator(sys._getframe(1))
        self._dispatcher, self._watch = Dispatcher.of(task.get_loop()), held._guard.watch(None)
        self._key = self._dispatcher.start(self._watch, self._on_end)

    def on_abandonment(self, give_up: Callable[[], object]) -> None:
        """Calls `give_up` if the loop is closed before the task has ended."""
        self._dispatcher.on_close(self._key, unless_done(self._task, give_up))

    def _on_end(self) -> None:
        try:
            with contextlib.suppress(NotHeld):
                self._watch.result()
            with contextlib.suppress(NotHeld):
                self._held.check()
        except LockLost as loss:
            self._interrupt(loss.with_traceback(None))

    def _interrupt(self, loss: LockLost) -> None:
        task = self._task
        if self._is_stopped or task.done():
            return
        if not self._generator or self._generator in _awaiting(task.get_coro()):
            self._cancel()
        elif _cancelling(task) > self._earlier_cancels:
            return
        elif task in _interrupted_consumers:
            self._interrupt_if_resumed(self._generator, loss)
        elif (awaited := _awaited(task)) is None:
            task.get_loop().call_soon(self._interrupt, loss)
        elif not (handlers := self._handlers()) and _resume_with(task, awaited, loss):
            awaited.cancel()
            self._note_raised()
        else:
            self._cancel()
            awaited.add_done_callback(lambda _: self._raise_after(handlers, loss))

    def _interrupt_if_resumed(self, generator: FrameType, loss: LockLost) -> None:
        """Interrupts a consumer that has caught another loss, if it goes on with this generator."""
        instruction, variables = generator.f_lasti, _variables(generator)

        def look() -> None:
            if self._is_stopped or self._task.done():
                return
            # A generator that never awaits is only seen at its `yield`, with other variables.
            has_yielded = generator.f_lasti == instruction and _variables(generator) != variables
            if has_yielded or generator in self._callees():
                _interrupted_consumers.discard(self._task)
                self._interrupt(loss)
            else:
                self._after_next_step(look)

        self._after_next_step(look)

    def _after_next_step(self, callback: Callable[[], None]) -> None:
        if awaited := _awaited(self._task):
            awaited.add_done_callback(lambda _: callback())
        else:
            self._task.get_loop().call_soon(callback)

    def _cancel(self) -> None:
        self._has_cancelled = self._task.cancel()
        if sys.version_info < (3, 11):
            _cancels[self._task] = _cancelling(self._task) + 1

    def _uncancel(self) -> None:
        self._has_cancelled = False
        if sys.version_info >= (3, 11):
            self._task.uncancel()
        else:
            _cancels[self._task] -= 1

    def _callees(self) -> list[FrameType]:
        return [it for it in _awaiting(self._task.get_coro()) if it not in self._consumers]

    def _handlers(self) -> list[FrameType]:
        """What the consumer awaits that cleans up only for a `CancelledError`, and so needs one."""
        # From Python 3.12 on, `wait_for` starts no task that it would have to cancel.
        harmless = asyncio.wait_for.__code__ if sys.version_info >= (3, 12) else None
        callees = (it for it in self._callees() if it.f_code is not harmless)
        return [it for it in callees if "CancelledError" in it.f_code.co_names]

    def _raise_after(self, handlers: list[FrameType], loss: LockLost) -> None:
        """A cancelled `wait_for` or `TaskGroup` waits for its tasks, and then has no more to do."""
        task, awaited = self._task, _awaited(self._task)
        if self._is_stopped or not awaited or _cancelling(task) != self._earlier_cancels + 1:
            return
        modules = [it.f_globals["__name__"] for it in handlers]
        if modules in (["asyncio.tasks"], ["asyncio.taskgroups"]) and handlers == self._handlers():
            self._uncancel()
            if _resume_with(task, awaited, loss):
                self._note_raised()
            else:
                self._cancel()

    def _note_raised(self) -> None:
        self._has_raised = True
        _interrupted_consumers.add(self._task)
        self._follow(self._positions(), self._callees())

    def _positions(self) -> list[tuple[FrameType, int]]:
        frames = _awaiting(self._task.get_coro())
        return [(it, it.f_lasti) for it in frames if it in self._consumers]

    def _follow(self, positions: list[tuple[FrameType, int]], callees: list[FrameType]) -> None:
        """Cancels a consumer that has caught the `LockLost`, and goes on with the generator."""

        def look() -> None:
            if self._is_stopped or self._task.done():
                return
            now = self._callees()
            is_unwinding = any(it in callees for it in now)
            is_back = positions and self._positions() == positions and not is_unwinding
            if is_back or any(it is self._generator for it in now):
                self._cancel()
            else:
                self._follow(positions, callees)

        self._after_next_step(look)

    def stop(self, error: BaseException | None) -> BaseException | None:
        """Returns the error that ends the block; none if it is only this one's cancellation."""
        self._is_stopped = True
        self._dispatcher.forget(self._key)
        self._watch.cancel()
        if self._has_raised:
            _interrupted_consumers.discard(self._task)
        if not self._has_cancelled:
            return error
        self._uncancel()
        if _cancelling(self._task) > self._earlier_cancels:
            return error
        return None if isinstance(error, asyncio.CancelledError) else error


def _enclosing_generator(frame: FrameType | None) -> tuple[FrameType | None, list[FrameType]]:
    """The innermost async generator that awaits `frame`, and the frames that await the generator.

    That of an `asynccontextmanager` does not count, as it gets the exceptions of its block.
    """
    generator, consumers = None, []
    while frame and frame.f_code.co_flags & _RESUMABLE:
        caller = frame.f_back
        if generator:
            consumers.append(frame)
        elif frame.f_code.co_flags & inspect.CO_ASYNC_GENERATOR:
            generator = None if caller and caller.f_globals is vars(contextlib) else frame
        frame = caller
    return generator, consumers


def _variables(frame: FrameType) -> list[int]:
    return [id(it) for it in frame.f_locals.values()]


def _awaiting(awaitable: object) -> Iterator[FrameType]:
    """The frames that an exception passes if it is thrown into `awaitable`."""
    for prefix, awaits in ("cr", "cr_await"), ("ag", "ag_await"), ("gi", "gi_yieldfrom"):
        if frame := getattr(awaitable, f"{prefix}_frame", None):
            yield frame
            yield from _awaiting(getattr(awaitable, awaits))
            return
    # The awaitables of `async for`, `anext` and `__await__` have no attribute for what they wrap.
    if type(awaitable).__module__ == "builtins" and hasattr(awaitable, "throw"):
        for wrapped in gc.get_referents(awaitable):
            yield from _awaiting(wrapped)


def _awaited(task: asyncio.Task[Any]) -> asyncio.Future[Any] | None:
    """The future that `task` waits for; none if the task is about to run."""
    awaited: asyncio.Future[Any] | None = getattr(task, "_fut_waiter", None)
    return None if awaited is None or awaited.done() else awaited


def _resume_with(task: asyncio.Task[Any], awaited: asyncio.Future[Any], error: Exception) -> bool:
    """Raises `error` in `task` when `awaited` is done, unless the task is cancelled meanwhile.

    asyncio has no public interface for that. Returns False if the private one does not fit.
    """
    callbacks = getattr(awaited, "_callbacks", None) or []
    own = [it for it in callbacks if getattr(it[0], "__self__", None) is task]
    if not own:
        return False
    (wake, context), cancels = own[0], _cancelling(task)

    def resume(outcome: asyncio.Future[Any]) -> None:
        if _cancelling(task) == cancels:
            error.__context__ = None if outcome.cancelled() else outcome.exception()
            outcome = task.get_loop().create_future()
            outcome.set_exception(error)
        wake(outcome)

    awaited.remove_done_callback(wake)
    awaited.add_done_callback(resume, context=context)
    return True
