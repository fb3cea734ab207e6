"""Warns a thread or task that waits for a lock which it holds.

That is no error, as another one may release the lock. But nearly always it waits for ever. The Rust
client has the same warning, but cannot tell the threads and tasks of Python apart.

A shared request under a shared grant waits only if a writer has queued between them, so that
warning comes after a delay.

A blocking request without a time limit also knows its thread's grants from other clients of the
same servers, as when a notebook cell runs again. One with a limit does not: that is how tests make
two clients contend. Nor does a task, as `asyncio.wait_for` sets a limit that no request can see.
"""

from __future__ import annotations

import threading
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

# Each thread's `_Grants` from blocking clients, by their servers. They end with the thread, whose
# id a later one may get.
_of_thread = threading.local()


class _Grants:
    """Grants by holder and name."""

    def __init__(self) -> None:
        self._latest: WeakValueDictionary[_Key, BaseHeld] = WeakValueDictionary()
        # Shared grants nest, and the outermost one outlasts the latest.
        self._outermost_shared: WeakValueDictionary[_Key, BaseHeld] = WeakValueDictionary()

    def add(self, key: _Key, held: BaseHeld) -> None:
        self._latest[key] = held
        if held._mode == "shared" and not _live(self._outermost_shared.get(key)):
            self._outermost_shared[key] = held

    def get(self, key: _Key) -> BaseHeld | None:
        return _live(self._outermost_shared.get(key)) or _live(self._latest.get(key))

    def forget(self, key: _Key) -> None:
        self._latest.pop(key, None)
        self._outermost_shared.pop(key, None)


class OwnLocks:
    """The grants that a request of one client may wait for."""

    def __init__(self, servers: frozenset[str] | None) -> None:
        """`servers` are those of a blocking client, and None for an asyncio client."""
        self._grants = _Grants()
        self._servers = servers

    def _known(self, limit: float | None) -> list[_Grants]:
        if self._servers is None or limit is not None:
            return [self._grants]
        by_servers: dict[frozenset[str], _Grants] = vars(_of_thread).setdefault("grants", {})
        if self._servers not in by_servers:
            by_servers[self._servers] = _Grants()
        return [self._grants, by_servers[self._servers]]

    def note(self, owner: object, held: BaseHeld, mode: Mode | None) -> None:
        """`mode` is None for a ticket, which does not reveal it."""
        held._mode = mode
        known = self._known(None)
        for name, _ in held._guard.tokens:
            for grants in known:
                grants.add((owner, name), held)

    def _grant(self, key: _Key, limit: float | None) -> BaseHeld | None:
        for grants in self._known(limit):
            if held := grants.get(key):
                return held
        return None

    def warn(
        self,
        owner: object,
        names: list[str],
        mode: Mode,
        limit: float | None,
        quantifier: Quantifier = any,
    ) -> None:
        """Logs a warning, once for each grant, if `owner` keeps itself from acquiring `names`."""
        keys = [(owner, name) for name in names]
        found = (self._grant(key, limit) for key in keys)
        if keys and quantifier(it and "exclusive" in (mode, it._mode) for it in found):
            for grants in self._known(None):
                for key in keys:
                    grants.forget(key)
            logger.warning(
                "acquiring %r waits for its own thread or task, which holds it: until another one"
                " releases it",
                ", ".join(names),
            )

    def watch_reader(
        self, owner: object, names: list[str], limit: float | None, request: _native.Call[object]
    ) -> None:
        """Makes a shared `request` log a warning if it keeps waiting under a shared grant."""
        warning = (
            "acquiring {!r} waits for its own thread or task, which holds it shared while a writer"
            " is queued: until another one releases it, or the writer gives up"
        )
        watches = [
            held._guard.warn_if_contended(name, _NESTED_READER_SECONDS, warning.format(name))
            for name in names
            if (held := self._grant((owner, name), limit)) and held._mode == "shared"
        ]
        if watches:
            request.attach(watches)


def _live(held: BaseHeld | None) -> BaseHeld | None:
    return held if held and not held._guard.is_over else None
