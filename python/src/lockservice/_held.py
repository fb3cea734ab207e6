"""One grant of a lock, without the methods that wait."""

from __future__ import annotations

import contextlib
from datetime import datetime

from . import _native
from ._errors import LockError, LockLost
from ._info import utc
from ._process import logger
from ._settings import Mode


class BaseHeld:
    """One grant of a lock."""

    def __init__(self, guard: _native.Guard) -> None:
        self._guard = guard
        self._mode: Mode | None = None
        self._was_lost: bool | None = None  # known at the release
        self._revocation: str | None = None
        # A grant waits for a blocked event loop or the GIL, and others may have the lock by now.
        if guard.is_over:
            try:
                guard.check()
            finally:
                self._release_in_background()

    @property
    def name(self) -> str:
        """The name of the lock; for `lock_all`, the first one. Empty for a ticket."""
        return self._guard.name

    @property
    def token(self) -> int:
        """The fencing token of the lock `name`. Later grants of this lock have higher ones."""
        return self._guard.token

    @property
    def tokens(self) -> dict[str, int]:
        """The fencing tokens by name: one for each lock of `lock_all`, and otherwise one."""
        return dict(self._guard.tokens)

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
        if self._revocation:
            raise LockLost(self._revocation)
        self._guard.check()

    def __repr__(self) -> str:
        return f"<Held {self.name!r} token={self.token} lost={self.lost}>"

    def _revoke(self, cause: str) -> None:
        """Makes a loss of the release that follows, which the holder has not asked for."""
        self._revocation = f"{self.name!r}: {cause}"
        self._was_lost = True
        logger.warning("the lock is lost name=%r token=%d reason=%s", self.name, self.token, cause)

    def _keep_loss(self) -> None:
        """Keeps the cause of a loss for the holds that outlast the release, and raises it there."""
        try:
            self.check()
        except LockLost as loss:
            self._revocation = str(loss)
            if self._was_lost is not None:
                raise

    def _begin_work(self) -> None:
        """Makes `close` leave the lock held until its release. Gives a lost lock up, and raises."""
        try:
            self._guard.begin_work()
        except LockLost:
            self._release_in_background()
            raise

    def _note_error(self, error: BaseException) -> None:
        """A job that is cancelled or interrupted, or whose program exits, counts as stopped."""
        if not isinstance(error, Exception):
            self._guard.note_stop()

    def _begin_release(self, has_succeeded: bool) -> _native.Call[object]:
        self._was_lost = self.lost
        return self._guard.release(has_succeeded)

    def _release_in_background(self) -> None:
        """Does nothing if the release has begun."""
        if self._was_lost is None:
            self._was_lost = self.lost
        with contextlib.suppress(LockError):
            self._guard.release(False).abandon()
