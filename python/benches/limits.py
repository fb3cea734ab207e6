"""Compares what clients of one lock complete with a time limit and without, on both engines.

A proxy in another process adds the round trip. The figures mean something only with release builds
of `lockd` and of this package, on an idle machine.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import json
import multiprocessing
import os
import socket
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import lockservice
import lockservice.asyncio

LOOPBACK = "127.0.0.1"
WORK_SECONDS = 0.005
START_SECONDS = 30
READ_BYTES = 65_536

# The first callers find a short queue, so they do not count.
WARM_UP_SECONDS = 1


@dataclass(frozen=True)
class Load:
    clients: int
    round_trip: float
    limit: float


LOADS = [Load(clients=40, round_trip=0.04, limit=0.5), Load(100, round_trip=0.002, limit=0.2)]


def is_whole(lockc: Path, listed: str) -> bool:
    status = subprocess.run([str(lockc), listed, "status", "--json"], capture_output=True)
    return bool(json.loads(status.stdout or "{}").get("whole"))


@contextlib.contextmanager
def servers(lockd: Path, engine: str) -> Iterator[list[int]]:
    """Yields the ports of a pair or a cluster that is whole."""
    with contextlib.ExitStack() as stack:
        count = 2 if engine == "pair" else 3
        bound = [stack.enter_context(socket.create_server((LOOPBACK, 0))) for _ in range(count)]
        ports = [it.getsockname()[1] for it in bound]
    listed = "--servers=" + ",".join(f"{LOOPBACK}:{port}" for port in ports)
    roles = [["primary"], ["backup"]]
    if engine == "cluster":
        roles = [
            ["member", "--bootstrap", f"--listen={LOOPBACK}:{port}", f"--data-dir={port}"]
            for port in ports
        ]
    with contextlib.ExitStack() as stack:
        directory = stack.enter_context(tempfile.TemporaryDirectory())
        for role in roles:
            command = [str(lockd), *role, listed, "--log-filter=error"]
            process = stack.enter_context(subprocess.Popen(command, cwd=directory))
            stack.callback(process.kill)
        deadline = time.monotonic() + START_SECONDS
        while not is_whole(lockd.with_name("lockc"), listed):
            if time.monotonic() > deadline:
                raise SystemExit(f"the {engine} is not whole after {START_SECONDS} s")
            time.sleep(0.1)
        yield ports


async def forward(source: asyncio.StreamReader, sink: asyncio.StreamWriter, delay: float) -> None:
    loop = asyncio.get_running_loop()
    with contextlib.suppress(ConnectionError):
        while data := await source.read(READ_BYTES):
            loop.call_later(delay, sink.write, data)
    loop.call_later(delay, sink.close)


async def serve_proxy(listener: socket.socket, port: int, round_trip: float) -> None:
    async def carry(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        replies, requests = await asyncio.open_connection(LOOPBACK, port)
        delay = round_trip / 2
        await asyncio.gather(forward(reader, requests, delay), forward(replies, writer, delay))

    server = await asyncio.start_server(carry, sock=listener)
    await server.serve_forever()


def run_proxy(listener: socket.socket, port: int, round_trip: float) -> None:
    asyncio.run(serve_proxy(listener, port, round_trip))


@contextlib.contextmanager
def proxy(port: int, round_trip: float) -> Iterator[str]:
    """Yields the address of a proxy for `port`."""
    with socket.create_server((LOOPBACK, 0)) as listener:
        context = multiprocessing.get_context("spawn")
        process = context.Process(target=run_proxy, args=(listener, port, round_trip), daemon=True)
        process.start()
        try:
            yield f"{LOOPBACK}:{listener.getsockname()[1]}"
        finally:
            process.kill()


async def completions(
    addresses: list[str], clients: int, limit: float | None, seconds: float
) -> int:
    begin = time.monotonic() + WARM_UP_SECONDS
    end = begin + seconds

    async def call(index: int) -> int:
        # Callers that began together would also give up together, which hides a collapse.
        await asyncio.sleep(WARM_UP_SECONDS / 2 * index / clients)
        done = 0
        async with lockservice.asyncio.Client(addresses, discovery=False) as client:
            while time.monotonic() < end:
                with contextlib.suppress(lockservice.LockTimeout):
                    async with client.lock("bench/hot", timeout=limit):
                        done += begin <= time.monotonic() < end
                        await asyncio.sleep(WORK_SECONDS)
        return done

    return sum(await asyncio.gather(*map(call, range(clients))))


def summarize(values: list[float], digits: int) -> str:
    """The median, and the range."""
    median = statistics.median(values)
    return f"{median:.{digits}f} ({min(values):.{digits}f} to {max(values):.{digits}f})"


def compare(addresses: list[str], load: Load, rounds: int, seconds: float) -> str:
    patient: list[float] = []
    shares: list[float] = []
    for _ in range(rounds):
        patient.append(asyncio.run(completions(addresses, load.clients, None, seconds)))
        limited = asyncio.run(completions(addresses, load.clients, load.limit, seconds))
        shares.append(limited / patient[-1])
    title = f"{load.clients} clients at {load.round_trip * 1000:.0f} ms, limit {load.limit} s"
    return f"{title} | {summarize(patient, 0)} | {summarize(shares, 2)}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--lockd", type=Path, required=True, help="with lockc beside it")
    parser.add_argument("--rounds", type=int, default=3, help="for each engine and load")
    parser.add_argument("--seconds", type=float, default=5, help="of a round")
    options = parser.parse_args()
    if options.rounds < 1 or options.seconds <= 0:
        parser.error("--rounds must be at least 1, and --seconds more than 0")
    for variable in [it for it in os.environ if it.startswith("LOCK_")]:
        del os.environ[variable]
    print("| engine | load | patient completions | `timeout` to that |\n|---|---|---|---|")
    for engine in "pair", "cluster":
        with servers(options.lockd.resolve(), engine) as ports:
            for load in LOADS:
                with contextlib.ExitStack() as stack:
                    addresses = [stack.enter_context(proxy(it, load.round_trip)) for it in ports]
                    row = compare(addresses, load, options.rounds, options.seconds)
                print(f"| {engine} | {row} |", flush=True)


if __name__ == "__main__":
    main()
