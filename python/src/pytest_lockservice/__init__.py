"""The pytest fixtures of lockservice.

pytest imports this module in every run. So it is outside the package `lockservice`, and imports
that only when a test asks for a fixture.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    import lockservice
    from lockservice.testing import Pair


@pytest.fixture
def lock_servers(monkeypatch: pytest.MonkeyPatch) -> Iterator[Pair]:
    """A new pair of lock servers. `LOCK_SERVERS` names it, and is the only `LOCK_*` variable."""
    from lockservice.testing import Pair

    for variable in [it for it in os.environ if it.startswith("LOCK_")]:
        monkeypatch.delenv(variable)
    with Pair() as pair:
        monkeypatch.setenv("LOCK_SERVERS", ",".join(pair.addresses))
        yield pair


@pytest.fixture
def lock_client(lock_servers: Pair) -> Iterator[lockservice.Client]:
    """A blocking client of `lock_servers`."""
    import lockservice

    with lockservice.Client(lock_servers.addresses) as client:
        yield client


@pytest.fixture
def async_lock_client(lock_servers: Pair) -> Iterator[lockservice.asyncio.Client]:
    """An asyncio client of `lock_servers`. It works in any event loop."""
    import lockservice
    from lockservice._wait import block

    client = lockservice.asyncio.Client(lock_servers.addresses)
    yield client
    # The test's loop may be closed, and a new one would replace that of other fixtures.
    if call := client._connection.close():
        block(call)
