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
        self.has_failed, self.waits = False, True
        self._function, self._instruction = _origin(lock, sys._getframe(1).f_back)
        _latest.set(self)

    def __enter__(self) -> Attempt:
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> bool:
        """Swallows a timeout, for which `acquire` returns False."""
        self.has_failed = error is not None
        return isinstance(error, LockTimeout)

    @staticmethod
    def failed_in_caller(lock: object) -> Attempt | None:
        """The latest attempt, if the function that has called the caller made it, and it failed."""
        latest = _latest.get()
        if latest is None or not latest.has_failed:
            return None
        function, instruction = _origin(lock, sys._getframe(1).f_back)
        is_same = function == latest._function and instruction != latest._instruction
        return latest if is_same else None


_latest: ContextVar[Attempt | None] = ContextVar("lockservice.attempt", default=None)


def _origin(lock: object, frame: FrameType | None) -> tuple[object, int]:
    """Unlike a `Site`, it does not keep the variables of the frame alive."""
    return (id(lock), id(frame), frame and frame.f_code), frame.f_lasti if frame else -1
