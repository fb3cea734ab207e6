"""No released name or signature of the package disappears.

`released-api.txt` lists them, and only grows. As a program, this prints the lines to add to it.
"""

from __future__ import annotations

import dataclasses
import inspect
import re
from collections.abc import Callable, Iterator
from inspect import Parameter, Signature
from pathlib import Path
from typing import Any

import pytest

import lockservice
import lockservice.testing

RELEASED = Path(__file__).with_name("released-api.txt").read_text().splitlines()

# The interpreter passes their arguments by position, so only their presence matters.
PROTOCOLS = ["enter", "exit", "iter", "next", "aenter", "aexit", "aiter", "anext"]


def members(cls: type) -> Iterator[tuple[str, Any]]:
    """Yields the public members of a class: with the function, if its signature is public."""
    inherited = dir(OSError) if issubclass(cls, Exception) else []
    for name in dir(cls):
        if not name.startswith("_") and name not in inherited:
            member = getattr(cls, name)
            yield name, member if inspect.isfunction(member) else None
    yield from ((f"__{name}__", None) for name in PROTOCOLS if hasattr(cls, f"__{name}__"))
    if dataclasses.is_dataclass(cls):
        yield from ((field.name, None) for field in dataclasses.fields(cls))
    # Only a client creates instances of the other classes.
    is_constructed = dataclasses.is_dataclass(cls) or cls.__name__ in ("Client", "Pair")
    for name in ["__call__", "__init__"] if is_constructed else ["__call__"]:
        if inspect.isfunction(member := getattr(cls, name)):
            yield name, member


def public_api() -> dict[str, Any]:
    """Maps each public name, and each base class, to its function if it has one."""
    api: dict[str, Any] = {}
    for module in [lockservice, lockservice.asyncio, lockservice.testing]:
        for name in module.__all__:
            item, path = getattr(module, name), f"{module.__name__}.{name}"
            api[path] = item if inspect.isfunction(item) else None
            if inspect.isclass(item):
                api.update((f"{path}.{member}", it) for member, it in members(item))
                for base in item.__mro__[1:-1]:
                    if base.__module__ == "builtins" or base.__name__ in module.__all__:
                        api[f"{path} extends {base.__name__}"] = None
    return api


def describe(name: str, function: Callable[..., Any] | None, released: str | None = None) -> str:
    """Returns a line of the list, without the additions that no caller of `released` notices."""
    if function is None:
        return name
    parameters = list(inspect.signature(function).parameters.values())
    if released is not None:
        known = re.findall(r"[(\s*](\w+)", released)
        for parameter in parameters[::-1]:
            is_addition = parameter.name not in known and parameter.default is not Parameter.empty
            if is_addition and not is_followed(parameter, parameters):
                parameters.remove(parameter)
    return f"{name}{Signature([it.replace(annotation=Parameter.empty) for it in parameters])}"


def is_followed(parameter: Parameter, parameters: list[Parameter]) -> bool:
    """Whether a positional parameter comes after it."""
    later = parameters[parameters.index(parameter) + 1 :]
    return any(it.kind < Parameter.KEYWORD_ONLY for it in later)


def test_every_released_name_keeps_its_signature() -> None:
    api = public_api()
    assert "lockservice.asyncio.Client" in RELEASED
    for line in RELEASED:
        name = line.partition("(")[0]
        assert name in api
        assert describe(name, api[name], line) == line


@pytest.mark.parametrize(
    ("function", "is_compatible"),
    [
        (lambda a, b=1, *, c=2: 0, True),
        (lambda a, b=1, new=0, *, newer=0, c=2: 0, True),
        (lambda a, new=0, b=1, *, c=2: 0, False),
        (lambda a, b=1, *, c=2, new: 0, False),
        (lambda a, b=0, *, c=2: 0, False),
        (lambda a, *, b=1, c=2: 0, False),
        (lambda a, b=1: 0, False),
        (lambda renamed, b=1, *, c=2: 0, False),
    ],
)
def test_only_optional_additions_are_compatible(
    function: Callable[..., int], is_compatible: bool
) -> None:
    released = "f(a, b=1, *, c=2)"
    assert (describe("f", function, released) == released) == is_compatible


if __name__ == "__main__":
    for line in sorted(describe(*item) for item in public_api().items()):
        if line not in RELEASED:
            print(line)
