"""Tells which `with` block calls a lock object that several blocks share.

Python passes nothing from `__enter__` to `__exit__`. The thread or task does not identify the
block, as generators and exit stacks overlap in one thread and move between threads.
"""

from __future__ import annotations

import contextlib
import sys
from typing import NamedTuple


class Site(NamedTuple):
    """The origin of a call: a frame and its instruction, or an exit stack."""

    scope: object
    instruction: int | None = None

    def is_ended_by(self, end: Site) -> bool:
        if self.scope is None or self.scope is not end.scope:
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
