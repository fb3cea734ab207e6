"""The client for asyncio. It has the methods of `lockservice.Client`, and never blocks the loop.

Every method is cancel safe: a cancelled acquisition leaves nothing held or queued.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
from types import TracebackType
from typing import TYPE_CHECKING, Any, TypeVar
from weakref import WeakKeyDictionary

from . import _native
from ._base import (
    BaseClient,
    BaseHeld,
    BaseLock,
    BaseObserver,
    BaseOnce,
    Hold,
    is_collected_at_exit,
    leaving_block,
)
from ._errors import LockLost, LockTimeout, NotHeld
from ._info import Entry, LockInfo, Ticket, lock_info, secret_of
from ._settings import Duration, Terms, wait_limit
from ._site import calling_site
from ._wait import Dispatcher, complete

__all__ = ["Client", "Held", "Lock", "Observer", "Once", "RLock"]

if TYPE_CHECKING:
    from typing_extensions import ParamSpec

    P = ParamSpec("P")

T = TypeVar("T")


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

    async def _release(self, has_succeeded: bool = False) -> None:
        with self._releasing() as guard:
            await complete(guard.release(has_succeeded), shielded=has_succeeded)


# Before Python 3.11, tasks do not count their cancellations, and several merge into one. This
# counts those for lost locks, so that an inner block passes on the cancellation of an outer one.
_cancels: WeakKeyDictionary[asyncio.Task[Any], int] = WeakKeyDictionary()


def _cancelling(task: asyncio.Task[Any]) -> int:
    if sys.version_info >= (3, 11):
        return task.cancelling()
    return _cancels.get(task, 0)


class _CancelOnLoss:
    """Cancels the current task when a lock is lost, in the way of `asyncio.timeout`."""

    def __init__(self, guard: _native.Guard) -> None:
        task = asyncio.current_task()
        if task is None:
            raise RuntimeError("`async with` on a lock must run in a task")
        self._task, self._has_cancelled = task, False
        self._earlier_cancels = _cancelling(task)
        self._dispatcher, self._watch = Dispatcher.of(task.get_loop()), guard.watch(None)
        self._key = self._dispatcher.start(self._watch, self._on_end)

    def _on_end(self) -> None:
        try:
            with contextlib.suppress(NotHeld):
                self._watch.result()
        except LockLost:
            self._has_cancelled = self._task.cancel()
            if sys.version_info < (3, 11) and self._has_cancelled:
                _cancels[self._task] = _cancelling(self._task) + 1

    def stop(self, error: BaseException | None) -> BaseException | None:
        """Returns the error that ends the block; none if it is only this one's cancellation."""
        self._dispatcher.forget(self._key)
        self._watch.cancel()
        if not self._has_cancelled:
            return error
        if sys.version_info >= (3, 11):
            self._task.uncancel()
        else:
            _cancels[self._task] -= 1
        if _cancelling(self._task) > self._earlier_cancels:
            return error
        return None if isinstance(error, asyncio.CancelledError) else error


class Lock(BaseLock[Held]):
    """A distributed lock. Tasks may share it.

    If it is lost during `async with`, the block is cancelled and `LockLost` is raised. After
    `acquire`, nothing is cancelled: use `held.wait_lost()`.
    """

    def _owner(self) -> object:
        with contextlib.suppress(RuntimeError):  # no loop runs
            return asyncio.current_task()
        return None

    async def _grant(self, limit: float | None, owner: object) -> Held:
        return self._reenter(owner) or Held(await complete(self._request(limit)))

    # `acquire` and `release` note their caller at once, as `wait_for` may run them in another task.
    def acquire(
        self, blocking: bool = True, timeout: Duration | None = -1
    ) -> Coroutine[Any, Any, bool]:
        """Waits for the lock, in order of arrival. Returns False if others still hold it."""
        return self._acquire(blocking, timeout, self._owner())

    async def _acquire(self, blocking: bool, timeout: Duration | None, caller: object) -> bool:
        owner = caller or self._owner()
        try:
            self._add(await self._grant(self._limit(blocking, timeout), owner), owner)
        except LockTimeout:
            return False
        return True

    def release(self) -> Coroutine[Any, Any, None]:
        """Releases the lock. Raises `LockLost` if it was not held until now."""
        return self._release(self._owner())

    async def _release(self, caller: object) -> None:
        hold = self._take(caller or self._owner())
        _unwatch(hold, None)
        if held := self._to_release(hold):
            await held._release()

    async def locked(self) -> bool:
        """Asks the servers whether any client holds the lock; for `lock_any`, each of them."""
        clerk = self._connection.clerk()
        return all([lock_info(it, *await complete(clerk.show(it))).locked for it in self._names])

    async def __aenter__(self) -> Held:
        entry, owner = calling_site(), self._owner()
        held = await self._grant(self._timeout, owner)
        return self._add(held, owner, entry, _CancelOnLoss(held._guard).stop)

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        if is_collected_at_exit(error):
            return
        hold = self._of_block(calling_site())
        with leaving_block(_unwatch(hold or self._last_watched(), error)):
            if not hold:
                self._end_unmatched()
            elif held := self._to_release(hold):
                await held._release()

    def _last_watched(self) -> Hold[Held] | None:
        """A hold that is kept after its block must not cancel the task that has left it."""
        owner = self._owner()
        return next((it for it in self._all()[::-1] if it.unwatch and it.owner is owner), None)


def _unwatch(hold: Hold[Held] | None, error: BaseException | None) -> BaseException | None:
    if hold is None or hold.unwatch is None:
        return error
    unwatch, hold.unwatch = hold.unwatch, None
    return unwatch(error)


class RLock(Lock):
    """A lock that its task can acquire again, and that no other task can release."""

    _is_reentrant = True


@contextlib.asynccontextmanager
async def _holding(held: Held) -> AsyncIterator[None]:
    """Releases at the end of the block. For a job, an end without an exception is a success."""
    error, watch = None, _CancelOnLoss(held._guard)
    try:
        yield
    except BaseException as raised:
        error = raised
        raise
    finally:
        if not is_collected_at_exit(error):
            with leaving_block(watch.stop(error)):
                await held._release(has_succeeded=error is None)


class Once(BaseOnce):
    """A decorator, or a `with` block that gets None if the job is done and must then do nothing."""

    @contextlib.asynccontextmanager
    async def _run(self) -> AsyncIterator[Held | None]:
        if guard := await complete(self._begin()):
            async with _holding(held := Held(guard)):
                yield held
        else:
            yield None

    def __call__(
        self, job: Callable[P, Awaitable[T]]
    ) -> Callable[P, Coroutine[Any, Any, T | None]]:
        """Returns a function that awaits `job` if it is due, and otherwise returns None."""
        self._check_decorated(job, is_async=True)

        @functools.wraps(job)
        async def run(*args: P.args, **kwargs: P.kwargs) -> T | None:
            async with self._run() as due:
                return self._check_result(await job(*args, **kwargs)) if due else None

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

    _lock_type, _rlock_type, _once_type = Lock, RLock, Once

    async def show(self, name: str) -> LockInfo:
        """Returns the holders and waiters of a lock."""
        return lock_info(name, *await complete(self._connection.clerk().show(name)))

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
        return Ticket(*await complete(self._ticket(terms, lease, timeout)))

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
        async with _holding(held):
            yield held

    async def close(self) -> None:
        """Frees all locks of this client at once, so finish the work under them first."""
        if call := self._connection.close():
            await complete(call)

    async def __aenter__(self) -> Client:
        return self

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        if not is_collected_at_exit(error):
            await self.close()
