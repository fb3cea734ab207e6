"""Holds a lock in both forms. Start the servers first: `lockd dev`."""

import asyncio

import lockservice


async def main() -> None:
    client = lockservice.asyncio.Client()
    async with client.lock("account/7") as held:
        print(f"a task holds {held.name} by token {held.token}")


client = lockservice.Client(lease=10)
with client.lock("jobs/nightly") as held:
    print(f"a thread holds {held.name} by token {held.token}")

asyncio.run(main())
