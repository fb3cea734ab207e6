"""Tells which `with` block or function calls a lock object that several of them share.

Python passes nothing from `__enter__` to `__exit__`. The thread or task does not identify the
block, as generators and exit stacks overlap in one thread and move between threads.
"""

from __future__ import annotations

import contextlib
import sys
from contextvars import ContextVar
from types import FrameType
from typing import NamedTuple

from ._errors import LockTimeout


class Site(NamedTuple):
    """The origin of a call: a frame and its instruction, or an exit stack."""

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
        self.has_failed, self.waits, self._lock = False, True, id(lock)
        self._frame: FrameType | None = sys._getframe(1).f_back
        self._instruction = self._frame.f_lasti if self._frame else None
        others = [it for it in _attempts.get() if it._frame is self._frame and it._lock != id(lock)]
        _attempts.set((self, *others[: _MOST_ATTEMPTS - 1]))

    def __enter__(self) -> Attempt:
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> bool:
        """Swallows a timeout, for which `acquire` returns False."""
        self.has_failed = error is not None
        # The frame keeps the function's variables alive, and only its `release` needs it.
        if not (self.has_failed and self._frame and "release" in self._frame.f_code.co_names):
            self._frame = None
        return isinstance(error, LockTimeout)

    @staticmethod
    def failed_in_caller(lock: object) -> Attempt | None:
        """The latest attempt at `lock` of the function that has called the caller, if it failed."""
        frame = sys._getframe(1).f_back
        for it in _attempts.get():
            if it.has_failed and it._lock == id(lock) and frame and it._frame is frame:
                return it if it._instruction != frame.f_lasti else None
        return None


# The attempts of the function that has last acquired in this thread or task, at different locks.
_attempts: ContextVar[tuple[Attempt, ...]] = ContextVar("lockservice.attempts", default=())
_MOST_ATTEMPTS = 16
