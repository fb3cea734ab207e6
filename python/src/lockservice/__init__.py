"""A client of lockservice: distributed locks with leases, fair queues and fencing tokens.

    client = lockservice.Client()
    with client.lock("jobs/nightly") as held:
        write(rows, token=held.token)

Native threads renew the leases, also while the interpreter is busy. `lockservice.asyncio` has the
same client for asyncio.

PYTEST_DONT_REWRITE: pytest would warn if the package is imported before its plugin.
"""

from . import _native
from . import asyncio as asyncio
from ._blocking import Client, Held, Lock, Observer, Once, RLock
from ._errors import (
    AccessDenied,
    ClientClosed,
    InvalidArgument,
    LockError,
    LockLost,
    LockTimeout,
    NotHeld,
    NotRecorded,
    Unavailable,
    WaitStopped,
)
from ._info import EndedGrant, Entry, History, LockInfo, Ticket

__version__: str = _native.VERSION

# Without `asyncio`, which `import *` would put in the place of the standard module.
__all__ = [
    "AccessDenied",
    "Client",
    "ClientClosed",
    "EndedGrant",
    "Entry",
    "Held",
    "History",
    "InvalidArgument",
    "Lock",
    "LockError",
    "LockInfo",
    "LockLost",
    "LockTimeout",
    "NotHeld",
    "NotRecorded",
    "Observer",
    "Once",
    "RLock",
    "Ticket",
    "Unavailable",
    "WaitStopped",
]
