"""All that the package reads of frames, of the garbage collector, and of asyncio's private fields.

Python has no public interface for these questions:

- Which block or function calls a shared lock object? See `Site` and `Attempt`.
- Is a block in a suspended generator, and what does its consumer await? See `EnclosingGenerator`.
- How does a task get another exception than `CancelledError`? See `resume_with`.

A reference to a frame keeps its variables alive after it has returned, and an abandoned generator
among them would never release its lock. `run-tests --on` tests this module on another Python.
"""

from __future__ import annotations

import asyncio
import contextlib
import gc
import inspect
import sys
from collections.abc import Callable, Coroutine, Iterator
from contextvars import ContextVar
from types import CodeType, FrameType
from typing import Any, NamedTuple, TypeVar

from ._errors import LockTimeout

F = TypeVar("F", bound=Callable[..., Coroutine[Any, Any, Any]])

_RESUMABLE = inspect.CO_COROUTINE | inspect.CO_ASYNC_GENERATOR | inspect.CO_GENERATOR


class Site(NamedTuple):
    """The origin of a call: a frame and its instruction, or an exit stack.

    Python passes nothing from `__enter__` to `__exit__`. The thread or task does not identify the
    block, as generators and exit stacks overlap in one thread and move between threads.
    """

    scope: object
    instruction: int | None = None

    def weakened(self) -> Site:
        """The same site, but it does not keep its scope, and the task in that, alive."""
        return self._replace(scope=id(self.scope))

    def is_ended_by(self, end: Site) -> bool:
        if self.scope is None or (self.scope is not end.scope and self.scope != id(end.scope)):
            return False
        # One instruction that makes both calls is the loop of a worker, which serves many blocks.
        return self.instruction is None or self.instruction != end.instruction

    def is_of_another_wrapper(self, end: Site) -> bool:
        """Whether the two calls are known not to come from methods of one object."""
        if not (isinstance(self.scope, FrameType) and isinstance(end.scope, FrameType)):
            return False
        return self.scope.f_locals.get("self") is not end.scope.f_locals.get("self")


def calling_site() -> Site:
    """Returns the site that has called the caller."""
    frame = sys._getframe(1).f_back
    if frame is None:
        return Site(None)
    if frame.f_globals is vars(contextlib):
        stack = frame.f_locals.get("self")
        if isinstance(stack, (contextlib.ExitStack, contextlib.AsyncExitStack)):
            return Site(stack)
    return Site(frame, frame.f_lasti)


class Attempt:
    """A call of `acquire`. If it fails, a `release` in the `finally` around it must free nothing.

    Only the same function counts: a thread of a pool goes on to release for other callers.
    """

    def __init__(self, lock: object) -> None:
        self.has_failed = False
        self.waits = True
        self._lock = id(lock)
        self._frame: FrameType | None = sys._getframe(1).f_back
        self._instruction = self._frame.f_lasti if self._frame else None
        self._caller = _identity(self._frame) if self._frame else None
        others = [
            it for it in _attempts.get() if it._caller == self._caller and it._lock != id(lock)
        ]
        _attempts.set((self, *others[: _MOST_ATTEMPTS - 1]))

    def __enter__(self) -> Attempt:
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> bool:
        """Swallows a timeout, for which `acquire` returns False."""
        self.has_failed = error is not None
        if not (self.has_failed and self._frame and "release" in self._frame.f_code.co_names):
            self._caller = None
        # Keeping the frame keeps the caller's variables alive. But it also stops a later call from
        # getting a frame with the same id, and so from being taken for this failed one. A failed
        # try drops the frame anyway: there, such a mix-up only keeps a `release` from freeing a
        # lock that another block holds.
        if not (self._caller and self.waits):
            self._frame = None
        return isinstance(error, LockTimeout)

    @staticmethod
    def failed_in_caller(lock: object) -> Attempt | None:
        """The latest attempt at `lock` of the function that has called the caller, if it failed."""
        frame = sys._getframe(1).f_back
        for it in _attempts.get():
            if it.has_failed and it._lock == id(lock) and frame and it._caller == _identity(frame):
                return it if it._instruction != frame.f_lasti else None
        return None


# The attempts of the function that has last acquired in this thread or task, at different locks.
_attempts: ContextVar[tuple[Attempt, ...]] = ContextVar("lockservice.attempts", default=())
_MOST_ATTEMPTS = 16


class EnclosingGenerator:
    """The async generator that contains a block, and the coroutines that consume it."""

    def __init__(self, frame: FrameType) -> None:
        self._frame = frame
        self._consumers = {_identity(it) for it in _callers(frame)}

    @staticmethod
    def of_caller() -> EnclosingGenerator | None:
        """That of an `asynccontextmanager` is skipped, as it gets the exceptions of its block."""
        for frame in _callers(sys._getframe(1)):
            is_manager = frame.f_back and frame.f_back.f_globals is vars(contextlib)
            if frame.f_code.co_flags & inspect.CO_ASYNC_GENERATOR and not is_manager:
                return EnclosingGenerator(frame)
        return None

    def runs_in(self, task: asyncio.Task[Any]) -> bool:
        return self._frame in _awaiting(task.get_coro())

    def state(self) -> tuple[int, list[int]]:
        """The generator's instruction, and the identities of its own variables."""
        shared = self._frame.f_code.co_freevars
        variables = [id(it) for name, it in self._frame.f_locals.items() if name not in shared]
        return self._frame.f_lasti, variables

    def consumer_position(self, task: asyncio.Task[Any]) -> list[int]:
        """The instructions at which the consumers wait."""
        return [it.f_lasti for it in _awaiting(task.get_coro()) if _identity(it) in self._consumers]

    def callees(self, task: asyncio.Task[Any]) -> list[FrameType]:
        """What the consumers await."""
        return [it for it in _awaiting(task.get_coro()) if _identity(it) not in self._consumers]

    def cancellation_handlers(self, task: asyncio.Task[Any]) -> list[tuple[str, int]]:
        """The module and the identity of each callee that cleans up only for a `CancelledError`."""
        # From Python 3.12 on, `wait_for` starts no task that it would have to cancel.
        harmless = asyncio.wait_for.__code__ if sys.version_info >= (3, 12) else None
        return [
            (it.f_globals.get("__name__", ""), id(it))
            for it in self.callees(task)
            if "CancelledError" in it.f_code.co_names and it.f_code is not harmless
        ]


def _identity(frame: FrameType) -> tuple[int, CodeType]:
    """Names a frame without keeping it alive. Its address alone may be reused by any other."""
    return id(frame), frame.f_code


def _callers(frame: FrameType) -> Iterator[FrameType]:
    """The coroutines and generators that are running `frame`, from the innermost one."""
    while frame.f_back and frame.f_back.f_code.co_flags & _RESUMABLE:
        frame = frame.f_back
        yield frame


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


def awaited_by(task: asyncio.Task[Any]) -> asyncio.Future[Any] | None:
    """The future that `task` waits for; none if the task is about to run."""
    awaited: asyncio.Future[Any] | None = getattr(task, "_fut_waiter", None)
    return None if awaited is None or awaited.done() else awaited


def resume_with(task: asyncio.Task[Any], error: Exception, unless: Callable[[], bool]) -> bool:
    """Raises `error` in `task` when its future is done. Returns False if that is not possible."""
    awaited = awaited_by(task)
    callbacks = getattr(awaited, "_callbacks", None) or []
    own = [it for it in callbacks if getattr(it[0], "__self__", None) is task]
    if awaited is None or not own:
        return False
    wake, context = own[0]

    def resume(outcome: asyncio.Future[Any]) -> None:
        if not unless():
            error.__context__ = None if outcome.cancelled() else outcome.exception()
            outcome = outcome.get_loop().create_future()
            outcome.set_exception(error)
        wake(outcome)

    awaited.remove_done_callback(wake)
    awaited.add_done_callback(resume, context=context)
    return True


def is_being_closed(error: BaseException | None) -> bool:
    """Whether `error` closes a coroutine, as the collector does in any thread. It must not suspend.

    An async generator gets a `GeneratorExit` too, but may suspend.
    """
    if not isinstance(error, GeneratorExit) or not (origin := error.__traceback__):
        return False
    while origin.tb_next:
        origin = origin.tb_next
    return bool(origin.tb_frame.f_code.co_flags & inspect.CO_COROUTINE)


def is_generator_manager(value: object) -> bool:
    """Whether a function with `contextmanager` or `asynccontextmanager` has returned `value`."""
    return type(value).__module__ == contextlib.__name__ and hasattr(value, "gen")


def coroutine_function(function: F) -> F:
    """Marks a plain function that returns a coroutine, so that mocks of it can be awaited."""
    if sys.version_info >= (3, 12):
        return inspect.markcoroutinefunction(function)
    vars(function)["_is_coroutine"] = vars(asyncio.coroutines)["_is_coroutine"]
    return function
