"""Warns a thread or task that waits for a lock which it holds.

That is no error, as another one may release the lock. But nearly always it waits for ever. The Rust
client has the same warning, but cannot tell the threads and tasks of Python apart.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from weakref import WeakValueDictionary

from ._held import BaseHeld
from ._process import logger

Quantifier = Callable[[Iterable[object]], bool]
"""`any` or `all`: how many of its locks must be held by others to make a request wait."""


class OwnLocks:
    """The grants of a client, by holder and name."""

    def __init__(self) -> None:
        self._grants: WeakValueDictionary[tuple[object, str], BaseHeld] = WeakValueDictionary()

    def note(self, owner: object, held: BaseHeld) -> None:
        for name, _ in held._guard.tokens:
            self._grants[owner, name] = held

    def warn(self, owner: object, names: list[str], quantifier: Quantifier = any) -> None:
        """Logs a warning, once for each grant, if `owner` keeps itself from acquiring `names`."""
        keys = [(owner, name) for name in names]
        grants = map(self._grants.get, keys)
        if keys and quantifier(it and not it._guard.is_over for it in grants):
            for key in keys:
                self._grants.pop(key, None)
            logger.warning(
                "acquiring %r waits for its own thread or task, which holds it: until another one"
                " releases it",
                ", ".join(names),
            )
