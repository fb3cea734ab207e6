/** The Node client of the benchmark `sweep`: see `programs/benches/performance/sweep/lines.rs`. */

import { randomUUID } from "node:crypto";
import { createInterface } from "node:readline";

import { Client, type Lock } from "lockservice";

const LOCK = "sweep/0000000";
const DAY_MS = 86_400_000;

const locks = new Client();
const held: Lock[] = [];

/** Returns whether the package has the feature. */
async function run([command, first = "", second = ""]: string[]): Promise<boolean> {
  const size = Number(first);
  switch (command) {
    case "acquire":
      held.push(await locks.acquire(first, { mode: second ? "shared" : "exclusive" }));
      return true;
    case "permit":
      held.push(await locks.acquire(second, { permits: size }));
      return true;
    case "release":
      await held.pop()?.release();
      return true;
    case "queue":
      await Promise.all(Array.from({ length: size }, () => locks.request(LOCK, () => undefined)));
      return true;
    case "once":
      for (let count = 0; count < size; count++) {
        await locks.once(LOCK, randomUUID(), { rememberMs: DAY_MS }, () => undefined);
      }
      return true;
    case "observe":
      for await (const holders of locks.observe(LOCK)) return holders.length === size;
  }
  return false;
}

for await (const line of createInterface(process.stdin)) console.log(await run(line.split(" ")));
