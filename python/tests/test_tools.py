"""What other tools see of the package: introspection, mocks, pickles and type checkers."""

from __future__ import annotations

import asyncio
import copy
import importlib.metadata
import inspect
import multiprocessing
import pickle
import pydoc
import subprocess
import sys
import typing
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from unittest.mock import create_autospec

import httpx
import pytest
from fastapi import FastAPI

import lockservice
from lockservice import Client, LockInfo

CLASSES = [getattr(it, name) for it in (lockservice, lockservice.asyncio) for name in it.__all__]

SUBCLASSES = """
import lockservice

class Mine(lockservice.Client):
    tenant = "a"

class MyAsync(lockservice.asyncio.Client):
    tenant = "a"

async def main() -> str:
    with Mine() as one:
        async with MyAsync() as other:
            return one.tenant + other.tenant

@lockservice.Client().lock("a")
def double(number: int) -> int:
    return 2 * number

double("a")  # type: ignore[arg-type]
"""


def test_a_route_can_return_the_state_of_a_lock(client: Client, name: str) -> None:
    app = FastAPI()

    @app.get("/lock")
    def show() -> LockInfo:
        return client.show(name)

    async def get(path: str) -> typing.Any:
        async with httpx.AsyncClient(transport=httpx.ASGITransport(app)) as http:
            return (await http.get(f"http://test{path}")).json()

    with client.lock(name) as held:
        assert asyncio.run(get("/lock"))["holders"][0]["token"] == held.token
    assert "Entry" in asyncio.run(get("/openapi.json"))["components"]["schemas"]


def test_each_class_has_its_source_and_its_type_hints() -> None:
    for cls in CLASSES:
        assert f"class {cls.__name__}" in inspect.getsource(cls)
        typing.get_type_hints(cls)
        if sys.version_info >= (3, 10):  # which evaluates `int | None`
            for name, method in inspect.getmembers(cls, inspect.isfunction):
                assert name.startswith("_") or "return" in typing.get_type_hints(method)


@pytest.mark.parametrize("module", [lockservice, lockservice.asyncio])
def test_help_names_the_types_that_a_client_returns(module: typing.Any) -> None:
    returned = {"lock": module.Lock, "rlock": module.RLock, "once_per": module.Once}
    for name, result in returned.items():
        method = getattr(module.Client, name)
        assert inspect.signature(method).return_annotation is result and method.__doc__
    text = pydoc.render_doc(module.Client)
    assert not any(f"-> '{it}'" in text for it in "LRJ")


def test_the_mock_of_an_asyncio_lock_can_be_awaited() -> None:
    async def main() -> None:
        await lock.acquire(timeout=1)
        await lock.release()

    lock = create_autospec(lockservice.asyncio.Lock, instance=True)
    asyncio.run(main())
    lock.acquire.assert_awaited_once_with(timeout=1)


def test_a_lock_in_a_process_pool_excludes_its_sender(client: Client, name: str) -> None:
    locks = [client.lock(name), client.rlock(name), client.lock_any([name]), client.campaign(name)]
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        for lock in [*locks, client.lock_all([name])]:
            with lock:
                assert not pool.submit(lock.acquire, False).result()
        assert pool.submit(client.lock(name).acquire, False).result()


def test_a_pickle_holds_nothing_but_a_copy_is_the_same_lock(client: Client, name: str) -> None:
    with client.lock(name) as held, client.rlock(f"{name}/r"):
        sent = client, client.rlock(f"{name}/r"), client.once(f"{name}/job", "a", remember=60)
        other, rlock, job = pickle.loads(pickle.dumps(sent))
        assert rlock.held is None
    with other, rlock as outer, other.rlock(f"{name}/r") as inner, job as due:
        assert inner is outer and due
    with (lock := client.lock(name)) as held:
        assert copy.copy(lock).held is held


def test_a_subclass_and_a_decorated_function_keep_their_types(tmp_path: Path) -> None:
    command = [sys.executable, "-m", "mypy", "--strict", "--cache-dir", tmp_path, "-c", SUBCLASSES]
    done = subprocess.run(command, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout


def test_the_wheel_has_its_version_its_licences_and_the_same_version_of_the_server() -> None:
    wheel = importlib.metadata.distribution("lockservice")
    assert lockservice.__version__ == wheel.version
    licences = {it.name: it.read_text() for it in wheel.files if "licenses" in it.parts}
    assert "Apache License" in licences["LICENSE-APACHE"] and "MIT" in licences["LICENSE-MIT"]
    assert any(it.startswith(f"lockservice-server=={wheel.version}") for it in wheel.requires)
