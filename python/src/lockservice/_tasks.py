"""Tells which asyncio tasks may enter a reentrant lock that their thread holds.

A task that enters begins a *visit*, and the tasks that it creates meanwhile belong to that visit.
While a live task is inside, only the tasks of its visit may enter. A lock that its thread has
acquired outside any task is open to all, as they were all created inside that hold.
"""

from __future__ import annotations

import sys
import weakref
from contextvars import ContextVar
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from asyncio import Task


class _Visit:
    """Only holds keep it alive, so it ends with the last of them."""


class Visitor(NamedTuple):
    """The task of a hold."""

    task: weakref.ref[Task[object]]
    visit: _Visit


# The visits that the current task belongs to: a task copies the context of its creator.
_visits: ContextVar[tuple[weakref.ref[_Visit], ...]] = ContextVar("visits", default=())


def current_task() -> Task[object] | None:
    """The asyncio task that runs the caller, if any. Does not import asyncio."""
    try:
        task: Task[object] | None = sys.modules["asyncio"].current_task()
    except (KeyError, AttributeError, RuntimeError):
        return None
    return task


def is_shut_out(task: Task[object], visitors: list[Visitor | None]) -> bool:
    """Whether the current `task` may not join a grant whose holds have these `visitors`."""
    inside = [it for it in visitors if it and (other := it.task()) and not other.done()]
    if any(it.task() is task for it in inside):
        return False
    own = [it() for it in _visits.get()]
    return any(it.visit not in own for it in inside)


def enter(task: Task[object], visitors: list[Visitor | None]) -> Visitor | None:
    """Returns the visitor of the current `task`'s new hold, beside the holds with `visitors`."""
    if visitors and not any(visitors):
        return None
    own = [visit for it in _visits.get() if (visit := it())]
    visit = next((it.visit for it in reversed(visitors) if it and it.visit in own), None)
    if visit is None:
        visit = _Visit()
        _visits.set(tuple(map(weakref.ref, [*own, visit])))
    return Visitor(weakref.ref(task), visit)
