"""Refuses to decorate a function that returns before its work has run.

The work would run without the lock, and a job would be recorded as a success.
"""

from __future__ import annotations

import asyncio
import functools
import inspect
import sys
from collections.abc import Coroutine
from typing import TYPE_CHECKING, TypeVar

from ._interpreter import is_generator_manager
from ._process import logger

if sys.version_info >= (3, 10):
    from typing import ParamSpec
elif TYPE_CHECKING:
    from typing_extensions import ParamSpec
else:
    ParamSpec = TypeVar

P = ParamSpec("P")
T = TypeVar("T")


def check_decorated(function: object, *, is_async: bool) -> None:
    if not callable(function):
        raise TypeError(f"expected a function to decorate, not {function!r}")
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise TypeError(f"{function!r} must not be a generator: use `with` inside it")
    if inspect.iscoroutinefunction(function) != is_async:
        needed = "lockservice.Client" if is_async else "lockservice.asyncio.Client"
        raise TypeError(f"{function!r} must be decorated by a `{needed}`")


def check_result(function: object, result: T) -> T:
    """The same for a wrapper of such a function, which shows only in its result.

    `__await__` alone is no proof of unfinished work: the rows of some ORMs have it, as do clients.
    """
    is_generator = inspect.isgenerator(result) or inspect.isasyncgen(result)
    is_pending = isinstance(result, Coroutine) or asyncio.isfuture(result)
    if is_generator or is_pending or is_generator_manager(result):
        if inspect.iscoroutine(result):
            result.close()
        raise TypeError(f"the function must finish its work before it returns, but gave {result!r}")
    if inspect.isawaitable(result):
        warn_once(function, "returned an awaitable, and counts as done: is an `await` missing?")
    return result


def warn_once(function: object, problem: str) -> None:
    name = getattr(function, "__qualname__", type(function).__qualname__)
    _log_once(f"{getattr(function, '__module__', '')}.{name}", problem)


@functools.cache
def _log_once(function: str, problem: str) -> None:
    logger.warning("%s %s", function, problem)
