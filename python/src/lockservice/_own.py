"""Warns a thread or task that waits for a lock which it holds.

That is no error, as another one may release the lock. But nearly always it waits for ever. The Rust
client has the same warning, but cannot tell the threads and tasks of Python apart.

A shared request under a shared grant waits only if a writer has queued between them, so that
warning comes after a delay.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from weakref import WeakValueDictionary

from . import _native
from ._held import BaseHeld
from ._process import logger
from ._settings import Mode

Quantifier = Callable[[Iterable[object]], bool]
"""`any` or `all`: how many of its locks must be held by others to make a request wait."""

# As in the Rust and Node clients: longer than most holds, and than a failover.
_NESTED_READER_SECONDS = 5.0

_Key = tuple[object, str]


class OwnLocks:
    """The grants of a client, by holder and name."""

    def __init__(self) -> None:
        self._grants: WeakValueDictionary[_Key, BaseHeld] = WeakValueDictionary()
        # Shared grants nest, and the outermost one outlasts the latest.
        self._outermost_shared: WeakValueDictionary[_Key, BaseHeld] = WeakValueDictionary()

    def note(self, owner: object, held: BaseHeld, mode: Mode | None) -> None:
        """`mode` is None for a ticket, which does not reveal it."""
        held._mode = mode
        for name, _ in held._guard.tokens:
            key = owner, name
            self._grants[key] = held
            if mode == "shared" and not _live(self._outermost_shared.get(key)):
                self._outermost_shared[key] = held

    def _grant(self, key: _Key) -> BaseHeld | None:
        return _live(self._outermost_shared.get(key)) or _live(self._grants.get(key))

    def warn(
        self, owner: object, names: list[str], mode: Mode, quantifier: Quantifier = any
    ) -> None:
        """Logs a warning, once for each grant, if `owner` keeps itself from acquiring `names`."""
        keys = [(owner, name) for name in names]
        grants = map(self._grant, keys)
        if keys and quantifier(it and "exclusive" in (mode, it._mode) for it in grants):
            for key in keys:
                self._grants.pop(key, None)
                self._outermost_shared.pop(key, None)
            logger.warning(
                "acquiring %r waits for its own thread or task, which holds it: until another one"
                " releases it",
                ", ".join(names),
            )

    def watch_reader(self, owner: object, names: list[str], request: _native.Call[object]) -> None:
        """Makes a shared `request` log a warning if it keeps waiting under a shared grant."""
        warning = (
            "acquiring {!r} waits for its own thread or task, which holds it shared while a writer"
            " is queued: until another one releases it, or the writer gives up"
        )
        watches = [
            held._guard.warn_if_contended(name, _NESTED_READER_SECONDS, warning.format(name))
            for name in names
            if (held := self._grant((owner, name))) and held._mode == "shared"
        ]
        if watches:
            request.attach(watches)


def _live(held: BaseHeld | None) -> BaseHeld | None:
    return held if held and not held._guard.is_over else None
