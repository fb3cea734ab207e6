"""Shows the HTTP API: open a session, acquire a lock, renew the lease, and close the session.

Programs should use the package `lockservice` instead (docs/python.md). This example only raises
KeyboardInterrupt in a block that loses its lock. It stops no subprocess, blocks an event loop, and
renews nothing during a call that keeps the GIL. It can fail to acquire or to release during a
failover or an outage. If no server answers, it can overrun its time limit: it tries each server
three times, for 3 s.

LOCK_URLS names the `lockd --http` of all servers, separated by commas or spaces. For https, it
reads LOCK_TLS_CA, LOCK_TLS_CERT and LOCK_TLS_KEY. The lock counts as lost if it is broken, or if
two thirds of the lease pass without a renewal.
"""

from __future__ import annotations

import contextlib
import ctypes
import functools
import http.client
import json
import os
import signal
import ssl
import threading
import time
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Callable, Iterator
from typing import Any

_failed_at: dict[str, float] = {}


def _urls() -> list[str]:
    return os.environ["LOCK_URLS"].replace(",", " ").split()


@functools.cache
def _tls() -> ssl.SSLContext:
    ca, cert, key = (os.getenv(f"LOCK_TLS_{name}") or None for name in ("CA", "CERT", "KEY"))
    try:
        context = ssl.create_default_context(cafile=ca)
        if cert:
            context.load_cert_chain(cert, key)
    except OSError as error:
        raise ValueError(f"cannot load LOCK_TLS_CA, _CERT or _KEY: {error}") from error
    return context


def ask(
    method: str, path: str, session: str = "", timeout: float = 40, tries: int = 0, **form: Any
) -> Any:
    """Tries one server after the other, by default three times each. A refusal raises HTTPError."""
    urls, causes = _urls(), {}
    body, headers = urllib.parse.urlencode(form).encode(), {"Lock-Session": session}
    for attempt in range(1, (tries or 3 * len(urls)) + 1):
        url = min(urls, key=lambda url: _failed_at.get(url, 0))
        request = urllib.request.Request(url.rstrip("/") + path, body, headers, method=method)
        context = _tls() if request.type == "https" else None
        try:
            with urllib.request.urlopen(request, timeout=timeout, context=context) as reply:
                return json.loads(reply.read() or "{}")
        except (OSError, ValueError, http.client.HTTPException) as error:
            status = getattr(error, "code", 503)
            if status < 500 and status not in (408, 429):
                raise
            # A server that has lost its peer may refuse once, and the next server is that peer.
            asks_again = getattr(error, "code", 0) == 503 and not tries and url not in causes
            causes[url] = str(error)
            if not asks_again:
                _failed_at[url] = time.monotonic()
        time.sleep(0.1 if attempt % len(urls) else 1)
    raise TimeoutError(f"no server responded: {causes}")


def _renew(session: str, token: int, lease: int, renewed: float, done: threading.Event) -> None:
    """Returns when the block is done, the lock is broken, or a third of the lease is left."""
    timeout = lease / 3 / len(_urls())  # so that silent servers leave time to reach the last one
    while not done.is_set() and (sent := time.monotonic()) < renewed + lease * 2 / 3:
        with contextlib.suppress(TimeoutError):
            if token not in ask("POST", "/v1/sessions/renew", session, timeout, 1)["tokens"]:
                return
            renewed = sent  # the lease runs from the request, however late the reply is
            # A pair that has lost its state grants the lock again after 5 s, whatever the lease.
            done.wait(min(lease / 6, 2))


def _is_lost(session: str, token: int) -> bool:
    """Asks the servers, because closing a session succeeds also after a loss."""
    try:
        return token not in ask("POST", "/v1/sessions/renew", session, 3, len(_urls()))["tokens"]
    except urllib.error.HTTPError:  # 410: the session has ended
        return True
    except TimeoutError:  # the block has ended within the lease
        return False


def _interrupter(lost: threading.Event, cleanup: contextlib.ExitStack) -> Callable[[], object]:
    """Returns a function that raises KeyboardInterrupt in the current thread."""
    thread = threading.get_ident()
    if os.name != "posix" or thread != threading.main_thread().ident:
        arguments = ctypes.c_ulong(thread), ctypes.py_object(KeyboardInterrupt)
        return lambda: ctypes.pythonapi.PyThreadState_SetAsyncExc(*arguments)

    def on_signal(*arguments: Any) -> None:
        if lost.is_set():
            raise KeyboardInterrupt("the lock was lost")
        if callable(outer):
            outer(*arguments)

    # Only a signal interrupts a blocking call. Not SIGINT, which background jobs ignore.
    outer = signal.signal(signal.SIGURG, on_signal)
    cleanup.callback(signal.signal, signal.SIGURG, outer or signal.SIG_DFL)
    return lambda: signal.pthread_kill(thread, signal.SIGURG)


@contextlib.contextmanager
def lock(name: str, wait: str | float = "30s", lease_seconds: int = 30) -> Iterator[int]:
    """Yields the fencing token. Raises HTTPError 409 if the lock is held for all of `wait`."""
    session = ask("POST", "/v1/sessions", timeout=3, lease=lease_seconds)["session"]
    owner, done, lost = os.getpid(), threading.Event(), threading.Event()

    def close() -> None:
        if os.getpid() == owner:  # a forked child leaves the lock to its parent
            with contextlib.suppress(OSError):  # then the lease ends by itself
                ask("DELETE", "/v1/sessions", session, timeout=3)

    def keep() -> None:
        with contextlib.suppress(urllib.error.HTTPError):  # 410: the session has ended
            _renew(session, token, lease_seconds, renewed, done)
        if not done.is_set():
            lost.set()
            interrupt()

    with contextlib.ExitStack() as cleanup:
        cleanup.callback(close)
        token = ask("POST", "/v1/locks/acquire", session, 3610, name=name, wait=wait)["token"]
        renewed = time.monotonic()
        if token not in ask("POST", "/v1/sessions/renew", session, timeout=3)["tokens"]:
            raise TimeoutError("the lock was lost before the block started")
        interrupt = _interrupter(lost, cleanup)
        cleanup.callback(done.set)
        threading.Thread(target=keep, daemon=True).start()
        yield token
        done.set()
        if _is_lost(session, token):
            raise KeyboardInterrupt("the lock was lost")


if __name__ == "__main__":
    with lock("report") as token:
        print(f"the lock is held by token {token}")
