"""What each process has once: the runtime, the thread that logs, and hooks for fork and exit.

`select`, `_thread` and `threading` are looked up at each use, as gevent and eventlet patch them.
"""

from __future__ import annotations

import _thread
import atexit
import contextlib
import functools
import logging
import os
import select
import signal
import sys
import threading
from collections.abc import Callable
from typing import Any
from weakref import WeakKeyDictionary

from . import _native

logger = logging.getLogger("lockservice")

_LEVELS = {"ERROR": logging.ERROR, "WARN": logging.WARNING, "INFO": logging.INFO}

# How long the exit waits for a log handler that is busy in the logging thread.
_EXIT_SECONDS = 1

_GEVENT_READ = 1


class Process:
    """The state that a forked child must not share."""

    def __init__(self) -> None:
        self.id = os.getpid()
        self.idle_bells: list[tuple[_native.Bell, Callable[[], object], object]] = []
        self.loops: WeakKeyDictionary[object, Any] = WeakKeyDictionary()
        self._logging = threading.Lock()

    def start(self) -> None:
        # New threads inherit the mask, so every signal goes to a thread of the program.
        mask = signal.pthread_sigmask(signal.SIG_BLOCK, [])
        try:
            signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
            fileno = _native.log_fileno()
            with contextlib.suppress(RuntimeError):  # no thread starts during the exit
                _thread.start_new_thread(self._forward_logs, (fileno,))
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, mask)

    def _forward_logs(self, fileno: int) -> None:
        wait = _background_waiter(fileno)
        while True:
            wait()
            if self.id != os.getpid():
                return  # a greenlet survives a fork
            with self._logging:
                _log_records()

    def stop_logging(self) -> None:
        """Logs what is left. A thread that writes to stderr during the exit would abort it."""
        self._logging.acquire(timeout=_EXIT_SECONDS)
        _log_records()


def waiter(fileno: int) -> Callable[[], object]:
    """Returns a function that blocks the thread or greenlet until `fileno` is readable."""
    if not hasattr(select, "poll"):  # eventlet removes it, and its `select` takes any descriptor
        return functools.partial(select.select, [fileno], [], [])
    poller = select.poll()
    poller.register(fileno, select.POLLIN)
    return poller.poll


def _background_waiter(fileno: int) -> Callable[[], object]:
    """The same for a daemon thread, which under gevent must not keep `gevent.wait` waiting."""
    monkey = sys.modules.get("gevent.monkey")
    if not (monkey and monkey.is_object_patched("_thread", "start_new_thread")):
        return waiter(fileno)
    hub = sys.modules["gevent"].get_hub()
    return functools.partial(hub.wait, hub.loop.io(fileno, _GEVENT_READ, ref=False))


def _log_records() -> None:
    for level, message in _native.take_logs():
        logger.log(_LEVELS[level], "%s", message)


_processes: dict[int, Process] = {}
_pauses: dict[int, _native.Pause] = {}


def current() -> Process:
    """Returns the state of this process. The first call starts its threads."""
    if process := _processes.get(os.getpid()):
        return process
    new = Process()
    if _processes.setdefault(new.id, new) is new:
        try:
            new.start()
        except OSError:
            del _processes[new.id]
            raise
    return _processes[new.id]


def _before_fork() -> None:
    _pauses[threading.get_ident()] = _native.pause()


def _after_fork_in_parent() -> None:
    if pause := _pauses.pop(threading.get_ident(), None):
        pause.resume()


def _after_fork_in_child() -> None:
    _pauses.clear()
    _processes.clear()


def _at_exit() -> None:
    _native.note_exit()
    if process := _processes.get(os.getpid()):
        process.stop_logging()


os.register_at_fork(
    before=_before_fork, after_in_parent=_after_fork_in_parent, after_in_child=_after_fork_in_child
)
atexit.register(_at_exit)
