"""The Python client of the benchmark `sweep`: see `programs/benches/performance/sweep/lines.rs`."""

from __future__ import annotations

import asyncio
import sys
import uuid

from lockservice.asyncio import Client, Lock

PREFIX = "sweep/"
LOCK = "sweep/0000000"
DAY = 86_400


async def take(lock: Lock) -> None:
    async with lock:
        pass


async def run(client: Client, feature: str, size: int) -> bool:
    """Uses a feature with `size` items. Returns whether the package has that feature."""
    names = (f"{PREFIX}{number:07}" for number in range(size))
    if feature in ("all", "all-at-most"):
        await take(client.lock_all(names, at_most=None if feature == "all" else DAY))
    elif feature == "any":
        await take(client.lock_any(names))
    elif feature == "queue":
        await asyncio.gather(*(take(client.lock(LOCK)) for _ in range(size)))
    elif feature == "once":
        for _ in range(size):
            async with client.once(LOCK, str(uuid.uuid4()), remember=DAY):
                pass
    elif feature == "show":
        await client.show(LOCK)
    elif feature == "observe":
        async for _holders in client.observe(LOCK):
            break
    elif feature == "history":
        await client.history(PREFIX)
    else:
        return False
    return True


async def main() -> None:
    held: list[Lock] = []
    async with Client(timeout=120) as client:
        for command, *words in map(str.split, sys.stdin):
            is_done = True
            if command == "acquire":
                held.append(client.lock(words[0], shared="--shared" in words))
                await held[-1].acquire()
            elif command == "permit":
                held.append(client.lock(words[1], permits=int(words[0])))
                await held[-1].acquire()
            elif command == "release":
                await held.pop().release()
            else:
                is_done = await run(client, command, int(words[0]))
            print(str(is_done).lower(), flush=True)


if __name__ == "__main__":
    asyncio.run(main())
