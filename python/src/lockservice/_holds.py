"""The acquisitions of a lock object."""

from __future__ import annotations

import itertools
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Generic, Optional, TypeVar

from ._held import BaseHeld
from ._interpreter import Site
from ._tasks import Visitor

H = TypeVar("H", bound=BaseHeld)

Unwatch = Callable[[Optional[BaseException]], Optional[BaseException]]
"""Stops watching the task of a hold. Takes and returns the error of its `async with` block."""


@dataclass(eq=False)
class Hold(Generic[H]):
    """An acquisition by a thread or task. Those of a reentrant lock share their grant."""

    name: str
    owner: object
    held: H
    entry: Site | None  # None outside a block
    unwatch: Unwatch | None = None
    visitor: Visitor | None = None  # of a blocking `rlock` in an asyncio task
    serial: int = field(default_factory=itertools.count().__next__)


class Holds(Generic[H]):
    """Holds in the order of their grants.

    Thousands of tasks can share a lock object, so two caches spare most releases a search. Each
    step is a single operation on a dictionary, and a race can only cost an entry of a cache.
    """

    def __init__(self) -> None:
        self._all: dict[Hold[H], bool] = {}
        self._by_owner: dict[object, Hold[H]] = {}
        self._by_scope: dict[int, Hold[H]] = {}

    def add(self, hold: Hold[H]) -> None:
        self._by_owner[hold.owner] = hold
        if hold.entry:
            self._by_scope[id(hold.entry.scope)] = hold
        self._all[hold] = True

    def remove(self, hold: Hold[H]) -> bool:
        """Returns False if the hold was removed before."""
        self._by_owner.pop(hold.owner, None)
        if hold.entry:
            self._by_scope.pop(id(hold.entry.scope), None)
        return self._all.pop(hold, False)

    def blocks(self) -> list[Hold[H]]:
        return [it for it in self._all.copy() if it.entry]

    def named(self, name: str) -> list[Hold[H]]:
        return [it for it in self._all.copy() if it.name == name]

    def cached_for_owner(self, name: str, owner: object) -> Hold[H] | None:
        """The owner's latest hold; none if that takes a search."""
        return self._current(name, self._by_owner.get(owner))

    def cached_for_block(self, name: str, end: Site) -> Hold[H] | None:
        """The latest hold whose block ends at `end`; none if that takes a search."""
        hold = self._current(name, self._by_scope.get(id(end.scope)))
        return hold if hold and hold.entry and hold.entry.is_ended_by(end) else None

    def _current(self, name: str, hold: Hold[H] | None) -> Hold[H] | None:
        return hold if hold and hold in self._all and hold.name == name else None
