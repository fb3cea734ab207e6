"""What a lock object or a job asks for. These are plain data, so that they can be pickled."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import ClassVar

from . import _native
from ._own import Quantifier
from ._settings import Mode, Terms


class Ask:
    """The request of a lock object."""

    waits_if: ClassVar[Quantifier] = any
    campaigns = False

    @property
    def mode(self) -> Mode:
        return "exclusive"

    def call(
        self, clerk: _native.Clerk, blocking: bool, wait: float | None
    ) -> _native.Call[_native.Guard]:
        """Returns the call that acquires the lock within a time limit."""
        raise NotImplementedError


@dataclass(frozen=True)
class AskOne(Ask):
    terms: Terms
    at_most: float | None
    campaigns: bool = False

    @property
    def mode(self) -> Mode:
        return self.terms.mode

    def call(
        self, clerk: _native.Clerk, blocking: bool, wait: float | None
    ) -> _native.Call[_native.Guard]:
        return clerk.acquire(self.terms, blocking, wait, self.at_most, self.campaigns)


@dataclass(frozen=True)
class AskAny(Ask):
    names: list[str]
    at_most: float | None

    waits_if = all

    def call(
        self, clerk: _native.Clerk, blocking: bool, wait: float | None
    ) -> _native.Call[_native.Guard]:
        return clerk.acquire_any(self.names, blocking, wait, self.at_most)


@dataclass(frozen=True)
class AskAll(Ask):
    names: list[str]
    terms: Terms
    at_most: float | None

    @property
    def mode(self) -> Mode:
        return self.terms.mode

    def call(
        self, clerk: _native.Clerk, blocking: bool, wait: float | None
    ) -> _native.Call[_native.Guard]:
        return clerk.acquire_all(
            self.names, self.terms.shared, self.terms.permits, blocking, wait, self.at_most
        )


@dataclass(frozen=True)
class Occasion:
    """What a job runs once for: a key, or else a period in seconds."""

    key: str | Callable[[], str] = ""
    period: float | None = None

    def __call__(self) -> tuple[str | None, float]:
        if self.period is not None:
            return None, self.period
        text = self.key() if callable(self.key) else self.key
        if not isinstance(text, str):
            raise TypeError(f"`key` must be a string, not {text!r}")
        return text, 0
