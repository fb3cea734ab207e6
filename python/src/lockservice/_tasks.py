"""Tells which asyncio tasks may enter a reentrant lock that their thread holds."""

from __future__ import annotations

import sys
import weakref
from contextvars import ContextVar
from typing import TYPE_CHECKING

from ._held import BaseHeld

if TYPE_CHECKING:
    from asyncio import Task

# The grants that the current task has acquired, or was created inside: a task copies the context
# of its creator.
_grants: ContextVar[tuple[weakref.ref[BaseHeld], ...]] = ContextVar("grants", default=())


def current_task() -> Task[object] | None:
    """The asyncio task that runs the caller, if any. Does not import asyncio."""
    try:
        task: Task[object] | None = sys.modules["asyncio"].current_task()
    except (KeyError, AttributeError, RuntimeError):
        return None
    return task


def give_to_task(held: BaseHeld, task: Task[object]) -> None:
    """Notes that `task`, the current one, has acquired `held`."""
    held._task = weakref.ref(task)
    unreleased = (it for it in _grants.get() if (old := it()) and old._was_lost is None)
    _grants.set((*unreleased, weakref.ref(held)))


def is_of_another_task(held: BaseHeld, task: Task[object]) -> bool:
    """Whether a task that still runs has acquired `held`, and `task` is not inside that hold."""
    holder = held._task() if held._task else None
    if holder is None or holder is task or holder.done():
        return False
    return all(it() is not held for it in _grants.get())
