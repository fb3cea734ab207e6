/** Real servers, a process for each. */

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { once } from "node:events";
import { type AddressInfo, connect, createServer } from "node:net";
import { dirname, join } from "node:path";
import { pipeline } from "node:stream";
import type { TestContext } from "node:test";
import { promisify } from "node:util";

import { Client, type ClientOptions } from "lockservice";

import { type Env, Program, temporaryDirectory, until } from "./programs.mjs";

export const ENGINES = ["pair", "cluster"] as const;
export type Engine = (typeof ENGINES)[number];

export const LOCKD = process.env.LOCKD ?? assert.fail("LOCKD must be set: use node/run-tests");

/** Longer than any test waits, so that a test fails if only the end of the lease frees a lock. */
export const LONG_LEASE_MS = 600_000;

interface Entry {
  session: number;
  session_name?: string;
}

interface Status {
  whole?: boolean;
  servers?: { role?: string }[];
}

export class Servers {
  readonly directory: string;
  /** For `lockc`. */
  readonly env: Env = {};
  readonly urls: string[] = [];
  readonly programs: Program[] = [];
  readonly #t: TestContext;

  constructor(t: TestContext) {
    this.#t = t;
    this.directory = temporaryDirectory();
  }

  /** Starts servers on Unix sockets. */
  static async start(t: TestContext, engine: Engine): Promise<Servers> {
    const servers = new Servers(t);
    const socket = (name: string) => `unix:${join(servers.directory, name)}`;
    const ids = engine === "pair" ? ["a", "b"] : ["a", "b", "c"];
    servers.urls.push(...ids.map((id) => socket(`${id}.http`)));
    servers.env.LOCK_SERVERS = ids.map(socket).join();
    await servers.run(engine);
    return servers;
  }

  /** Runs the servers of `urls` and `env`, and waits until they are in sync. */
  async run(engine: Engine, env: Env = {}): Promise<void> {
    for (const [index, address] of String(this.env.LOCK_SERVERS).split(",").entries()) {
      const data = join(this.directory, `data-${index}`);
      // A busy machine must not cause a takeover. A killed server is noticed at once.
      const role =
        engine === "pair"
          ? [index === 0 ? "primary" : "backup", "--peer-timeout=8s"]
          : ["member", "--bootstrap", `--listen=${address}`, `--data-dir=${data}`];
      const http = `--http=${String(this.urls[index]).replace("https://", "")}`;
      const options = { env: { ...this.env, ...env } };
      this.programs.push(new Program(this.#t, LOCKD, [...role, http], options));
    }
    await until(async () => (await this.#status()).whole);
  }

  client(options: ClientOptions = {}): Client {
    return new Client({ urls: this.urls, leaseMs: LONG_LEASE_MS, timeoutMs: 60_000, ...options });
  }

  async lockc(...args: string[]): Promise<string> {
    const lockc = join(dirname(LOCKD), "lockc");
    return (await promisify(execFile)(lockc, args, { env: this.env })).stdout;
  }

  async show(name: string): Promise<{ holders: Entry[]; queue: Entry[] }> {
    // On a busy machine, `lockc` may time out.
    return until(async () => {
      const { holders, queue } = (await this.#json("show", name)) as Record<string, Entry[]>;
      return holders && queue && { holders, queue };
    });
  }

  /** Waits until the lock has `count` waiters, and returns them. */
  async queued(name: string, count: number): Promise<Entry[]> {
    return until(async () => {
      const { queue } = await this.show(name);
      return queue.length === count && queue;
    });
  }

  async isFree(name: string): Promise<boolean> {
    return (await this.show(name)).holders.length === 0;
  }

  async break(lock: { name: string; token: bigint }): Promise<void> {
    await this.lockc("break", lock.name, `--token=${lock.token}`, "--reason=test");
  }

  /** Returns the index of the primary or leader. */
  async leader(): Promise<number> {
    const { servers = [] } = await this.#status();
    return servers.findIndex(({ role }) => role === "primary" || role === "leader");
  }

  async #status(): Promise<Status> {
    for (const program of this.programs) assert.equal(program.child.exitCode, null, program.stderr);
    return (await this.#json("status")) as Status;
  }

  /** `lockc` exits with an error if a lock is free, or a server is missing. */
  async #json(...args: string[]): Promise<unknown> {
    const json = await this.lockc(...args, "--json").catch(
      (error: unknown) => (error as { stdout: string }).stdout,
    );
    return JSON.parse(json || "{}") as unknown;
  }
}

/**
 * Returns an address for a server. A closed connection leaves its port in TIME_WAIT for a minute:
 * the kernel gives it to no other test, but `lockd` can listen on it.
 */
async function reserveAddress(): Promise<string> {
  const listener = createServer((socket) => socket.end()).listen(0, "127.0.0.1");
  await once(listener, "listening");
  const { port } = listener.address() as AddressInfo;
  await once(connect(port, "127.0.0.1").resume(), "close");
  await once(listener.close(), "close");
  return `127.0.0.1:${port}`;
}

export async function freeAddresses(count: number): Promise<string[]> {
  return Promise.all(Array.from({ length: count }, reserveAddress));
}

/** Returns one URL that gives each connection to the next of these Unix sockets. */
export async function loadBalancer(t: TestContext, urls: string[]): Promise<string> {
  let turn = 0;
  const listener = createServer((client) => {
    const server = connect(String(urls[turn++ % urls.length]).slice("unix:".length));
    pipeline(client.unref(), server.unref(), client, () => undefined);
  });
  await once(listener.listen(0, "127.0.0.1"), "listening");
  t.after(() => listener.close());
  return `http://127.0.0.1:${(listener.address() as AddressInfo).port}`;
}
