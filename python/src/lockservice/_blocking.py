"""The client for threads and greenlets."""

from __future__ import annotations

import contextlib
import functools
import threading
from collections.abc import Callable, Iterable, Iterator
from types import TracebackType
from typing import TypeVar

from ._base import BaseClient, BaseObserver, BaseOnce
from ._decorator import P, check_decorated, check_result
from ._errors import LockError, LockLost, LockTimeout, NotHeld
from ._held import BaseHeld
from ._holds import Hold
from ._info import Entry, History, LockInfo, Ticket, history_of, lock_info, secret_of
from ._interpreter import Attempt, Site, calling_site
from ._lock import BaseLock, LeavingBlock, is_collected_at_exit
from ._settings import Duration, Terms, wait_limit
from ._tasks import Visitor, current_task, enter, is_shut_out
from ._wait import block

T = TypeVar("T")
C = TypeVar("C", bound="Client")


class Held(BaseHeld):
    """One grant of a lock."""

    def wait_lost(self, timeout: Duration | None = None) -> bool:
        """Waits until the lock is lost or released, or `timeout` passes. Returns `lost`."""
        with contextlib.suppress(LockLost, NotHeld):
            block(self._guard.watch(wait_limit(timeout)))
        return self.lost

    def set_value(self, value: str) -> None:
        """Replaces the value that others see. The token stays."""
        block(self._guard.set_value(value))

    def _release(self, has_succeeded: bool = False) -> None:
        call = self._begin_release(has_succeeded)
        try:
            block(call)
        except BaseException as error:
            call.cancel()  # if it never started, a traceback would keep it, and so the lock
            self._was_lost = self._was_lost or isinstance(error, LockLost)
            raise


class Lock(BaseLock[Held]):
    """A distributed lock with the interface of `threading.Lock`. Threads may share it.

    A `with` block or an `ExitStack` always releases the grant that it acquired. But `release()`
    does not say which grant it means, so with `acquire` and `release`, give each holder its own
    lock object. On a shared object, the first of these rules that applies decides:

    1. If the caller has a grant, `release()` frees the caller's latest one. If a `with` block
       acquired that grant, the end of the block raises `NotHeld`, unless the block has acquired
       the lock again.
    2. If an `acquire` in the same function has just waited and failed, `release()` raises
       `NotHeld`.
    3. If others have grants from `acquire`, `release()` frees the oldest. So after a failed
       non-blocking `acquire`, `release()` can free another thread's lock, as with `threading.Lock`.
    4. If a non-blocking `acquire` in the same function has just failed, `release()` raises
       `NotHeld`. That can include the previous call of the function in this thread or task.
    5. Otherwise `release()` frees the grant of the oldest `with` block, which has then lost its
       lock.

    The object cannot tell blocks apart that begin and end in different functions, as with a wrapper
    class or `ExitStack.pop_all`. If several such blocks overlap, all their grants stay held until
    the last block ends, and the loss of one grant raises `LockLost` in each block.
    """

    _public_module = "lockservice"

    def _owner(self) -> object:
        return threading.get_ident()

    def _acquire(self, limit: float | None, blocking: bool = True) -> Held:
        owner = self._owner()
        held = self._reenter(owner)
        requests = self._requests(limit, owner, blocking)
        while not held:
            held = self._accept(Held, block(next(requests)))
        return held

    def acquire(self, blocking: bool = True, timeout: Duration | None = -1) -> bool:
        """Waits for the lock, in order of arrival. Returns False if others still hold it."""
        with Attempt(self) as attempt:
            attempt.waits = (limit := self._limit(blocking, timeout)) != 0
            self._add(self._acquire(limit, bool(blocking)), self._owner())
        return not attempt.has_failed

    def release(self) -> None:
        """Releases the lock. Raises `LockLost` if it was not held until now."""
        if held := self._to_release(self._take(self._owner(), Attempt.failed_in_caller(self))):
            held._release()

    def locked(self) -> bool:
        """Asks the servers whether any client holds the lock.

        For `lock_any`, each of its locks must be held, and for `lock_all` one.
        """
        clerk = self._connection.clerk()
        each = (lock_info(name, *block(clerk.show(name))).locked for name in self._names)
        return type(self._ask).waits_if(each)

    def __call__(self, function: Callable[P, T]) -> Callable[P, T]:
        """Returns a function that calls `function` in a `with` block of this lock."""
        check_decorated(function, is_async=False)

        @functools.wraps(function)
        def run(*args: P.args, **kwargs: P.kwargs) -> T:
            with self:
                return check_result(function, function(*args, **kwargs))

        return run

    def __enter__(self) -> Held:
        return self._add(self._acquire(self._timeout), self._owner(), calling_site()).held

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        hold = None
        is_searched = False
        try:
            if is_collected_at_exit(error):
                return
            hold = self._of_block(calling_site())
            is_searched = True
            with LeavingBlock(error):
                if not hold:
                    self._end_unmatched()
                elif held := self._end_block(hold):
                    held._release()
        except BaseException:
            # A signal handler can raise anywhere above, and nobody would release the hold later.
            if not is_searched and not is_collected_at_exit(error):
                with contextlib.suppress(NotHeld):
                    hold = self._of_block(calling_site())
            if hold:
                self._abandon(hold)
            raise


class RLock(Lock):
    """A lock that its thread can acquire again, and that no other thread can release.

    The asyncio tasks of a thread cannot wait for each other with it, as that would block their
    loop. So a task that would enter another task's hold gets a `LockError`, unless it was created
    inside that hold.
    """

    _is_reentrant = True

    def _acquire(self, limit: float | None, blocking: bool = True) -> Held:
        task = current_task()
        held = self._reenter(self._owner()) if task else None
        if task and held and is_shut_out(task, self._visitors(held)):
            raise (LockTimeout if limit == 0 else LockError)(
                f"{self._name!r} is held by another asyncio task of this thread, and a blocking "
                "client cannot wait for it: use the client of lockservice.asyncio"
            )
        return held or super()._acquire(limit, blocking)

    def _add(self, held: Held, owner: object, entry: Site | None = None) -> Hold[Held]:
        task = current_task()
        visitor = enter(task, self._visitors(held)) if task else None
        hold = super()._add(held, owner, entry)
        hold.visitor = visitor
        return hold

    def _visitors(self, held: Held) -> list[Visitor | None]:
        return [it.visitor for it in self._all() if it.held is held]


@contextlib.contextmanager
def _holding(held: Held) -> Iterator[None]:
    """Releases at the end of the block. For a job, an end without an exception is a success."""
    held._begin_work()
    try:
        yield
    except BaseException as error:
        if not is_collected_at_exit(error):
            held._note_error(error)
            with LeavingBlock(error):
                held._release()
        raise
    with LeavingBlock(None):
        held._release(has_succeeded=True)


class Once(BaseOnce):
    """A decorator, or a `with` block that gets None if the job is done and must then do nothing."""

    @contextlib.contextmanager
    def _run(self) -> Iterator[Held | None]:
        if guard := block(self._begin(threading.get_ident())):
            with _holding(held := Held(guard)), self._explaining_exit():
                self._connection.own.note(threading.get_ident(), held, "exclusive")
                yield held
        else:
            yield None

    def __call__(self, job: Callable[P, T]) -> Callable[P, T | None]:
        """Returns a function that calls `job` if it is due, and otherwise returns None."""
        self._use_as_decorator(job, is_async=False)

        @functools.wraps(job)
        def run(*args: P.args, **kwargs: P.kwargs) -> T | None:
            with self._run() as due:
                return check_result(job, job(*args, **kwargs)) if due else None

        return run

    def __enter__(self) -> Held | None:
        self._use_as_block()
        self._block = self._run()
        return self._block.__enter__()

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self._block.__exit__(kind, error, traceback)


class Observer(BaseObserver):
    """An endless iterator over the holders of a lock."""

    def __iter__(self) -> Observer:
        return self

    def __next__(self) -> list[Entry]:
        return self._received(*block(self._next()))


class Client(BaseClient[Lock, RLock, Once]):
    """A client of the lock servers. Threads may share it, and a forked child may use it.

    A pickled client or lock becomes a new one, which holds nothing.

    The package starts its threads at the first call of a client. From then on, Python 3.12 and
    later emit a `DeprecationWarning` when the process forks. A daemon may close all file
    descriptors before that call, or after a fork. Each waiting thread or greenlet uses two file
    descriptors, and so does each event loop for all of its tasks.

    If a signal handler raises just as a `with` block begins or ends, the lock is released, except
    during a few instructions that Python cannot guard. Close the client if the program goes on.
    """

    _blocks = True

    def show(self, name: str) -> LockInfo:
        """Returns the holders and waiters of a lock."""
        return lock_info(name, *block(self._connection.clerk().show(name)))

    def history(self, prefix: str = "") -> History:
        """Returns the ended grants of the locks whose names begin with `prefix`."""
        return history_of(*block(self._connection.clerk().history(prefix)))

    def observe(self, name: str) -> Observer:
        """Yields the holders of a lock: as they are now, and after each change."""
        return Observer(self._connection, name)

    def acquire_ticket(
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
        return Ticket(*block(self._ticket(terms, lease, timeout, threading.get_ident())))

    def acquire_any_ticket(
        self,
        names: Iterable[str],
        *,
        lease: Duration,
        timeout: Duration | None = None,
        value: str | None = None,
    ) -> Ticket:
        """Like `acquire_ticket`, for exactly one of `names`. `Ticket.name` says which."""
        call = self._any_ticket(names, value, lease, timeout, threading.get_ident())
        return Ticket(*block(call))

    def renew_ticket(self, ticket: Ticket | str) -> int:
        """Restarts the lease of a ticket, and returns its token. `LockLost` if it has ended."""
        return block(self._connection.clerk().renew_ticket(secret_of(ticket)))

    def release_ticket(self, ticket: Ticket | str) -> None:
        """Releases the lock of a ticket. Raises `LockLost` if it was not held until now."""
        block(self._connection.clerk().release_ticket(secret_of(ticket)))

    @contextlib.contextmanager
    def resume_ticket(self, ticket: Ticket | str) -> Iterator[Held]:
        """Holds and renews the lock of a ticket during a block, and then releases it."""
        held = Held(block(self._connection.clerk().resume_ticket(secret_of(ticket))))
        with _holding(held):
            self._connection.own.note(threading.get_ident(), held, None)
            yield held

    def close(self) -> None:
        """Ends all waits, tells all holders, and frees the locks from `acquire`.

        A `with` block, a decorated function or a job keeps its lock until it ends. This waits 1 s
        for them, and then logs each lock that stays held. It waits up to the client's `timeout` for
        the record of a job that has succeeded.
        """
        if call := self._connection.close():
            block(call)

    def __enter__(self: C) -> C:
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        if not is_collected_at_exit(error):
            self.close()


Client._specialize(Lock, RLock, Once)
