/**
 * Compares the cycles per second of this package, of another release of it, and of ioredis.
 *
 *     npm run bench -- --lockd PATH [--baseline DIR --baseline-lockd PATH] [--redis-server PATH]
 *
 * A cycle acquires and releases a lock, and each caller has a name of its own. All servers listen
 * on loopback. The systems take turns, so that a change in the machine's speed hits them all.
 */

import { randomUUID } from "node:crypto";
import { createRequire } from "node:module";
import { resolve } from "node:path";
import { parseArgs } from "node:util";

import { Redis } from "ioredis";
import type * as lockservice from "lockservice";

import { freePorts, start, startServers, summarize } from "./support.mjs";

const CALLERS = [1, 64];
const ROUNDS = 5;
const TURN_MS = 1500;
const WARM_UP_MS = 3000;

const UNLOCK = `if redis.call("get", KEYS[1]) == ARGV[1] then
  return redis.call("del", KEYS[1])
end`;

type Cycle = (name: string) => Promise<void>;

/** Starts a pair, and a client of the package `module`. */
async function pair(lockd: string, module: string): Promise<Cycle> {
  const ports = await startServers(lockd, "pair");
  const { Client } = createRequire(import.meta.url)(module) as typeof lockservice;
  const locks = new Client({ urls: ports.map((port) => `http://127.0.0.1:${port}`) });
  return (name) => locks.request(name, () => undefined);
}

async function redis(program: string): Promise<Cycle> {
  const [port = 0] = await freePorts(1);
  await start(program, ["--bind", "127.0.0.1", "--port", String(port), "--save", ""]);
  // The first connection may come before the server listens. A command rejects if it never does.
  const client = new Redis(port, "127.0.0.1").on("error", () => undefined);
  const unlock = String(await client.script("LOAD", UNLOCK));
  return async (name) => {
    const owner = randomUUID();
    await client.set(name, owner, "PX", 10_000, "NX");
    if ((await client.evalsha(unlock, 1, name, owner)) !== 1) throw new Error("it was not held");
  };
}

/** Returns the cycles per second. */
async function measure(cycle: Cycle, callers: number, duration: number): Promise<number> {
  const begin = performance.now();
  let cycles = 0;
  const call = async (name: string) => {
    for (; performance.now() < begin + duration; cycles++) await cycle(name);
  };
  await Promise.all(Array.from({ length: callers }, (_, index) => call(`bench/${index}`)));
  return (cycles * 1000) / (performance.now() - begin);
}

async function compare(systems: Map<string, Cycle>, callers: number): Promise<void> {
  const results = Array.from(systems, ([name, cycle]) => ({ name, cycle, rates: [] as number[] }));
  for (const { cycle } of results) await measure(cycle, callers, WARM_UP_MS);
  for (let round = 0; round < ROUNDS; round++) {
    for (const { cycle, rates } of results) rates.push(await measure(cycle, callers, TURN_MS));
  }
  for (const { name, rates } of results) {
    const ratios = rates.map((rate, round) => Number(results[0]?.rates[round]) / rate);
    console.log(`| ${callers} | ${name} | ${summarize(rates, 0)} | ${summarize(ratios, 2)} |`);
  }
}

const path = { type: "string" } as const;
const { values } = parseArgs({
  options: { lockd: path, baseline: path, "baseline-lockd": path, "redis-server": path },
});

/** npm runs a script in the package's directory, and names that of its caller. */
function pathOf(option: keyof typeof values): string {
  const value = values[option];
  if (value === undefined) throw new Error(`--${option} is required`);
  return resolve(process.env.INIT_CWD ?? ".", value);
}

const systems = new Map([["this package", await pair(pathOf("lockd"), "lockservice")]]);
if (values.baseline !== undefined) {
  systems.set("baseline", await pair(pathOf("baseline-lockd"), pathOf("baseline")));
}
systems.set(
  "ioredis",
  await redis(values["redis-server"] ? pathOf("redis-server") : "redis-server"),
);
console.log("| callers | client | cycles per second | this package to it |\n|---|---|---|---|");
for (const callers of CALLERS) await compare(systems, callers);
process.exit();
