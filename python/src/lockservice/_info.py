"""The plain data that calls return."""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import datetime, timezone
from typing import Any, Optional


@dataclass(frozen=True)
class Entry:
    """A holder or a waiter. A waiter has no `token` and no `since`, a shared lock no `permits`."""

    # Python 3.9 cannot evaluate `int | None`, which pydantic does for a route that returns this.
    token: Optional[int]
    value: Optional[str]
    session: int
    session_name: Optional[str]
    address: Optional[str]
    since: Optional[datetime]
    permits: Optional[int]
    weight: int


@dataclass(frozen=True)
class LockInfo:
    """The state of a lock. It lists at most 256 entries, but `waiting` counts all waiters."""

    name: str
    unowned: bool
    holders: list[Entry]
    waiters: list[Entry]
    waiting: int

    @property
    def locked(self) -> bool:
        """Whether any client holds the lock."""
        return self.unowned or bool(self.holders)


@dataclass(frozen=True)
class EndedGrant:
    """Who held a lock, and how that ended: `released`, `expired`, `broken` or `retention_ended`.

    `waited` is in seconds. `contended` says whether others waited during the grant. A break has a
    `reason`, and the address of its client in `broken_by`.

    A job or `lockc run` reports an `outcome`: `succeeded`, `failed`, `at_most`, `stopped` or
    `lost`. A command that has failed also has its `exit_code` or `signal`. `is_job` says that the
    run was that of a job, and `is_pause` that the grant was a pause.
    """

    name: str
    token: int
    session: int
    session_name: Optional[str]
    address: Optional[str]
    since: datetime
    until: datetime
    waited: Optional[float]
    contended: bool
    end: str
    reason: Optional[str]
    broken_by: Optional[str]
    outcome: Optional[str] = None
    exit_code: Optional[int] = None
    signal: Optional[int] = None
    is_job: bool = False
    is_pause: bool = False


@dataclass(frozen=True)
class History:
    """Ended grants, the oldest first. None that ended at `complete_since` or later is missing."""

    grants: list[EndedGrant]
    complete_since: datetime


@dataclass(frozen=True)
class Ticket:
    """A lock for other processes. Whoever has the `secret` can renew, resume and release it."""

    secret: str = field(repr=False)
    token: int
    name: str = field(default="", compare=False)


def secret_of(ticket: Ticket | str) -> str:
    return ticket.secret if isinstance(ticket, Ticket) else ticket


def utc(unix_time: int | None) -> datetime | None:
    return None if unix_time is None else datetime.fromtimestamp(unix_time, timezone.utc)


def entries(native: list[tuple[Any, ...]]) -> list[Entry]:
    return [
        Entry(token, value, session, name, address, utc(since), permits, weight)
        for token, value, session, name, address, since, permits, weight in native
    ]


def lock_info(
    name: str,
    unowned: bool,
    holders: list[tuple[Any, ...]],
    queue: list[tuple[Any, ...]],
    count: int,
) -> LockInfo:
    return LockInfo(name, unowned, entries(holders), entries(queue), count)


def history_of(grants: list[dict[str, Any]], complete_since: int) -> History:
    dated = ({**it, "since": utc(it["since"]), "until": utc(it["until"])} for it in grants)
    return History(
        [EndedGrant(**it) for it in dated], datetime.fromtimestamp(complete_since, timezone.utc)
    )
