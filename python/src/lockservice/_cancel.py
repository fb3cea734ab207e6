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
import sys
from collections.abc import Callable, Iterator
from typing import Any
from weakref import WeakKeyDictionary, WeakSet

from ._errors import LockLost, NotHeld
from ._held import BaseHeld
from ._interpreter import EnclosingGenerator, awaited_by, resume_with
from ._wait import Dispatcher, TaskTie

# Before Python 3.11, tasks do not count their cancellations, and several merge into one. This
# counts those for lost locks, so that an inner block passes on the cancellation of an outer one.
_cancels: WeakKeyDictionary[asyncio.Task[Any], int] = WeakKeyDictionary()

# Locks are often lost together, and a second `LockLost` would interrupt the handling of the first.
_interrupted_consumers: WeakSet[asyncio.Task[Any]] = WeakSet()


def _cancelling(task: asyncio.Task[Any]) -> int:
    if sys.version_info >= (3, 11):
        return task.cancelling()
    return _cancels.get(task, 0)


class CancelOnLoss(TaskTie):
    """Interrupts the current task when `held` is lost, until the task ends or `stop` is called."""

    def __init__(self, held: BaseHeld, give_up: Callable[[], object]) -> None:
        task = asyncio.current_task()
        if task is None:
            raise RuntimeError("`async with` on a lock must run in a task")
        self._held = held
        self._earlier_cancels = _cancelling(task)
        self._has_cancelled = False
        self._has_raised = False
        _interrupted_consumers.discard(task)  # it has got over any earlier loss
        self._generator = EnclosingGenerator.of_caller()
        self._watch = held._guard.watch(None)
        key = Dispatcher.of(task.get_loop()).start(self._watch, self._on_end)
        super().__init__(task, give_up, key)

    def stop(self, error: BaseException | None) -> BaseException | None:
        """Returns the error that ends the block; none if it is only this one's cancellation."""
        task = self._task
        super().stop(error)
        self._watch.cancel()
        if task and self._has_raised:
            _interrupted_consumers.discard(task)
        if task and self._has_cancelled:
            self._uncancel(task)
            if isinstance(error, asyncio.CancelledError) and not self._new_cancels(task):
                return None
        return error

    def _on_end(self) -> None:
        try:
            with contextlib.suppress(NotHeld):
                self._watch.result()
            with contextlib.suppress(NotHeld):
                self._held.check()
        except LockLost as loss:
            if self._task and self._generator:
                self._drive(self._interrupt_consumer(self._task, self._generator, str(loss)))
            elif self._task:
                self._cancel(self._task)

    def _drive(self, steps: Iterator[None]) -> None:
        """Runs `steps`. Each `yield` in them waits until the task has run to its next `await`."""
        if self._task is None or self._task.done():
            return
        with contextlib.suppress(StopIteration):
            next(steps)
            if awaited := awaited_by(self._task):
                awaited.add_done_callback(lambda _: self._drive(steps))
            else:
                self._task.get_loop().call_soon(self._drive, steps)

    def _interrupt_consumer(
        self, task: asyncio.Task[Any], generator: EnclosingGenerator, loss: str
    ) -> Iterator[None]:
        while not generator.runs_in(task):
            if task in _interrupted_consumers or self._new_cancels(task):
                yield from _until_resumed(task, generator)
                _interrupted_consumers.discard(task)
            elif awaited_by(task):
                yield from self._raise_in_consumer(task, generator, loss)
                return
            else:
                yield
        self._cancel(task)

    def _raise_in_consumer(
        self, task: asyncio.Task[Any], generator: EnclosingGenerator, loss: str
    ) -> Iterator[None]:
        if handlers := generator.cancellation_handlers(task):
            self._cancel(task)
            yield
            # A cancelled `wait_for` or `TaskGroup` waits for its tasks, and then has no more to do.
            # Any other handler must see its cancellation through.
            modules = [module for module, _ in handlers]
            if modules not in (["asyncio.tasks"], ["asyncio.taskgroups"]):
                return
            still_waits = awaited_by(task) and handlers == generator.cancellation_handlers(task)
            if not still_waits or self._new_cancels(task) > 1:
                return
            self._uncancel(task)
        if resume_with(task, LockLost(loss), unless=lambda: self._new_cancels(task) > 0):
            self._has_raised = True
            _interrupted_consumers.add(task)
            if not handlers and (awaited := awaited_by(task)):
                awaited.cancel()
            yield from _until_resumed(task, generator, generator.consumer_position(task))
        self._cancel(task)

    def _new_cancels(self, task: asyncio.Task[Any]) -> int:
        return max(0, _cancelling(task) - self._earlier_cancels)

    def _cancel(self, task: asyncio.Task[Any]) -> None:
        self._has_cancelled = task.cancel()
        if sys.version_info < (3, 11):
            _cancels[task] = _cancelling(task) + 1

    def _uncancel(self, task: asyncio.Task[Any]) -> None:
        self._has_cancelled = False
        if sys.version_info >= (3, 11):
            task.uncancel()
        else:
            _cancels[task] -= 1


def _until_resumed(
    task: asyncio.Task[Any], generator: EnclosingGenerator, raised_at: list[int] | None = None
) -> Iterator[None]:
    """Waits until `task` goes on with the generator.

    One that never awaits is not seen running. It is then back at its `yield` with other variables,
    or its consumer is back at the `await` that has raised `LockLost`.
    """
    instruction, variables = generator.state()
    unwinding = set(generator.callees(task))
    while not generator.runs_in(task):
        yield
        new_instruction, new_variables = generator.state()
        if new_instruction == instruction and new_variables != variables:
            return
        unwinding.intersection_update(generator.callees(task))
        if raised_at and not unwinding and generator.consumer_position(task) == raised_at:
            return
