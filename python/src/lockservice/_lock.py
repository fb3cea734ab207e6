"""Matches each release of a lock object with a grant, for both interfaces. Nothing here waits."""

from __future__ import annotations

import contextlib
import os
import sys
import time
from collections import deque
from collections.abc import Iterator
from typing import ClassVar, Generic, Protocol

from . import _native
from ._connection import Connection
from ._errors import InvalidArgument, LockLost, LockTimeout, NotHeld, Unavailable
from ._holds import H, Hold, Holds
from ._interpreter import Attempt, Site
from ._process import logger
from ._requests import Ask
from ._settings import Duration, wait_limit

# How many blocks of a lock object are remembered between the release of their grant and their end.
# Only a block that never ends stays for long: an `__enter__` that is paired with a `release`.
_MOST_EMPTY_BLOCKS = 256


class Connected(Protocol):
    _connection: Connection


class BaseLock(Generic[H]):
    """Keeps track of who has acquired through a lock object. The servers do all the excluding.

    It changes its lists only by single operations, which need no mutex that a fork or a signal
    handler could find locked.
    """

    _is_reentrant: ClassVar[bool] = False
    _public_module: ClassVar[str]

    def __init__(
        self, client: Connected, names: list[str], ask: Ask, timeout: Duration | None
    ) -> None:
        self._connection = client._connection
        self._ask = ask
        self._timeout = wait_limit(timeout)
        self._names = names
        self._name = ", ".join(names)
        self._hold_nothing()

    def _hold_nothing(self) -> None:
        self._holds: Holds[H] = (
            self._connection.reentrant_holds(self._name) if self._is_reentrant else Holds()
        )
        # The blocks whose grant is released, so that their end does not take that of another.
        self._empty_blocks: deque[Hold[H]] = deque(maxlen=_MOST_EMPTY_BLOCKS)
        # An item for each block that has ended while its hold is unknown, by process id.
        self._unmatched: dict[int, list[object]] = {}

    def __getstate__(self) -> dict[str, object]:
        """A copy in another process is a new lock object, which holds nothing."""
        grants = "_holds", "_empty_blocks", "_unmatched"
        return {key: it for key, it in vars(self).items() if key not in grants}

    def __setstate__(self, state: dict[str, object]) -> None:
        vars(self).update(state)
        self._hold_nothing()

    def __copy__(self) -> BaseLock[H]:
        copy = object.__new__(type(self))
        vars(copy).update(vars(self))
        return copy

    def _owner(self) -> object:
        raise NotImplementedError

    @property
    def held(self) -> H | None:
        """The grant that `release` would release, if there is one."""
        hold = self._find(self._owner())
        return hold.held if hold else None

    def __repr__(self) -> str:
        state = "locked" if self._all() else "unlocked"
        kind = f"{self._public_module}.{type(self).__name__}"
        return f"<{state} {kind} object {self._name!r} at {id(self):#x}>"

    def _all(self) -> list[Hold[H]]:
        return self._holds.named(self._name)

    def _of_this_process(self) -> list[Hold[H]]:
        return [it for it in self._all() if not it.held._guard.is_inherited]

    def _find(self, owner: object) -> Hold[H] | None:
        """The owner's latest hold. Anybody may release a plain lock, so otherwise the oldest.

        A block releases its grant by itself, so its hold comes last.
        """
        if cached := self._holds.cached_for_owner(self._name, owner):
            return cached
        holds = self._all()
        for hold in reversed(holds):
            if hold.owner == owner:
                return hold
        if self._is_reentrant:
            return None
        return min(
            holds, key=lambda it: (it.held._guard.is_inherited, bool(it.entry)), default=None
        )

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

    def _requests(
        self, limit: float | None, owner: object, blocking: bool
    ) -> Iterator[_native.Call[_native.Guard]]:
        """Yields a request, and on demand further ones for the time that is left."""
        mode = self._ask.mode
        if limit != 0:
            self._connection.own.warn(owner, self._names, mode, limit, type(self._ask).waits_if)
        begun = time.monotonic()
        left = limit
        while left is None or left >= 0:
            request = self._ask.call(self._connection.clerk(), blocking, left)
            if limit != 0 and mode == "shared":
                self._connection.own.watch_reader(owner, self._names, limit, request)
            yield request
            if limit is not None:
                left = limit - (time.monotonic() - begun)
        raise LockTimeout(f"{self._name!r}: a grant was lost, and no time is left for another")

    def _accept(self, kind: type[H], guard: _native.Guard) -> H | None:
        """Returns None if a campaign must queue again, because its grant is lost already."""
        try:
            return kind(guard)
        except LockLost:
            if self._ask.campaigns:
                return None
            raise

    def _add(self, held: H, owner: object, entry: Site | None = None) -> Hold[H]:
        hold = Hold(self._name, owner, held, entry)
        if entry is None:
            self._connection.pin(hold)
            self._refill_block(hold)
        self._holds.add(hold)
        if hold.entry:
            self._begin_block(hold, is_new=entry is not None)
        self._connection.own.note(owner, held, self._ask.mode)
        return hold

    def _begin_block(self, hold: Hold[H], *, is_new: bool) -> None:
        """Makes `close` leave the lock to the block. Refuses a new block whose lock is lost."""
        if self._is_reentrant and not self._connection.is_closed:
            return  # `Connection.close` finds the hold
        try:
            hold.held._guard.begin_work()
        except LockLost:
            # A block that has acquired again runs already, and its end reports the loss.
            if is_new:
                self._abandon(hold)
                raise

    def _refill_block(self, hold: Hold[H]) -> None:
        """A block that releases and acquires again, as `Condition.wait` does, has the new grant."""
        for block in reversed(self._empty_blocks.copy()):
            if block.owner == hold.owner and self._forget_empty(block):
                hold.entry = block.entry
                hold.unwatch = block.unwatch
                hold.serial = block.serial
                return

    def _forget_empty(self, block: Hold[H]) -> bool:
        """Returns False if `block` is not among the empty ones."""
        if self._empty_blocks:
            with contextlib.suppress(ValueError):
                self._empty_blocks.remove(block)
                return True
        return False

    def _require(self, owner: object) -> Hold[H]:
        if hold := self._find(owner):
            return hold
        by = " by this thread or task" if self._is_reentrant else ""
        raise NotHeld(f"cannot release {self._name!r}: it was not acquired{by}")

    def _of_block(self, end: Site) -> Hold[H] | None:
        """The hold of the block that ends at `end`, or None if it may be any of several."""
        if (cached := self._holds.cached_for_block(self._name, end)) and not self._empty_blocks:
            return cached
        holds = self._all()
        if empty := self._empty_blocks.copy():
            holds = sorted([*holds, *empty], key=lambda it: it.serial)
        for hold in reversed(holds):
            if hold.entry and hold.entry.is_ended_by(end):
                return hold
        owner = self._owner()
        # To take the block for an empty one frees nothing.
        guesses = [it for it in holds if it.owner == owner] or [
            it for it in empty if not (it.entry and it.entry.is_of_another_wrapper(end))
        ]
        if guesses and guesses[-1] in empty:
            return guesses[-1]
        hold = self._require(owner)
        # These two guesses cannot free the grant of another block.
        if self._is_reentrant or hold.held._guard.is_inherited:
            return hold
        return hold if self._of_this_process() == [hold] else None

    def _discard(self, hold: Hold[H]) -> bool:
        """Returns False if the hold has ended before."""
        self._connection.unpin(hold)
        return self._holds.remove(hold)

    def _is_needed(self, held: H) -> bool:
        """Whether another hold keeps the grant. After `close`, only a block does."""
        is_open = not self._connection.is_closed
        return self._is_reentrant and any(
            it.held is held and (is_open or it.entry) for it in self._all()
        )

    def _take(self, owner: object, failed: Attempt | None) -> Hold[H]:
        """Ends the hold that `release` releases. The caller's last attempt may have `failed`."""
        while True:
            hold = self._require(owner)
            is_own = hold.owner == owner
            # A try and then a release is the idiom for freeing a `threading.Lock` in any state.
            if not is_own and failed and (failed.waits or hold.entry):
                raise NotHeld(f"cannot release {self._name!r}: this call has failed to acquire it")
            if self._empty(hold) if hold.entry and not self._is_reentrant else self._discard(hold):
                break
        if hold.entry and not is_own:
            hold.held._revoke("another thread or task has released it")
        return hold

    def _empty(self, block: Hold[H]) -> bool:
        """Ends the hold of a block that goes on. Returns False if the hold has ended before."""
        self._empty_blocks.append(block)  # first, so that the end of the block finds it at any time
        if self._discard(block):
            return True
        self._forget_empty(block)
        return False

    def _end_block(self, hold: Hold[H]) -> H | None:
        """Like `_to_release`, but raises if the grant was released during the block."""
        self._discard(hold)
        if self._forget_empty(hold):
            hold.held.check()
        return self._to_release(hold)

    def _to_release(self, hold: Hold[H]) -> H | None:
        """Returns the grant of a hold that has ended, unless an outer hold still needs that."""
        self._release_unmatched()
        if self._is_needed(hold.held):
            hold.held.check()
            return None
        if self._is_reentrant and self._connection.is_closed:
            hold.held._keep_loss()
        return hold.held

    def _abandon(self, hold: Hold[H]) -> None:
        """Ends a hold without waiting, or completes an end that was interrupted."""
        self._discard(hold)
        self._forget_empty(hold)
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
        unmatched = self._unmatched.get(os.getpid(), []) if self._unmatched else []
        while (ends := unmatched[:]) and len(ends) >= len(holds := self._of_this_process()):
            try:
                for end in ends:
                    unmatched.remove(end)
            except ValueError:
                continue  # another thread releases them
            for hold in holds:
                self._abandon(hold)


class LeavingBlock:
    """Decides which errors of the release are raised when `error` ends a `with` block."""

    def __init__(self, error: BaseException | None) -> None:
        self._error = error

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: object, failure: BaseException | None, traceback: object) -> bool:
        if failure is None:
            return False
        if isinstance(failure, Unavailable):
            # The work was done under the lock, and the clerk keeps trying.
            logger.warning("a release is not confirmed: %s", failure)
            return True
        # An exit, an interrupt, a cancellation and an earlier report of a loss must go on.
        error = self._error
        goes_on = isinstance(error, LockLost) or not isinstance(error, (Exception, type(None)))
        return goes_on and isinstance(failure, LockLost)


def is_collected_at_exit(error: BaseException | None) -> bool:
    """Whether a block ends only because the exit closes its generator. Its work may go on."""
    return isinstance(error, GeneratorExit) and sys.is_finalizing()
