"""Tells which asyncio tasks may enter a reentrant lock that their thread holds."""

from __future__ import annotations

import sys
import weakref
from contextvars import ContextVar

from ._held import BaseHeld

# The grants that the current task has acquired, or was created inside: a task copies the context
# of its creator.
_grants: ContextVar[tuple[weakref.ref[BaseHeld], ...]] = ContextVar("grants", default=())


def is_in_task() -> bool:
    """Whether an asyncio task runs the caller. Does not import asyncio."""
    try:
        return sys.modules["asyncio"].current_task() is not None
    except (KeyError, AttributeError, RuntimeError):
        return False


def give_to_task(held: BaseHeld) -> None:
    """Notes that the current task has acquired `held`."""
    held._is_of_task = True
    unreleased = (it for it in _grants.get() if (old := it()) and old._was_lost is None)
    _grants.set((*unreleased, weakref.ref(held)))


def is_of_another_task(held: BaseHeld) -> bool:
    """Whether a task has acquired `held`, and the current one is not inside that hold."""
    return held._is_of_task and all(it() is not held for it in _grants.get())
