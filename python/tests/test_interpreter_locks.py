"""The interpreter's own tests of `threading.Lock` and `threading.RLock`."""

from __future__ import annotations

import unittest
import uuid
from collections.abc import Iterator

import pytest
from support import LONG_LEASE, running

from lockservice import Client

try:
    from test import lock_tests
except ImportError as error:
    raise ImportError(
        "these tests need `test.lock_tests`: install the test suite of this Python "
        "(Debian: libpython3-testsuite, Fedora: python3-test)"
    ) from error


def needs(method: str) -> object:
    return unittest.skip(f"it needs the private method {method}")(lambda self: None)


# pytest gives no parametrized fixture to a `unittest` class, so each class names its engine.
@pytest.fixture(autouse=True, scope="class")
def locktype(request: pytest.FixtureRequest) -> Iterator[None]:
    with running(request.cls.engine) as servers:
        with Client(servers.addresses, lease=LONG_LEASE) as client:
            create = getattr(client, request.cls.kind)
            request.cls.locktype = staticmethod(lambda: create(uuid.uuid4().hex))
            yield


class TestLock(lock_tests.LockTests):
    kind, engine = "lock", "pair"

    test_at_fork_reinit = needs("_at_fork_reinit")


class TestRLock(lock_tests.RLockTests):
    kind, engine = "rlock", "pair"

    test__is_owned = needs("_is_owned")
    test_recursion_count = needs("_recursion_count")
    test_release_save_unacquired = needs("_release_save")


class TestLockOfACluster(TestLock):
    engine = "cluster"


class TestRLockOfACluster(TestRLock):
    engine = "cluster"
