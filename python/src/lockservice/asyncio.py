"""The client for asyncio. It has the methods of `lockservice.Client`, and never blocks the loop.

Every method is cancel safe: a cancelled acquisition leaves nothing held or queued.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterable
from types import TracebackType
from typing import Any, TypeVar
from weakref import WeakKeyDictionary

from ._base import BaseClient, BaseObserver, BaseOnce
from ._cancel import CancelOnLoss
from ._decorator import P, check_decorated, check_result
from ._errors import LockLost, NotHeld
from ._held import BaseHeld
from ._holds import Hold
from ._info import Entry, History, LockInfo, Ticket, history_of, lock_info, secret_of
from ._interpreter import Attempt, calling_site, coroutine_function, is_being_closed
from ._lock import BaseLock, LeavingBlock, is_collected_at_exit
from ._settings import Duration, Terms, wait_limit
from ._wait import Dispatcher, TaskTie, complete

__all__ = ["Client", "Held", "Lock", "Observer", "Once", "RLock"]

T = TypeVar("T")
C = TypeVar("C", bound="Client")


class Held(BaseHeld):
    """One grant of a lock."""

    async def wait_lost(self, timeout: Duration | None = None) -> bool:
        """Waits until the lock is lost or released, or `timeout` passes. Returns `lost`."""
        with contextlib.suppress(LockLost, NotHeld):
            await complete(self._guard.watch(wait_limit(timeout)))
        return self.lost

    async def set_value(self, value: str) -> None:
        """Replaces the value that others see. The token stays."""
        await complete(self._guard.set_value(value))

    async def _release(self, has_succeeded: bool = False, shield_for: float = 0) -> None:
        try:
            await complete(self._begin_release(has_succeeded), shield_for=shield_for)
        except LockLost:
            self._was_lost = True
            raise

    def _abandon_with_loop(self) -> None:
        if self._was_lost is None:
            self._revoke("its event loop was closed")
        self._release_in_background()


# A task that has failed keeps its variables alive, so a hold must not refer to the task itself.
_owners: WeakKeyDictionary[asyncio.Task[Any], object] = WeakKeyDictionary()


def _owner_for(task: asyncio.Task[Any] | None) -> object:
    return task and _owners.setdefault(task, object())


def _current_task() -> asyncio.Task[Any] | None:
    with contextlib.suppress(RuntimeError):  # no loop runs
        return asyncio.current_task()
    return None


def _current_owner() -> object:
    return _owner_for(_current_task())


class Lock(BaseLock[Held]):
    """A distributed lock. Tasks may share it.

    If it is lost during `async with`, the block is cancelled and `LockLost` is raised. After
    `acquire`, nothing is cancelled: use `held.wait_lost()`. Before Python 3.11, a cancellation that
    coincides with a loss is raised as `LockLost`. On a shared object, `release()` follows the rules
    of `lockservice.Lock`.

    Closed loops
    ------------
    `loop.close()` frees the locks that its unfinished tasks hold or wait for, and logs each held
    lock as lost. A lock that a finished task has left held, as `asyncio.run(lock.acquire())` does,
    stays held.

    Async generators
    ----------------
    A generator that yields inside `async with lock` holds the lock until it ends or is closed.
    Python closes an abandoned generator when it collects it, which a reference cycle or a stored
    exception delays. To release the lock at a known point, consume the generator under
    `contextlib.aclosing`.

    If the lock is lost while the generator is suspended at a `yield`, its consumer gets `LockLost`
    at its current `await`, also in `wait_for` or at the end of a `TaskGroup`. In two cases the
    consumer ends with `CancelledError` instead, because nothing else can stop it:

    - The consumer awaits other code that handles `CancelledError`, such as a semaphore.
    - The consumer catches the `LockLost`, and goes on with a generator that never awaits.

    The consumer is the task in which the generator has entered the block. Python does not reveal
    which other task takes a generator over, so that task gets `LockLost` only at the end of the
    block. The same holds for a consumer that awaits nothing but `sleep(0)`. In both cases, have the
    generator call `held.check()` before each `yield`. Before Python 3.12,
    `wait_for(anext(rows), ...)` runs each step in another task.

    Two more things can keep an abandoned generator, and so its lock, alive:

    - If `acquire` waits and fails in a function that also calls `release`, the variables of that
      function and of its callers stay alive until the thread or task ends, or calls `acquire`
      again.
    - Before Python 3.11, a generator that its own variables refer to may never be collected.
    """

    _public_module = "lockservice.asyncio"
    _has_abandoned = False

    def _owner(self) -> object:
        return _current_owner()

    async def _grant(self, limit: float | None, owner: object, blocking: bool = True) -> Held:
        held = self._reenter(owner)
        requests = self._requests(limit, owner, blocking)
        while not held:
            held = self._accept(Held, await complete(next(requests)))
        return held

    # `acquire` and `release` note their caller at once, as `wait_for` may run them in another task.
    @coroutine_function
    def acquire(
        self, blocking: bool = True, timeout: Duration | None = -1
    ) -> Coroutine[Any, Any, bool]:
        """Waits for the lock, in order of arrival. Returns False if others still hold it."""
        return self._acquire(blocking, timeout, _current_task(), Attempt(self))

    async def _acquire(
        self,
        blocking: bool,
        timeout: Duration | None,
        caller: asyncio.Task[Any] | None,
        attempt: Attempt,
    ) -> bool:
        task = caller or _current_task()
        owner = _owner_for(task)
        with attempt:
            attempt.waits = (limit := self._limit(blocking, timeout)) != 0
            dispatcher = Dispatcher.of(asyncio.get_running_loop())
            key = dispatcher.on_close(None, self._note_abandonment)
            try:
                hold = self._add(await self._grant(limit, owner, bool(blocking)), owner)
            finally:
                dispatcher.forget(key)
            if task and not hold.unwatch:
                self._tie_to_loop(hold, task)
        return not attempt.has_failed

    def _tie_to_loop(self, hold: Hold[Held], task: asyncio.Task[Any]) -> None:
        """Releases the hold if the loop is closed before `task` has ended."""
        if task.get_loop() is not asyncio.get_running_loop():
            return  # `run_coroutine_threadsafe`: the task outlives this loop
        hold.unwatch = TaskTie(task, lambda: self._abandon_with_loop(hold)).stop

    def _note_abandonment(self) -> None:
        """From now on, the collector may run the `finally` of a holder or waiter in any task."""
        self._has_abandoned = True

    def _abandon_with_loop(self, hold: Hold[Held]) -> None:
        # The collector ends the block some day, in whichever thread or task it runs. So the hold
        # stays as an empty block, which must not keep its task, and so the loop, alive.
        self._note_abandonment()
        was_held = self._empty(hold) if hold.entry else self._discard(hold)
        _unwatch(hold, None)
        hold.owner = object()
        hold.entry = hold.entry and hold.entry.weakened()
        if was_held:
            hold.held._abandon_with_loop()

    @coroutine_function
    def release(self) -> Coroutine[Any, Any, None]:
        """Releases the lock. Raises `LockLost` if it was not held until now."""
        return self._release(self._owner(), Attempt.failed_in_caller(self))

    async def _release(self, caller: object, failed: Attempt | None) -> None:
        is_closing = is_being_closed(sys.exc_info()[1])
        if is_closing and self._has_abandoned:
            return  # the grant was released with its loop, and any other is not the caller's
        hold = self._take(caller or self._owner(), failed)
        if not hold.held._revocation:
            _unwatch(hold, None)
        if is_closing:
            if not self._is_needed(hold.held):
                hold.held._release_in_background()
        elif held := self._to_release(hold):
            await held._release()

    async def locked(self) -> bool:
        """Asks the servers whether any client holds the lock.

        For `lock_any`, each of its locks must be held, and for `lock_all` one.
        """
        clerk = self._connection.clerk()
        each = [lock_info(it, *await complete(clerk.show(it))).locked for it in self._names]
        return type(self._ask).waits_if(each)

    def __call__(self, function: Callable[P, Awaitable[T]]) -> Callable[P, Coroutine[Any, Any, T]]:
        """Returns a function that awaits `function` in an `async with` block of this lock."""
        check_decorated(function, is_async=True)

        @functools.wraps(function)
        async def run(*args: P.args, **kwargs: P.kwargs) -> T:
            async with self:
                return check_result(function, await function(*args, **kwargs))

        return run

    async def __aenter__(self) -> Held:
        entry = calling_site()
        owner = self._owner()
        held = await self._grant(self._timeout, owner)
        watch = CancelOnLoss(held, lambda: self._abandon_with_loop(hold))
        try:
            hold = self._add(held, owner, entry)
        except LockLost:
            watch.stop(None)
            raise
        hold.unwatch = watch.stop
        return held

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        if is_collected_at_exit(error):
            return
        hold = self._of_block(calling_site())
        with LeavingBlock(_unwatch(hold or self._last_watched(), error)):
            if not hold:
                self._end_unmatched()
            elif is_being_closed(error):
                self._abandon(hold)
            elif held := self._end_block(hold):
                await held._release()

    def _last_watched(self) -> Hold[Held] | None:
        """A hold that is kept after its block must not cancel the task that has left it."""
        owner = self._owner()
        watched = (it for it in self._all()[::-1] if it.entry and it.unwatch)
        return next((it for it in watched if it.owner is owner), None)


def _unwatch(hold: Hold[Held] | None, error: BaseException | None) -> BaseException | None:
    if hold is None or hold.unwatch is None:
        return error
    unwatch = hold.unwatch
    hold.unwatch = None
    return unwatch(error)


class RLock(Lock):
    """A lock that its task can acquire again, and that no other task can release.

    It belongs to the task that calls `acquire()`, even if `wait_for` or another task awaits the
    call.
    """

    _is_reentrant = True


@contextlib.asynccontextmanager
async def _holding(held: Held, lease: float) -> AsyncIterator[None]:
    """Releases at the end of the block. For a job, an end without an exception is a success."""
    held._begin_work()
    watch = CancelOnLoss(held, held._abandon_with_loop)

    async def leave(error: BaseException | None) -> None:
        with LeavingBlock(watch.stop(error)):
            if held._revocation or is_being_closed(error):
                held._release_in_background()
            elif error is None:
                await held._release(has_succeeded=True, shield_for=lease)
            else:
                await held._release()

    try:
        yield
    except BaseException as error:
        if not is_collected_at_exit(error):
            held._note_error(error)
            await leave(error)
        raise
    await leave(None)


class Once(BaseOnce):
    """A decorator, or a `with` block that gets None if the job is done and must then do nothing."""

    @contextlib.asynccontextmanager
    async def _run(self) -> AsyncIterator[Held | None]:
        if guard := await complete(self._begin(_current_owner())):
            async with _holding(held := Held(guard), self._connection.lease):
                self._connection.own.note(_current_owner(), held, "exclusive")
                with self._explaining_exit():
                    yield held
        else:
            yield None

    def __call__(
        self, job: Callable[P, Awaitable[T]]
    ) -> Callable[P, Coroutine[Any, Any, T | None]]:
        """Returns a function that awaits `job` if it is due, and otherwise returns None."""
        self._use_as_decorator(job, is_async=True)

        @functools.wraps(job)
        async def run(*args: P.args, **kwargs: P.kwargs) -> T | None:
            async with self._run() as due:
                return check_result(job, await job(*args, **kwargs)) if due else None

        return run

    async def __aenter__(self) -> Held | None:
        self._use_as_block()
        self._block = self._run()
        return await self._block.__aenter__()

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        await self._block.__aexit__(kind, error, traceback)


class Observer(BaseObserver):
    """An endless asynchronous iterator over the holders of a lock."""

    def __aiter__(self) -> Observer:
        return self

    async def __anext__(self) -> list[Entry]:
        return self._received(*await complete(self._next()))


class Client(BaseClient[Lock, RLock, Once]):
    """A client of the lock servers. It belongs to no event loop, and a forked child may use it."""

    async def show(self, name: str) -> LockInfo:
        """Returns the holders and waiters of a lock."""
        return lock_info(name, *await complete(self._connection.clerk().show(name)))

    async def history(self, prefix: str = "") -> History:
        """Returns the ended grants of the locks whose names begin with `prefix`."""
        return history_of(*await complete(self._connection.clerk().history(prefix)))

    def observe(self, name: str) -> Observer:
        """Yields the holders of a lock: as they are now, and after each change."""
        return Observer(self._connection, name)

    async def acquire_ticket(
        self,
        name: str,
        *,
        lease: Duration,
        timeout: Duration | None = None,
        shared: bool = False,
        permits: int | None = None,
        weight: int = 1,
        value: str | None = None,
    ) -> Ticket:
        """Acquires a lock for other processes. Nothing renews it: it ends after `lease`."""
        terms = Terms(name, value, shared, permits, weight)
        return Ticket(*await complete(self._ticket(terms, lease, timeout, _current_owner())))

    async def acquire_any_ticket(
        self,
        names: Iterable[str],
        *,
        lease: Duration,
        timeout: Duration | None = None,
        value: str | None = None,
    ) -> Ticket:
        """Like `acquire_ticket`, for exactly one of `names`. `Ticket.name` says which."""
        call = self._any_ticket(names, value, lease, timeout, _current_owner())
        return Ticket(*await complete(call))

    async def renew_ticket(self, ticket: Ticket | str) -> int:
        """Restarts the lease of a ticket, and returns its token. `LockLost` if it has ended."""
        return await complete(self._connection.clerk().renew_ticket(secret_of(ticket)))

    async def release_ticket(self, ticket: Ticket | str) -> None:
        """Releases the lock of a ticket. Raises `LockLost` if it was not held until now."""
        await complete(self._connection.clerk().release_ticket(secret_of(ticket)))

    @contextlib.asynccontextmanager
    async def resume_ticket(self, ticket: Ticket | str) -> AsyncIterator[Held]:
        """Holds and renews the lock of a ticket during a block, and then releases it."""
        held = Held(await complete(self._connection.clerk().resume_ticket(secret_of(ticket))))
        async with _holding(held, self._connection.lease):
            self._connection.own.note(_current_owner(), held, None)
            yield held

    async def close(self) -> None:
        """Ends all waits, cancels the `async with` blocks, and frees the locks from `acquire`.

        A block, a decorated function or a job keeps its lock until it has ended. This waits 1 s for
        them, and then logs each lock that stays held. It waits up to the client's `timeout` for the
        record of a job that has succeeded. Inside a block, this call is cancelled with the block,
        and the client is closed all the same.
        """
        if call := self._connection.close():
            await complete(call)
        # A task that goes on would keep its holds alive. A block still needs to learn of its loss.
        for hold in self._connection.pins.copy():
            if not hold.entry:
                _unwatch(hold, None)

    async def __aenter__(self: C) -> C:
        return self

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        if is_collected_at_exit(error):
            return
        if not is_being_closed(error):
            await self.close()
        elif call := self._connection.close():
            call.abandon()


Client._specialize(Lock, RLock, Once)
