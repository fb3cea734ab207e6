"""Holds a lock during a `with` block. LOCK_URLS names the `lockd --http` of all servers,
separated by commas or spaces. For https, it reads LOCK_TLS_CA, LOCK_TLS_CERT and LOCK_TLS_KEY.
A forked child does not hold the lock, and its exit does not release it.

If the lock is broken, or not renewed for two thirds of the lease, the block gets a
KeyboardInterrupt, and the processes that the program started since the block began get SIGTERM.
A sixth of the lease later they get SIGKILL, and if the block still runs, THE PROGRAM EXITS with 75.
Outside the main thread, and on Windows, the interrupt waits for a blocking call to return.
In the main thread, a SIGTERM or SIGHUP that ends the program stops those processes first.

It cannot stop other threads, older or orphaned processes, those of another user (on Windows, any),
work handed to a daemon or another machine, or what the block leaves running when it returns or
raises, such as a shell's children after a timeout of subprocess.run(). It stops nothing while the
interpreter is paused, killed, or in a call that keeps the GIL. Against those, have the resource
check the token.
"""

from __future__ import annotations

import contextlib
import ctypes
import functools
import glob
import http.client
import json
import os
import re
import signal
import ssl
import subprocess
import threading
import time
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Iterator
from types import FrameType
from typing import Any

_TIMEOUT = 3  # seconds, for a request that does not wait for a lock
_LOST = "the lock was lost"
_failed_at: dict[str, float] = {}
_cause: dict[str, object] = {}


def _now() -> float:
    """Seconds on a clock that counts a suspend, which time.monotonic() does not on Unix."""
    if os.name != "posix":
        return time.monotonic()
    return time.clock_gettime(getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))


def _servers() -> list[str]:
    """All servers, those that failed most recently last."""
    urls = os.environ["LOCK_URLS"].replace(",", " ").split()
    return sorted(urls, key=lambda url: _failed_at.get(url, 0))


@functools.cache
def _tls() -> ssl.SSLContext:
    """The certificates that `lockc` would use. Without a CA, those of the system."""
    names = ("LOCK_TLS_CA", "LOCK_TLS_CERT", "LOCK_TLS_KEY")
    ca, cert, key = (os.getenv(name) or None for name in names)
    try:
        context = ssl.create_default_context(cafile=ca)
        if cert:
            context.load_cert_chain(cert, key)
    except OSError as error:
        files = ", ".join(f"{name}={os.environ[name]}" for name in names if os.getenv(name))
        raise ValueError(f"cannot load {files}: {error}") from error
    return context


def _request(url: str, method: str, path: str, session: str, timeout: float, **form: Any) -> Any:
    """Returns one server's reply, or None if the request should be retried."""
    body, headers = urllib.parse.urlencode(form).encode(), {"Lock-Session": session}
    request = urllib.request.Request(url.rstrip("/") + path, body, headers, method=method)
    context = _tls() if request.type == "https" else None
    try:
        with urllib.request.urlopen(request, timeout=timeout, context=context) as reply:
            return json.loads(reply.read() or "{}")
    except urllib.error.HTTPError as error:
        if error.code < 500 and error.code not in (408, 429):
            raise
        _cause[url] = error
        error.close()
    except (OSError, ValueError, http.client.HTTPException) as error:
        _cause[url] = error
    _failed_at[url] = _now()
    return None


def ask(method: str, path: str, session: str = "", timeout: float = 40, **parameters: Any) -> Any:
    """Tries one server after the other, for three rounds. A refusal raises HTTPError."""
    for _ in range(3):
        for url in _servers():
            reply = _request(url, method, path, session, timeout, **parameters)
            if reply is not None:
                return reply
        time.sleep(1)
    causes = "; ".join(f"{url}: {_cause.get(url)}" for url in _servers())
    raise TimeoutError(f"no server responded: {causes}")


def _seconds(duration: str | float) -> float:
    """Parses a duration such as 30, "500ms" or "1m 30s"."""
    units = {"ns|nanos": 1e-9, "[uµ]s": 1e-6, "ms|millis": 1e-3, "s|$": 1, "m": 60, "h": 3600}
    ending = "(?:ec|econd|in(?:ute)?|(?:ou)?r)?s?"
    rest, total = str(duration).strip(), 0.0
    while True:
        for unit, factor in units.items():
            if part := re.match(rf"([\d.]+) *(?:{unit}){ending} *", rest):
                rest, total = rest[part.end() :], total + float(part[1]) * factor
                break
        else:
            raise ValueError(f"expected a duration such as '30s', got {duration!r}")
        if not rest:
            return total


def _acquire(session: str, name: str, wait: float, lease: int) -> int:
    """Waits for the lock, and returns its token.

    A silent server looks like a long wait, so each request is cut short and repeated at the next
    server that renews the lease. The session keeps its place in the queue.
    """
    path, until = "/v1/locks/acquire", _now() + wait
    while (left := until - _now()) > 0:
        timeout, form = min(lease / 3, left + _TIMEOUT), {"name": name, "wait": f"{left:.3f}"}
        if reply := _request(_servers()[0], "POST", path, session, timeout, **form):
            return int(reply["token"])
        time.sleep(0.2)
        ask("POST", "/v1/sessions/renew", session, _TIMEOUT)
    return int(ask("POST", path, session, _TIMEOUT, name=name)["token"])


def _close(session: str, owner: int) -> None:
    """Releases the lock, or leaves its queue. If no server responds, the lease's end does that."""
    if os.getpid() != owner:
        return  # a forked child, whose parent still needs the lock
    with contextlib.suppress(urllib.error.HTTPError):
        for url in _servers():
            if _request(url, "DELETE", "/v1/sessions", session, _TIMEOUT) is not None:
                return


def _parents() -> dict[int, int]:
    """The parent of each live process."""
    rows = []
    for path in glob.glob("/proc/[0-9]*/stat"):
        with contextlib.suppress(OSError), open(path, "rb") as stat:
            rows.append(re.sub(rb"(?s)\(.*\)", b"", stat.read()).split())
    if not rows and os.name == "posix":
        command = ["/bin/ps", "-A", "-o", "pid=", "-o", "state=", "-o", "ppid="]
        with subprocess.Popen(command, stdout=subprocess.PIPE) as ps:
            rows = [line.split() for line in ps.communicate()[0].splitlines()]
        rows = [row for row in rows if int(row[0]) != ps.pid]
    return {int(row[0]): int(row[2]) for row in rows if row and not row[1].startswith(b"Z")}


class _Subprocesses:
    """The processes that this program starts from now on, and their descendants."""

    def __init__(self) -> None:
        self.older = {pid for pid, parent in _parents().items() if parent == os.getpid()}
        self.found: set[int] = set()

    def find(self) -> bool:
        """Returns whether any are alive. Those found earlier count even if their parent is gone."""
        parents = _parents()
        family = (self.found & parents.keys()) | {os.getpid()}
        while more := {pid for pid in parents if parents[pid] in family} - family - self.older:
            family |= more
        self.found = family - {os.getpid()}
        return bool(self.found)

    def send(self, number: int) -> None:
        for pid in self.found:
            with contextlib.suppress(OSError):
                os.kill(pid, number)

    def kill(self) -> None:
        if self.find():
            # A stopped process cannot start another between the search and the kill.
            self.send(signal.SIGSTOP)
            self.find()
            self.send(signal.SIGKILL)


class _Lease:
    """Renews a session at all servers independently, so that no silent one delays another."""

    def __init__(self, session: str, token: int, seconds: int) -> None:
        self.session, self.token, self.seconds = session, token, seconds
        self.renewed = dict.fromkeys(_servers(), float("-inf"))
        self.revoked = False
        self.replied, self.done = threading.Event(), threading.Event()
        for url in self.renewed:
            threading.Thread(target=self.renew_at, args=[url], daemon=True).start()

    def renew_at(self, url: str) -> None:
        third, pause = self.seconds / 3, 0.0
        while not self.done.wait(pause):
            sent, pause = _now(), 1
            try:
                reply = _request(url, "POST", "/v1/sessions/renew", self.session, third)
            except urllib.error.HTTPError as error:
                reply = {"tokens": []} if error.code == 410 else None
            if reply and "tokens" in reply:
                if self.token in reply["tokens"]:
                    # The lease runs from when the request was sent, however late the reply is.
                    self.renewed[url], pause = sent, sent + third - _now()
                else:
                    self.revoked = True
                self.replied.set()

    def end(self) -> float:
        return max(self.renewed.values()) + self.seconds

    def is_safe(self) -> bool:
        return not self.revoked and _now() < self.end() - self.seconds / 3


class _Watchdog(threading.Thread):
    """Stops a `with` block before the lease ends. It never waits for the network."""

    def __init__(self, lease: _Lease) -> None:
        super().__init__(daemon=True)
        self.lease, self.subprocesses = lease, _Subprocesses()
        self.block = threading.get_ident()
        self.by_signal = os.name == "posix" and self.block == threading.main_thread().ident
        self.lost = self.interrupt_due = False

    def __enter__(self) -> None:
        # Only a real signal interrupts a blocking call. Not SIGINT: background jobs ignore it, and
        # programs have their own use for it. A late SIGURG does no harm.
        if self.by_signal:
            self.outer_handler = signal.signal(signal.SIGURG, self.on_signal)
            self.replace_fatal_handlers(signal.SIG_DFL, self.on_fatal_signal)
        self.start()

    def __exit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        try:
            self.lease.done.set()
            self.join()
        finally:
            if self.by_signal:
                signal.signal(signal.SIGURG, self.outer_handler or signal.SIG_DFL)
                self.replace_fatal_handlers(self.on_fatal_signal, signal.SIG_DFL)
        if self.lost and error_type is not KeyboardInterrupt:
            raise KeyboardInterrupt(_LOST)

    @staticmethod
    def replace_fatal_handlers(old: object, new: Any) -> None:
        for number in (signal.SIGTERM, signal.SIGHUP):
            if signal.getsignal(number) == old:
                signal.signal(number, new)

    def on_fatal_signal(self, number: int, _: FrameType | None) -> None:
        try:
            until = _now() + self.lease.seconds / 6
            self.subprocesses.find()
            self.subprocesses.send(signal.SIGTERM)
            while _now() < until and self.subprocesses.find():
                time.sleep(0.1)
        finally:
            self.subprocesses.kill()
            signal.signal(number, signal.SIG_DFL)
            os.kill(os.getpid(), number)

    def on_signal(self, number: int, frame: FrameType | None) -> None:
        if callable(self.outer_handler):
            self.outer_handler(number, frame)
        if self.interrupt_due and not self.lease.done.is_set():
            self.interrupt_due = False
            raise KeyboardInterrupt(_LOST)

    def interrupt(self) -> None:
        if self.by_signal:
            self.interrupt_due = True
            signal.pthread_kill(self.block, signal.SIGURG)
        elif not self.lease.done.is_set():
            thread, error = ctypes.c_ulong(self.block), ctypes.py_object(KeyboardInterrupt)
            ctypes.pythonapi.PyThreadState_SetAsyncExc(thread, error)

    def run(self) -> None:
        done, grace = self.lease.done, self.lease.seconds / 6
        while self.lease.is_safe():
            if done.is_set():
                return
            done.wait(0.1)
        self.lost = True
        until = min(_now() + grace, self.lease.end() - grace)
        try:
            # First, because an interrupted subprocess.run() kills its child and orphans the rest.
            self.subprocesses.find()
            self.interrupt()
            self.subprocesses.send(signal.SIGTERM)
            while _now() < until and (self.subprocesses.find() or not done.is_set()):
                time.sleep(0.1)
            self.subprocesses.kill()
        finally:
            if not done.wait(0.1):
                # In a thread, as stderr may be a full pipe.
                message = f"lock.py: {_LOST}, and the block did not stop\n".encode()
                threading.Thread(target=os.write, args=[2, message]).start()
                time.sleep(0.05)
                os._exit(75)


@contextlib.contextmanager
def lock(name: str, wait: str | float = "30s", lease_seconds: int = 30) -> Iterator[int]:
    """Yields the fencing token. If the lock cannot be kept, the block gets a KeyboardInterrupt.

    Raises HTTPError 409 if the lock is held for all of `wait`, TimeoutError if no server responds.
    """
    if lease_seconds < 10:
        raise ValueError(f"lease_seconds must be at least 10, not {lease_seconds}")
    session = ask("POST", "/v1/sessions", timeout=_TIMEOUT, lease=lease_seconds)["session"]
    with contextlib.ExitStack() as cleanup:
        cleanup.callback(_close, session, os.getpid())
        token = _acquire(session, name, _seconds(wait), lease_seconds)
        lease = _Lease(session, token, lease_seconds)
        cleanup.callback(lease.done.set)
        # The grant may be old by now, so the deadline counts from a renewal.
        if not (lease.replied.wait(lease_seconds) and lease.is_safe()):
            raise TimeoutError(f"{_LOST} before the block started")
        with _Watchdog(lease):
            yield token


if __name__ == "__main__":
    with lock("report") as token:
        print(f"the lock is held by token {token}")
