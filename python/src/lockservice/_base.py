"""What the blocking and the asyncio interface share: everything that does not wait."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from datetime import datetime, timedelta
from types import FunctionType
from typing import Any, Generic, TypeVar

from . import _native
from ._connection import Connection
from ._decorator import check_decorated, warn_once
from ._errors import InvalidArgument
from ._info import Entry, entries
from ._lock import BaseLock
from ._process import logger
from ._requests import AskAll, AskAny, AskOne, Occasion
from ._settings import (
    Duration,
    File,
    Remember,
    Terms,
    expect,
    hold_limit,
    lifetime,
    path,
    seconds,
    wait_limit,
)

L = TypeVar("L", bound="BaseLock[Any]")
R = TypeVar("R", bound="BaseLock[Any]")
J = TypeVar("J", bound="BaseOnce")


class BaseOnce:
    """A job that succeeds once for each key or period."""

    def __init__(
        self,
        connection: Connection,
        name: str,
        occasion: Callable[[], tuple[str | None, float]],
        at: datetime | timedelta | None,
        remember: Remember | None,
        timeout: Duration | None,
        at_most: Duration | None,
    ) -> None:
        expect("name", name, str, "a string")
        expect("at", at, (datetime, timedelta, type(None)), "a datetime or a timedelta")
        self._connection = connection
        self._name = name
        self._occasion = occasion
        fixed = seconds("at", at.timestamp()) if isinstance(at, datetime) else None
        self._schedule = fixed, lifetime(remember)
        self._offset = at.total_seconds() if isinstance(at, timedelta) else None
        self._timeout = wait_limit(timeout)
        self._at_most = hold_limit(at_most)
        self._unused = [True]

    def _begin(self, owner: object) -> _native.Call[_native.Guard | None]:
        if self._timeout != 0:
            self._connection.own.warn(owner, [self._name], "exclusive", self._timeout)
        clerk = self._connection.clerk()
        at, remember = self._schedule
        if self._offset is not None:
            at = seconds("at", time.time() + self._offset)
        return clerk.once(
            self._name, self._occasion(), (at, remember), self._timeout, self._at_most
        )

    def _use_as_decorator(self, job: object, *, is_async: bool) -> None:
        check_decorated(job, is_async=is_async)
        if self._at_most is not None and not is_async:
            raise InvalidArgument(
                f"`at_most` cannot stop the decorated function {job!r}, so every replica would "
                "repeat a slow run: remove `at_most`, or write `with ... as due` inside the "
                "function, and call `due.check()` during the work"
            )
        at, _ = self._schedule
        if at is not None:
            warn_once(
                job,
                "has a fixed `at`, so all its calls count for one period: "
                "pass a timedelta, or use `with` inside the function",
            )

    @contextlib.contextmanager
    def _explaining_exit(self) -> Iterator[None]:
        """Logs an exit with status 0, which would otherwise hide that the job has failed.

        It cannot count as a success, because a handler of SIGTERM exits in the same way.
        """
        try:
            yield
        except SystemExit as error:
            if error.code in (0, None):
                logger.warning(
                    "the job %r ended by `sys.exit`, which is a failure even with status 0, so it "
                    "will run again: to record a success, return from the job or let its `with` "
                    "block end, and exit after that",
                    self._name,
                )
            raise

    def _use_as_block(self) -> None:
        try:
            self._unused.pop()
        except IndexError:
            raise RuntimeError("each `with` must call `once` or `once_per` anew") from None


class BaseObserver:
    """Follows the holders of a lock. After an exception it begins anew, with the current ones."""

    def __init__(self, connection: Connection, name: str) -> None:
        self._connection = connection
        self._name = name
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

    _blocks = False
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

        A `timeout` or `LOCK_TIMEOUT` that is set, even to the default of 10 s, also ends a job's
        wait to record its success in an outage. The job may then run again.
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
        self._connection = Connection(arguments, seconds("lease", lease), is_blocking=self._blocks)

    def lock(
        self,
        name: str,
        *,
        timeout: Duration | None = None,
        shared: bool = False,
        permits: int | None = None,
        weight: int = 1,
        value: str | None = None,
        at_most: Duration | None = None,
    ) -> L:
        """Returns the lock `name`, not yet acquired.

        `timeout` limits the wait of `with`, and of an `acquire` that sets none. The lock has one
        holder, any number if it is `shared`, or as many as `permits`, of which this one takes
        `weight`. Others see `value` in `show` and `observe`.

        `at_most` after its grant, the lock is lost. It is freed a second later, even if the program
        hangs. If the process dies, the lock stays held until its lease ends. The other locks and
        the jobs take this limit too.
        """
        terms = Terms(name, value, shared, permits, weight).checked()
        return self._lock_type(self, [name], AskOne(terms, at_most=hold_limit(at_most)), timeout)

    def rlock(
        self,
        name: str,
        *,
        timeout: Duration | None = None,
        value: str | None = None,
        at_most: Duration | None = None,
    ) -> R:
        """Returns an exclusive lock that its thread or task can acquire again.

        All reentrant locks of this client with that name count as one. Only the `at_most` of the
        outermost acquisition applies.
        """
        ask = AskOne(Terms(name, value).checked(), at_most=hold_limit(at_most))
        return self._rlock_type(self, [name], ask, timeout)

    def campaign(
        self,
        name: str,
        *,
        timeout: Duration | None = None,
        value: str | None = None,
        at_most: Duration | None = None,
    ) -> L:
        """Returns a lock whose holder is the leader. It waits through outages of any length."""
        terms = Terms(name, value).checked()
        ask = AskOne(terms, campaigns=True, at_most=hold_limit(at_most))
        return self._lock_type(self, [name], ask, timeout)

    def lock_any(
        self,
        names: Iterable[str],
        *,
        timeout: Duration | None = None,
        at_most: Duration | None = None,
    ) -> L:
        """Returns a lock that acquires exactly one of `names`. `Held.name` says which."""
        each = _strings("names", names)
        return self._lock_type(self, each, AskAny(each, hold_limit(at_most)), timeout)

    def lock_all(
        self,
        names: Iterable[str],
        *,
        timeout: Duration | None = None,
        shared: bool = False,
        permits: int | None = None,
        at_most: Duration | None = None,
    ) -> L:
        """Returns a lock that acquires all of `names`, or none. `Held.tokens` has their tokens.

        It takes them in the order of their names, so two such locks never deadlock.
        """
        if not (each := sorted(set(_strings("names", names)))):
            raise InvalidArgument("`names` must not be empty")
        terms = Terms(each[0], None, shared, permits).checked()
        return self._lock_type(self, each, AskAll(each, terms, hold_limit(at_most)), timeout)

    def once(
        self,
        name: str,
        key: str | Callable[[], str],
        *,
        timeout: Duration | None = None,
        remember: Remember | None = None,
        at_most: Duration | None = None,
    ) -> J:
        """Returns a job that runs under the lock `name` until it has succeeded once for `key`.

        If `key` is a function, it is called for each run. Use that with a decorator.

        `remember` is required. It says how long a success is remembered, after which the job runs
        again for the same key: whole seconds up to 3,660 days, or "forever".

        `timeout` limits the wait for the lock. From 2 s on, it also covers outages, each for at
        most half as long as a success is remembered.
        """
        if remember is None:
            raise InvalidArgument(
                "a job with a key must say how long its success is remembered: add "
                '`remember="forever"` to never run it again for this key, or a time such as '
                "`remember=timedelta(days=1)`"
            )
        return self._once_type(
            self._connection, name, Occasion(key), None, remember, timeout, at_most
        )

    def once_per(
        self,
        name: str,
        period: Duration,
        *,
        at: datetime | timedelta | None = None,
        timeout: Duration | None = None,
        remember: Remember | None = None,
        at_most: Duration | None = None,
    ) -> J:
        """Like `once`, for the period that contains `at`, or the start of the run.

        A timedelta as `at` is added to the start of each run. Use that with a decorator.

        Periods are whole seconds, and at most 366 days. They count from the Unix epoch, so a week
        begins on Thursday at 00:00 UTC. `remember` must be at least one period.
        """
        occasion = Occasion(period=seconds("period", period))
        return self._once_type(self._connection, name, occasion, at, remember, timeout, at_most)

    def stop_waiting(self) -> None:
        """Makes all present and later acquisitions, jobs and observers raise `WaitStopped`.

        Holders go on: they keep their locks, record their jobs and release. This returns at once,
        and is safe in a signal handler and in any thread. It cannot be undone.
        """
        self._connection.stop_waiting()

    @classmethod
    def _specialize(cls, lock: type[L], rlock: type[R], once: type[J]) -> None:
        """Sets the types that a subclass returns, also in the signatures that `help` shows."""
        cls._lock_type = lock
        cls._rlock_type = rlock
        cls._once_type = once
        types = {"L": lock, "R": rlock, "J": once}
        for name, method in vars(BaseClient).items():
            if isinstance(method, FunctionType) and method.__annotations__["return"] in types:
                setattr(cls, name, _returning(method, types[method.__annotations__["return"]]))

    def _ticket(
        self, terms: Terms, lease: Duration, timeout: Duration | None, owner: object
    ) -> _native.Call[tuple[str, int, str]]:
        clerk = self._connection.clerk()
        limit = wait_limit(timeout)
        request = clerk.acquire_ticket(terms.checked(), limit, seconds("lease", lease))
        if limit != 0:
            self._connection.own.warn(owner, [terms.name], terms.mode, limit)
            if terms.shared:
                self._connection.own.watch_reader(owner, [terms.name], limit, request)
        return request

    def _any_ticket(
        self,
        names: Iterable[str],
        value: str | None,
        lease: Duration,
        timeout: Duration | None,
        owner: object,
    ) -> _native.Call[tuple[str, int, str]]:
        expect("value", value, (str, type(None)), "a string")
        clerk = self._connection.clerk()
        limit = wait_limit(timeout)
        each = _strings("names", names)
        if limit != 0:
            self._connection.own.warn(owner, each, "exclusive", limit, all)
        return clerk.acquire_any_ticket(each, value, limit, seconds("lease", lease))


def _returning(method: FunctionType, result: type) -> FunctionType:
    """Returns a copy of `method` with another annotation of its result."""
    copy = FunctionType(method.__code__, method.__globals__, None, method.__defaults__)
    copy.__kwdefaults__ = method.__kwdefaults__
    copy.__annotations__ = {**method.__annotations__, "return": result}
    return copy


def _strings(argument: str, items: Iterable[str]) -> list[str]:
    if isinstance(items, str):
        raise TypeError(f"`{argument}` must be several names, not a string")
    expect(argument, items, Iterable, "several strings")
    each = list(items)
    for item in each:
        expect(argument, item, str, "strings")
    return each
