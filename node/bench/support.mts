/** What the benchmarks share. Their servers listen on loopback, and end with the process. */

import { type ChildProcess, execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { type AddressInfo, createServer } from "node:net";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";

const START_MS = 20_000;

const directory = mkdtempSync(join(tmpdir(), "lockservice-"));
const children: ChildProcess[] = [];

export async function start(program: string, args: string[]): Promise<void> {
  const child = spawn(program, args, { stdio: "ignore" });
  children.push(child);
  await once(child, "spawn");
}

export async function freePorts(count: number): Promise<number[]> {
  const listeners = Array.from({ length: count }, () => createServer().listen(0, "127.0.0.1"));
  await Promise.all(listeners.map((it) => once(it, "listening")));
  const ports = listeners.map((it) => (it.address() as AddressInfo).port);
  await Promise.all(listeners.map((it) => once(it.close(), "close")));
  return ports;
}

/** Returns the HTTP ports. */
export async function startServers(lockd: string, engine: "pair" | "cluster"): Promise<number[]> {
  const count = engine === "pair" ? 2 : 3;
  const ports = await freePorts(2 * count);
  const addresses = ports.splice(count).map((port) => `127.0.0.1:${port}`);
  const servers = `--servers=${addresses.join()}`;
  for (const [index, address] of addresses.entries()) {
    const role =
      engine === "pair"
        ? [index === 0 ? "primary" : "backup"]
        : [
            "member",
            "--bootstrap",
            `--listen=${address}`,
            `--data-dir=${join(directory, address)}`,
          ];
    await start(lockd, [...role, servers, `--http=127.0.0.1:${String(ports[index])}`]);
  }
  await waitUntilWhole(join(dirname(lockd), "lockc"), servers);
  return ports;
}

/** A primary without its backup would be faster than a pair. */
async function waitUntilWhole(lockc: string, servers: string): Promise<void> {
  for (const deadline = performance.now() + START_MS; performance.now() < deadline;) {
    const status = await promisify(execFile)(lockc, [servers, "status", "--json"]).catch(
      () => null,
    );
    if (status && (JSON.parse(status.stdout) as { whole: boolean }).whole) return;
    await sleep(100);
  }
  throw new Error(`${lockc} did not report that all servers are in sync`);
}

/** The median, and the range. */
export function summarize(values: number[], digits: number): string {
  const sorted = values.toSorted((a, b) => a - b);
  const at = (index: number) => Number(sorted.at(index)).toFixed(digits);
  return `${at(Math.floor(sorted.length / 2))} (${at(0)} to ${at(-1)})`;
}

process.on("exit", () => {
  for (const child of children) child.kill("SIGKILL");
  rmSync(directory, { recursive: true, force: true, maxRetries: 5 });
});
for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => process.exit(1));
