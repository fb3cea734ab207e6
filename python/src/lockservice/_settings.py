"""Checks arguments, and turns those of a client into a clerk for each process."""

from __future__ import annotations

import os
import re
import threading
from collections.abc import Mapping
from datetime import timedelta
from numbers import Integral
from typing import NamedTuple, Union

from . import _native, _process
from ._errors import ClientClosed, InvalidArgument

Duration = Union[float, timedelta]
File = Union[str, "os.PathLike[str]"]

# The arguments of a client, by the variable that each overrides.
_ARGUMENTS = {
    "LOCK_SERVERS": "servers",
    "LOCK_TIMEOUT": "timeout",
    "LOCK_NO_DISCOVERY": "discovery",
    "LOCK_SESSION_NAME": "name",
    "LOCK_TLS_CERT": "tls_cert",
    "LOCK_TLS_KEY": "tls_key",
    "LOCK_TLS_CA": "tls_ca",
    "LOCK_ACCESS_TOKEN": "access_token_file",
}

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


class Terms(NamedTuple):
    """How to hold a lock."""

    name: str
    value: str | None = None
    shared: bool = False
    permits: int | None = None
    weight: int = 1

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


class Connection:
    """The settings of a client, and its clerk in the current process."""

    def __init__(self, arguments: Mapping[str, str | None], lease: float) -> None:
        self._lease = lease
        self._variables = {name: it for name, it in os.environ.items() if name.startswith("LOCK_")}
        self._given: dict[str, str] = {}
        for variable, argument in _ARGUMENTS.items():
            if (value := arguments[argument]) is not None:
                # It would count as unset, and so select the default servers, or plaintext.
                if not value.strip():
                    raise InvalidArgument(f"`{argument}` must not be empty")
                self._variables[variable], self._given[variable] = value, f"`{argument}`"
        self._is_closed = False
        self._clerk: _native.Clerk | None = self._new_clerk()

    def __getstate__(self) -> dict[str, object]:
        return {**vars(self), "_clerk": None}

    def _new_clerk(self) -> _native.Clerk:
        _process.current()
        try:
            return _native.Clerk(self._variables, self._lease)
        except InvalidArgument as error:
            message = re.sub(r"LOCK_\w+", lambda it: self._given.get(it[0], it[0]), str(error))
            raise InvalidArgument(message) from None

    def clerk(self) -> _native.Clerk:
        if self._is_closed:
            raise ClientClosed("the client is closed")
        if (clerk := self._clerk) is None or clerk.is_inherited:
            new = self._new_clerk()
            if self._clerk is clerk:  # unless another thread was faster
                self._clerk = new
        assert self._clerk is not None
        return self._clerk

    def close(self) -> _native.Call[object] | None:
        self._is_closed = True
        return None if self._clerk is None or self._clerk.is_inherited else self._clerk.close()
