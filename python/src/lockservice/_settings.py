"""Checks arguments."""

from __future__ import annotations

import math
import os
import threading
from datetime import timedelta
from numbers import Integral
from typing import Literal, NamedTuple, Union

from ._errors import InvalidArgument

Duration = Union[float, timedelta]
Remember = Union[float, timedelta, Literal["forever"]]
Mode = Literal["exclusive", "shared", "permits"]
File = Union[str, "os.PathLike[str]"]

_MOST_PERMITS = 2**32 - 1


def expect(argument: str, value: object, kind: type | tuple[type, ...], expected: str) -> None:
    if not isinstance(value, kind):
        raise TypeError(f"`{argument}` must be {expected}, not {value!r}")


def path(argument: str, file: File) -> str:
    expect(argument, file, (str, os.PathLike), "a path")
    return os.fspath(file)


def seconds(argument: str, duration: Duration) -> float:
    if isinstance(duration, timedelta):
        duration = duration.total_seconds()
    if not isinstance(duration, (int, float)):
        raise TypeError(f"`{argument}` must be seconds or a timedelta, not {duration!r}")
    if not duration >= 0:  # also NaN
        raise InvalidArgument(f"`{argument}` must be zero or more seconds, but is {duration}")
    if duration > threading.TIMEOUT_MAX:
        raise OverflowError(f"`{argument}` is too large")
    return duration


def wait_limit(timeout: Duration | None) -> float | None:
    """Returns seconds, or None for no limit, which `threading` writes as -1."""
    return None if timeout is None or timeout == -1 else seconds("timeout", timeout)


def hold_limit(at_most: Duration | None) -> float | None:
    """Returns seconds, or None for no limit."""
    if at_most is None:
        return None
    limit = at_most.total_seconds() if isinstance(at_most, timedelta) else at_most
    if isinstance(limit, (int, float)) and not limit > 0:  # also NaN
        raise InvalidArgument(f"`at_most` must be above zero, or None for no limit, but is {limit}")
    return seconds("at_most", limit)


def lifetime(remember: Remember | None) -> float | None:
    """Returns seconds, infinity for forever, or None for the default."""
    if remember == "forever":
        return math.inf
    if isinstance(remember, str):
        raise InvalidArgument(f'`remember` must be a duration or "forever", not {remember!r}')
    return None if remember is None else seconds("remember", remember)


class Terms(NamedTuple):
    """How to hold a lock."""

    name: str
    value: str | None = None
    shared: bool = False
    permits: int | None = None
    weight: int = 1

    @property
    def mode(self) -> Mode:
        if self.shared:
            return "shared"
        return "exclusive" if self.permits in (None, 1) else "permits"

    def checked(self) -> Terms:
        """Refuses what the clerk cannot be told. It checks the rest itself."""
        expect("name", self.name, str, "a string")
        expect("value", self.value, (str, type(None)), "a string")
        expect("shared", self.shared, bool, "True or False")
        expect("permits", self.permits, (type(None), Integral), "an integer")
        expect("weight", self.weight, (int, Integral), "an integer")
        if self.shared and self.permits is not None:
            raise InvalidArgument("`permits` conflicts with `shared`")
        for argument, count in ("permits", self.permits), ("weight", self.weight):
            if count is not None and not 1 <= count <= _MOST_PERMITS:
                raise InvalidArgument(f"`{argument}` must be 1 to {_MOST_PERMITS}, not {count}")
        return self
