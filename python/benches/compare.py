"""Compares this package with the `Lock` of redis-py, in alternating rounds of one run.

It starts a pair of `lockd` and a `redis-server` without persistence, on loopback. The figures mean
something only with release builds of `lockd` and of this package, on an idle machine.
"""

from __future__ import annotations

import argparse
import contextlib
import multiprocessing
import os
import platform
import shutil
import socket
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import AbstractContextManager
from dataclasses import dataclass

import redis

import lockservice

CONTENDERS = 8
HOLD_SECONDS = 0.001
LEASE_SECONDS = 10
START_SECONDS = 30

# The middle half of the rounds may differ by this share of their median.
MOST_SPREAD = 0.15


@dataclass(frozen=True)
class System:
    name: str
    ports: list[int]

    def lock(self) -> AbstractContextManager[object]:
        """Connects, and returns a lock with default settings."""
        lock: AbstractContextManager[object]
        if self.name == "redis-py":
            lock = redis.Redis("127.0.0.1", self.ports[0]).lock("bench", timeout=LEASE_SECONDS)
        else:
            lock = lockservice.Client(addresses(self.ports), lease=LEASE_SECONDS).lock("bench")
        with lock:
            return lock


def addresses(ports: list[int]) -> str:
    return ",".join(f"127.0.0.1:{port}" for port in ports)


@contextlib.contextmanager
def servers(lockd: str, redis_server: str) -> Iterator[list[System]]:
    with contextlib.ExitStack() as stack:
        bound = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(3)]
        *pair, port = ports = [it.getsockname()[1] for it in bound]
    commands = [
        [lockd, "primary", f"--servers={addresses(pair)}", "--log-filter=error"],
        [lockd, "backup", f"--servers={addresses(pair)}", "--log-filter=error"],
        [redis_server, "--bind", "127.0.0.1", "--port", str(port), "--save", ""],
    ]
    with contextlib.ExitStack() as stack:
        directory = stack.enter_context(tempfile.TemporaryDirectory())
        for command in commands:
            process = subprocess.Popen(command, cwd=directory, stdout=subprocess.DEVNULL)
            stack.enter_context(process)
            stack.callback(process.kill)
        for each in ports:
            await_port(each)
        yield [System("lockservice", pair), System("redis-py", [port])]


def await_port(port: int) -> None:
    deadline = time.monotonic() + START_SECONDS
    while time.monotonic() < deadline:
        with contextlib.suppress(ConnectionError), socket.create_connection(("127.0.0.1", port)):
            return
        time.sleep(0.05)
    raise SystemExit(f"no server listens on port {port} after {START_SECONDS} s")


def lone_rate(system: System, seconds: float) -> float:
    """Returns acquisitions per second."""
    lock, count, begun = system.lock(), 0, time.perf_counter()
    while (elapsed := time.perf_counter() - begun) < seconds:
        with lock:
            count += 1
    return count / elapsed


def contend(system: System, seconds: float, await_others: Callable[[float], object]) -> list[float]:
    """Returns the wait of each acquisition. One that lasts beyond the end counts in full."""
    lock, waits = system.lock(), []
    await_others(START_SECONDS)
    end = time.perf_counter() + seconds
    while (asked := time.perf_counter()) < end:
        with lock:
            waits.append(time.perf_counter() - asked)
            time.sleep(HOLD_SECONDS)
    return waits


def alternating(systems: list[System], rounds: int) -> Iterator[System]:
    for index in range(rounds):
        yield from systems[:: -1 if index % 2 else 1]


def spread(values: list[float]) -> float:
    low, median, high = statistics.quantiles(values, method="inclusive")
    return (high - low) / median


def report_lone(systems: list[System], rounds: int, seconds: float) -> None:
    rates: dict[str, list[float]] = {system.name: [] for system in systems}
    for system in alternating(systems, rounds):
        rates[system.name].append(lone_rate(system, seconds))
    print("one caller, acquire and release:")
    for name, each in rates.items():
        print(f"  {name:12}{statistics.median(each):8.0f} per second, spread {spread(each):.0%}")
    ratios = [ours / rates["redis-py"][index] for index, ours in enumerate(rates["lockservice"])]
    print(f"  ratio {statistics.median(ratios):.2f}, from {min(ratios):.2f} to {max(ratios):.2f}")
    if max(map(spread, [ratios, *rates.values()])) > MOST_SPREAD:
        print(f"  TOO NOISY: the rounds spread by over {MOST_SPREAD:.0%}; use an idle machine")


def report_contended(systems: list[System], rounds: int, seconds: float) -> None:
    waits: dict[str, list[list[float]]] = {system.name: [] for system in systems}
    context = multiprocessing.get_context("spawn")
    with context.Manager() as manager, ProcessPoolExecutor(CONTENDERS, context) as pool:
        ready = manager.Barrier(CONTENDERS).wait
        for system in alternating(systems, rounds):
            each = [pool.submit(contend, system, seconds, ready) for _ in range(CONTENDERS)]
            waits[system.name].append([wait for it in each for wait in it.result()])
    print(f"{CONTENDERS} processes that each hold the lock for {HOLD_SECONDS * 1000:.0f} ms:")
    for name, by_round in waits.items():
        longest = [1000 * max(it) for it in by_round]
        print(
            f"  {name:12}longest wait {max(longest):.0f} ms"
            f" (median of the rounds {statistics.median(longest):.0f} ms),"
            f" {sum(map(len, by_round)) / rounds / seconds:.0f} grants per second"
        )


def program(name: str) -> str:
    if path := shutil.which(name):
        return os.path.abspath(path)
    raise argparse.ArgumentTypeError(f"{name} is not a program")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--lockd", type=program, default="lockd")
    parser.add_argument("--redis-server", type=program, default="redis-server")
    parser.add_argument("--rounds", type=int, default=9, help="for each system and load")
    parser.add_argument("--seconds", type=float, default=2, help="of a round")
    options = parser.parse_args()
    if options.rounds < 2 or options.seconds <= 0:
        parser.error("--rounds must be at least 2, and --seconds more than 0")
    for variable in [it for it in os.environ if it.startswith("LOCK_")]:
        del os.environ[variable]
    print(
        f"Python {platform.python_version()}, redis-py {redis.__version__},"
        f" {os.cpu_count()} cores, load average {os.getloadavg()[0]:.1f}"
    )
    with servers(options.lockd, options.redis_server) as systems:
        report_lone(systems, options.rounds, options.seconds)
        report_contended(systems, options.rounds, options.seconds)


if __name__ == "__main__":
    main()
