"""What the blocking and the asyncio interface share: everything that does not wait."""

from __future__ import annotations

import contextlib
import inspect
import os
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any, ClassVar, Generic, Optional, TypeVar

from . import _native
from ._errors import InvalidArgument, LockError, LockLost, NotHeld, Unavailable
from ._info import Entry, entries, utc
from ._process import logger
from ._settings import Connection, Duration, File, Terms, expect, path, seconds, wait_limit
from ._site import Site

Ask = Callable[[_native.Clerk, Optional[float]], "_native.Call[_native.Guard]"]
"""Returns the call that acquires a lock within a time limit."""

Unwatch = Callable[[Optional[BaseException]], Optional[BaseException]]
"""Stops the cancellation of an `async with` block. Takes and returns the block's error."""


class BaseHeld:
    """One grant of a lock."""

    def __init__(self, guard: _native.Guard) -> None:
        self._guard = guard
        self._was_lost: bool | None = None  # known at the release

    @property
    def name(self) -> str:
        """The name of the lock; empty for a ticket, which does not have it."""
        return self._guard.name

    @property
    def token(self) -> int:
        """The fencing token. Later grants of this lock have higher ones."""
        return self._guard.token

    @property
    def period(self) -> datetime | None:
        """For `once_per`, the start of the period, in UTC."""
        return utc(self._guard.period)

    @property
    def lost(self) -> bool:
        """Whether the lock was lost before its release. Does not ask the servers."""
        return self._guard.is_over if self._was_lost is None else self._was_lost

    @property
    def safe_for(self) -> float:
        """For how many seconds the lease lasts without another renewal; 0 if it is over."""
        return self._guard.safe_for

    def check(self) -> None:
        """Raises `LockLost` if the lock is lost, and `NotHeld` after its release."""
        self._guard.check()

    def __repr__(self) -> str:
        return f"<Held {self.name!r} token={self.token} lost={self.lost}>"

    @contextlib.contextmanager
    def _releasing(self) -> Iterator[_native.Guard]:
        self._was_lost = self.lost
        try:
            yield self._guard
        except LockLost:
            self._was_lost = True
            raise

    def _release_in_background(self) -> None:
        """Does nothing if the release has begun."""
        if self._was_lost is None:
            self._was_lost = self.lost
        with contextlib.suppress(LockError):
            self._guard.release(False)  # a call that is dropped still releases


T = TypeVar("T")
H = TypeVar("H", bound=BaseHeld)
L = TypeVar("L", bound="BaseLock[Any]")
R = TypeVar("R", bound="BaseLock[Any]")
J = TypeVar("J", bound="BaseOnce")


@dataclass(eq=False)
class Hold(Generic[H]):
    """An acquisition by a thread or task. Those of a reentrant lock share their grant."""

    name: str
    owner: object
    held: H
    entry: Site | None  # None after `acquire`
    unwatch: Unwatch | None


# What `acquire` has acquired. Otherwise the collector would release a lock whose object is gone,
# while the work under it goes on. A `with` statement keeps its own.
_pinned: set[Hold[Any]] = set()


class BaseLock(Generic[H]):
    """Keeps track of who has acquired through a lock object. The servers do all the excluding.

    It changes its lists only by single operations, which need no mutex that a fork or a signal
    handler could find locked.
    """

    _is_reentrant: ClassVar[bool] = False

    def __init__(
        self,
        client: BaseClient[Any, Any, Any],
        names: list[str],
        ask: Ask,
        timeout: Duration | None,
    ) -> None:
        self._connection, self._ask, self._timeout = client._connection, ask, wait_limit(timeout)
        self._names, self._name = names, ", ".join(names)
        self._holds: list[Hold[H]] = client._reentrant_holds if self._is_reentrant else []
        # An item for each block that has ended while its hold is unknown, by process id.
        self._unmatched: dict[int, list[object]] = {}

    def _owner(self) -> object:
        raise NotImplementedError

    @property
    def held(self) -> H | None:
        """The grant that `release` would release, if there is one."""
        hold = self._find(self._owner())
        return hold.held if hold else None

    def __repr__(self) -> str:
        state = "locked" if any(it.name == self._name for it in self._holds[:]) else "unlocked"
        kind = f"{type(self).__module__}.{type(self).__name__}"
        return f"<{state} {kind} object {self._name!r} at {id(self):#x}>"

    def _all(self) -> list[Hold[H]]:
        return [it for it in self._holds[:] if it.name == self._name]

    def _of_this_process(self) -> list[Hold[H]]:
        return [it for it in self._all() if not it.held._guard.is_inherited]

    def _find(self, owner: object) -> Hold[H] | None:
        """The owner's latest hold. Anybody may release a plain lock, so otherwise the oldest."""
        holds = self._all()
        for hold in reversed(holds):
            if hold.owner == owner:
                return hold
        if self._is_reentrant:
            return None
        return min(holds, key=lambda it: it.held._guard.is_inherited, default=None)

    def _limit(self, blocking: bool, timeout: Duration | None) -> float | None:
        limit = wait_limit(timeout)
        if blocking:
            return self._timeout if limit is None else limit
        if limit is not None:
            raise InvalidArgument("`timeout` conflicts with `blocking=False`")
        return 0

    def _reenter(self, owner: object) -> H | None:
        """Returns the grant that the caller has, if it may use that again."""
        hold = self._find(owner) if self._is_reentrant else None
        if hold is None or hold.held._guard.is_inherited:
            return None
        hold.held.check()
        return hold.held

    def _request(self, limit: float | None) -> _native.Call[_native.Guard]:
        return self._ask(self._connection.clerk(), limit)

    def _add(
        self, held: H, owner: object, entry: Site | None = None, unwatch: Unwatch | None = None
    ) -> H:
        hold = Hold(self._name, owner, held, entry, unwatch)
        if entry is None:
            _pinned.add(hold)
        self._holds.append(hold)
        return held

    def _require(self, owner: object) -> Hold[H]:
        if hold := self._find(owner):
            return hold
        by = " by this thread or task" if self._is_reentrant else ""
        raise NotHeld(f"cannot release {self._name!r}: it was not acquired{by}")

    def _of_block(self, end: Site) -> Hold[H] | None:
        """The hold of the block that ends at `end`, or None if it may be any of several."""
        for hold in reversed(self._all()):
            if hold.entry and hold.entry.is_ended_by(end):
                return hold
        hold = self._require(self._owner())
        # These two guesses cannot free the grant of another block.
        if self._is_reentrant or hold.held._guard.is_inherited:
            return hold
        return hold if self._of_this_process() == [hold] else None

    def _discard(self, hold: Hold[H]) -> bool:
        """Returns False if the hold has ended before."""
        _pinned.discard(hold)
        try:
            self._holds.remove(hold)
        except ValueError:
            return False
        return True

    def _is_needed(self, held: H) -> bool:
        return any(it.held is held for it in self._holds[:])

    def _take(self, owner: object) -> Hold[H]:
        """Ends the hold that `release` releases."""
        while not self._discard(hold := self._require(owner)):
            pass  # another thread has released it
        return hold

    def _to_release(self, hold: Hold[H]) -> H | None:
        """Ends a hold. Returns its grant, unless an outer hold still needs that."""
        self._discard(hold)
        self._release_unmatched()
        if self._is_needed(hold.held):
            hold.held.check()
            return None
        return hold.held

    def _abandon(self, hold: Hold[H]) -> None:
        """Ends a hold without waiting, or completes an end that was interrupted."""
        self._discard(hold)
        if not self._is_needed(hold.held):
            hold.held._release_in_background()

    def _end_unmatched(self) -> None:
        """Ends a block whose hold is unknown. A loss of any hold may be its own."""
        try:
            for hold in self._of_this_process():
                with contextlib.suppress(NotHeld):
                    hold.held.check()
        finally:
            self._unmatched.setdefault(os.getpid(), []).append(object())
            self._release_unmatched()

    def _release_unmatched(self) -> None:
        """Releases all holds once as many blocks have ended, so that none can be in use."""
        unmatched = self._unmatched.get(os.getpid(), [])
        while (ends := unmatched[:]) and len(ends) >= len(holds := self._of_this_process()):
            try:
                for end in ends:
                    unmatched.remove(end)
            except ValueError:
                continue  # another thread releases them
            for hold in holds:
                self._abandon(hold)


@contextlib.contextmanager
def leaving_block(error: BaseException | None) -> Iterator[None]:
    """Decides which errors of the release at the end of a `with` block are raised."""
    try:
        yield
    except LockLost:
        # An exit, an interrupt and a cancellation must go on.
        if error is None or (isinstance(error, Exception) and not isinstance(error, LockLost)):
            raise
    except Unavailable as failure:
        # The work was done under the lock, and the clerk keeps trying.
        logger.warning("a release is not confirmed: %s", failure)


def is_collected_at_exit(error: BaseException | None) -> bool:
    """Whether a block ends only because the exit closes its generator. Its work may go on."""
    return isinstance(error, GeneratorExit) and sys.is_finalizing()


class BaseOnce:
    """A job that succeeds once for each key or period."""

    def __init__(
        self,
        connection: Connection,
        name: str,
        occasion: Callable[[], tuple[str | None, float]],
        at: datetime | None,
        timeout: Duration | None,
    ) -> None:
        expect("name", name, str, "a string")
        expect("at", at, (datetime, type(None)), "a datetime")
        self._connection, self._name, self._occasion = connection, name, occasion
        self._at = None if at is None else seconds("at", at.timestamp())
        self._timeout = wait_limit(timeout)
        self._unused = [True]

    def _begin(self) -> _native.Call[_native.Guard | None]:
        return self._connection.clerk().once(self._name, self._occasion(), self._at, self._timeout)

    def _use_as_block(self) -> None:
        try:
            self._unused.pop()
        except IndexError:
            raise RuntimeError("each `with` must call `once` or `once_per` anew") from None

    def _check_decorated(self, job: object, *, is_async: bool) -> None:
        """A function that returns before its work has run would be recorded as a success."""
        if inspect.isgeneratorfunction(job) or inspect.isasyncgenfunction(job):
            raise TypeError("a job must not be a generator")
        if inspect.iscoroutinefunction(job) != is_async:
            needed = "lockservice.Client" if is_async else "lockservice.asyncio.Client"
            raise TypeError(f"{job!r} must be decorated by a `{needed}`")

    def _check_result(self, result: T) -> T:
        """The same for a wrapper of such a function, which shows only in its result."""
        if inspect.isawaitable(result) or inspect.isgenerator(result) or inspect.isasyncgen(result):
            if inspect.iscoroutine(result):
                result.close()
            raise TypeError(f"a job must finish its work before it returns, but gave {result!r}")
        return result


class BaseObserver:
    """Follows the holders of a lock. After an exception it begins anew, with the current ones."""

    def __init__(self, connection: Connection, name: str) -> None:
        self._connection, self._name = connection, name
        self._rest: _native.Observation | None = None

    def _next(self) -> _native.Call[tuple[list[tuple[Any, ...]], _native.Observation]]:
        call = self._rest.next() if self._rest else None
        call = call or self._connection.clerk().observe(self._name).next()
        assert call is not None
        return call

    def _received(self, holders: list[tuple[Any, ...]], rest: _native.Observation) -> list[Entry]:
        self._rest = rest
        return entries(holders)


class BaseClient(Generic[L, R, J]):
    """The settings of a client, and the methods that create locks."""

    _lock_type: type[L]
    _rlock_type: type[R]
    _once_type: type[J]

    def __init__(
        self,
        servers: str | Sequence[str] | None = None,
        *,
        lease: Duration = 10,
        timeout: Duration | None = None,
        name: str | None = None,
        discovery: bool | None = None,
        tls_cert: File | None = None,
        tls_key: File | None = None,
        tls_ca: File | None = None,
        access_token_file: File | None = None,
    ) -> None:
        """Checks the settings. The first call connects.

        Each argument but `lease` overrides a `LOCK_*` variable. `lease` is how long locks stay held
        when the servers hear nothing of this process, and `timeout` how long a call waits for the
        servers. Others see `name` in `show`.
        """
        expect("name", name, (str, type(None)), "a string")
        if servers is not None and not isinstance(servers, str):
            servers = ",".join(_strings("servers", servers))
        files = {
            "tls_cert": tls_cert,
            "tls_key": tls_key,
            "tls_ca": tls_ca,
            "access_token_file": access_token_file,
        }
        arguments = {
            "servers": servers,
            "timeout": None if timeout is None else f"{seconds('timeout', timeout):f}",
            "name": name,
            "discovery": None if discovery is None else str(not discovery),
            **{key: None if file is None else path(key, file) for key, file in files.items()},
        }
        self._connection = Connection(arguments, seconds("lease", lease))
        self._reentrant_holds: list[Hold[Any]] = []

    def __getstate__(self) -> dict[str, object]:
        """A copy in another process is a new client with the same settings."""
        return {**vars(self), "_reentrant_holds": []}

    def lock(
        self,
        name: str,
        *,
        timeout: Duration | None = None,
        shared: bool = False,
        permits: int | None = None,
        weight: int = 1,
        value: str | None = None,
    ) -> L:
        """Returns the lock `name`, not yet acquired.

        `timeout` limits the wait of `with`, and of an `acquire` that sets none. The lock has one
        holder, any number if it is `shared`, or as many as `permits`, of which this one takes
        `weight`. Others see `value` in `show` and `observe`.
        """
        terms = Terms(name, value, shared, permits, weight).checked()
        return self._lock_type(self, [name], _ask(terms), timeout)

    def rlock(self, name: str, *, timeout: Duration | None = None, value: str | None = None) -> R:
        """Returns an exclusive lock that its thread or task can acquire again.

        All reentrant locks of this client with that name count as one.
        """
        return self._rlock_type(self, [name], _ask(Terms(name, value).checked()), timeout)

    def campaign(
        self, name: str, *, timeout: Duration | None = None, value: str | None = None
    ) -> L:
        """Returns a lock whose holder is the leader. It waits through outages of any length."""
        terms = Terms(name, value).checked()
        return self._lock_type(self, [name], _ask(terms, campaigns=True), timeout)

    def lock_any(self, names: Iterable[str], *, timeout: Duration | None = None) -> L:
        """Returns a lock that acquires exactly one of `names`. `Held.name` says which."""
        if isinstance(names, str):
            raise TypeError("`names` must be several names, not a string")
        each = _strings("names", names)
        return self._lock_type(self, each, lambda it, wait: it.acquire_any(each, wait), timeout)

    def once(
        self, name: str, key: str | Callable[[], str], *, timeout: Duration | None = None
    ) -> J:
        """Returns a job that runs under the lock `name` until it has succeeded once for `key`.

        If `key` is a function, it is called for each run. Use that with a decorator.
        """

        def occasion() -> tuple[str, float]:
            text = key() if callable(key) else key
            if not isinstance(text, str):
                raise TypeError(f"`key` must be a string, not {text!r}")
            return text, 0

        return self._once_type(self._connection, name, occasion, None, timeout)

    def once_per(
        self,
        name: str,
        period: Duration,
        *,
        at: datetime | None = None,
        timeout: Duration | None = None,
    ) -> J:
        """Like `once`, for the period that contains `at`, or the start of the run.

        Periods count from the Unix epoch. They are whole seconds, and at most a day.
        """
        length = seconds("period", period)
        return self._once_type(self._connection, name, lambda: (None, length), at, timeout)

    def _ticket(
        self, terms: Terms, lease: Duration, timeout: Duration | None
    ) -> _native.Call[tuple[str, int]]:
        clerk = self._connection.clerk()
        return clerk.acquire_ticket(terms.checked(), wait_limit(timeout), seconds("lease", lease))


def _strings(argument: str, items: Iterable[str]) -> list[str]:
    expect(argument, items, Iterable, "several strings")
    each = list(items)
    for item in each:
        expect(argument, item, str, "strings")
    return each


def _ask(terms: Terms, campaigns: bool = False) -> Ask:
    return lambda clerk, wait: clerk.acquire(terms, wait, campaigns)
