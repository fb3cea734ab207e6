/** What `close` does to callbacks and recordings. Its effect on waits is in locks.test.mts. */

import assert from "node:assert/strict";
import { once } from "node:events";
import { test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { Client, type Job } from "lockservice";

import {
  DONE,
  GRANTED,
  mock,
  NO_TOKENS,
  refusal,
  RENEWED,
  type Response,
} from "./support/mock.mjs";
import { PATIENCE, Program, until } from "./support/programs.mjs";
import { LONG_LEASE_MS, Servers } from "./support/servers.mjs";

const FOREVER = { rememberMs: Infinity };
const RAN = { ran: true, value: "ran" };
const CLOSED = { code: "lost", message: /the client is closed/ };

const warnings: string[] = [];
process.removeAllListeners("warning").on("warning", ({ message }) => warnings.push(message));
const warningsOf = (name: string) => warnings.filter((it) => it.includes(`"${name}"`));

/** A callback that runs until `finish` is called, whatever its signal says. */
function work() {
  const { promise: begun, resolve: begin } = Promise.withResolvers<Job>();
  const { promise: finished, resolve: finish } = Promise.withResolvers<string>();
  const run = async (job: Job) => {
    begin(job);
    return finished;
  };
  return { begun, finish, finished, run };
}

test("closing a client", { ...PATIENCE, concurrency: true }, async (t) => {
  const servers = await Servers.start(t, "pair");
  const CASES: Record<string, (locks: Client, name: string) => Promise<void>> = {
    async "tells a callback, warns once, and leaves the release to its end"(locks, name) {
      const { begun, finish, run } = work();
      const request = locks.request(name, run);
      const { signal } = await begun;
      await locks.acquire(`${name}/bare`);
      await Promise.all([locks.close(), locks.close()]);
      assert.ok(signal.aborted);
      assert.ok(!(await servers.isFree(name)));
      await until(() => servers.isFree(`${name}/bare`));
      assert.match(warningsOf(name).join("\n"), /^[^\n]*until its callback has ended$/);
      finish("ran");
      await assert.rejects(request, CLOSED);
      await until(() => servers.isFree(name));
    },

    async "waits for a callback that stops at its signal, and records nothing"(locks, name) {
      const { begun, finish, run } = work();
      const rejected = assert.rejects(locks.once(name, "key", FOREVER, run), CLOSED);
      let hasStopped = false;
      (await begun).signal.onabort = () => {
        setTimeout(() => {
          hasStopped = true;
          finish("cut short");
        }, 300);
      };
      await locks.close();
      assert.ok(hasStopped);
      await rejected;
      assert.deepEqual(await servers.client().once(name, "key", FOREVER, () => "ran"), RAN);
      assert.deepEqual(warningsOf(name), []);
    },

    async "returns inside a callback, which keeps its lock"(locks, name) {
      let wasFree: boolean | undefined;
      const request = locks.request(name, async () => {
        await locks.close();
        wasFree = await servers.isFree(name);
      });
      await assert.rejects(request, CLOSED);
      assert.equal(wasFree, false);
    },

    async "leaves `atMostMs` in force"(locks, name) {
      const { begun, run } = work();
      void locks.request(name, { atMostMs: 3000 }, run);
      await begun;
      const start = performance.now();
      await locks.close();
      await servers.client().request(name, () => undefined);
      assert.ok(performance.now() - start > 2000, "`close` has freed the lock");
    },

    async "does not record a job that the shutdown cuts short"(locks, name) {
      const { begun, finish, run } = work();
      const outcome = locks.once(name, "key", FOREVER, run);
      await begun;
      finish("cut short");
      const closed = locks.close();
      await assert.rejects(outcome, CLOSED);
      await closed;
      assert.deepEqual(await servers.client().once(name, "key", FOREVER, () => "ran"), RAN);
    },
  };
  await Promise.all(
    Object.entries(CASES).map(([fact, body]) => t.test(fact, () => body(servers.client(), fact))),
  );
});

test("the last client renews a callback's lock after `close`", PATIENCE, async (t) => {
  const server = await mock(t);
  const source = `await locks.request("a", async () => {
      await locks.close();
      console.log("closed");
      await new Promise((resolve) => process.stdin.on("end", resolve).resume());
    }).catch((error) => console.log(error.code))`;
  const program = Program.script(t, [server.url], 4000, source);
  assert.equal(await program.line(), "closed");
  assert.equal(server.sessions.size, 1);
  const renewals = server.count("renew");
  await until(() => server.count("renew") > renewals + 1);
  program.child.stdin.end();
  assert.equal(await program.finish(), "lost");
  await until(() => server.sessions.size === 0);
});

test("a request that outlasts `close` settles after its release", PATIENCE, async (t) => {
  const { url, answered } = await mock(t);
  const locks = new Client({ urls: url });
  const request = locks.request("a", async ({ signal }) => {
    void locks.close();
    if (!signal.aborted) await once(signal, "abort");
  });
  await assert.rejects(request, CLOSED);
  assert.ok(answered.includes("close"));
});

test("`close` waits for a recording through a failover", PATIENCE, async (t) => {
  let backAt = Infinity;
  const record = () => (performance.now() < backAt ? refusal(503, "not_ready") : DONE);
  const { url, count } = await mock(t, { record });
  const locks = new Client({ urls: url, timeoutMs: 60_000, leaseMs: LONG_LEASE_MS });
  const outcome = locks.once("job", "key", FOREVER, () => "ran").catch(String);
  await until(() => count("record"));
  backAt = performance.now() + 2000;
  await locks.close();
  assert.ok(performance.now() >= backAt);
  assert.deepEqual(await outcome, RAN);
});

test("`close` ends a recording after `timeoutMs`", PATIENCE, async (t) => {
  const { url, count } = await mock(t, { record: () => undefined });
  const locks = new Client({ urls: url, timeoutMs: 3000, leaseMs: LONG_LEASE_MS });
  const error = { mayHaveHappened: true, message: /not confirmed: the client is closed/ };
  const rejected = assert.rejects(
    locks.once("job", "key", FOREVER, () => "ran"),
    error,
  );
  await until(() => count("record"));
  await locks.close();
  await rejected;
});

/** The lease of the tests that let it end. */
const LEASE_MS = 3000;

test("a callback that outlives `close`", { ...PATIENCE, concurrency: true }, async (t) => {
  const CASES: Record<string, [Response, number, RegExp]> = {
    "learns that its lease has ended": [undefined, Infinity, /its lease was not renewed/],
    "learns that its lock was broken": [NO_TOKENS, Infinity, /it was broken/],
    "learns that `atMostMs` has passed": [RENEWED, LEASE_MS, /longer than its `atMostMs`/],
    "learns only of `close` if it has kept its lock": [RENEWED, Infinity, CLOSED.message],
  };
  const tests = Object.entries(CASES).map(([fact, [renewal, atMostMs, message]]) =>
    t.test(fact, async (t) => {
      let isClosed = false;
      const { url } = await mock(t, { renew: () => (isClosed ? renewal : RENEWED) });
      const locks = new Client({ urls: url, leaseMs: LEASE_MS });
      const request = locks.request("a", { atMostMs }, async (lock) => {
        isClosed = true;
        await locks.close();
        await sleep(LEASE_MS);
        lock.signal.throwIfAborted();
      });
      await assert.rejects(request, { code: "lost", message });
    }),
  );
  await Promise.all(tests);
});

/** A server that is away for renewals, and for closes until `outlast` ends its outage. */
async function failingServer(t: TestContext) {
  const away = refusal(503, "not_ready");
  let isDown = true;
  let triedAt = Infinity;
  const used = new Set<unknown>();
  const closed = new Set<unknown>();
  const { url } = await mock(t, {
    try: (_, __, headers) => (used.add(headers["lock-session"]), GRANTED),
    renew: () => away,
    close(_, __, headers) {
      // On a busy machine, a hedge opens a second session.
      if (!used.has(headers["lock-session"])) return DONE;
      triedAt = performance.now();
      if (isDown) return away;
      closed.add(headers["lock-session"]);
      return DONE;
    },
  });
  /** Waits until the client has given up its attempts to close the session. */
  const silence = () => until(() => performance.now() > triedAt + LEASE_MS);
  const outlast = () => silence().then(() => (isDown = false));
  return { url, closed, silence, outlast };
}

test("after an outage beyond the lease", { ...PATIENCE, concurrency: true }, async (t) => {
  const STOPS = `const work = ({ signal }) => new Promise((stop) => (signal.onabort = stop));
    await locks.request("a", work).catch(() => {})`;
  const HANGS = `locks.request("a", () => new Promise(() => {}))`;
  /** What a program does before it closes its client, and how many sessions that closes. */
  const CASES: Record<string, [string, number]> = {
    "`close` closes the session of a callback that has stopped": [STOPS, 1],
    "`close` closes the session of a lock from `acquire`": [`await locks.acquire("a")`, 1],
    "`close` closes the session while another client is open": [
      `globalThis.other = new locks.constructor({ name: "other" }); ${STOPS}`,
      1,
    ],
    "`close` leaves the session of a callback that still runs": [HANGS, 0],
  };
  const tests = Object.entries(CASES).map(([fact, [start, sessions]]) =>
    t.test(fact, async (t) => {
      const server = await failingServer(t);
      const source = `const ended = new Promise((it) => process.stdin.on("end", it).resume());
        ${start}; await ended; await locks.close(); process.exit()`;
      const program = Program.script(t, [server.url], LEASE_MS, source);
      await server.outlast();
      program.child.stdin.end();
      await program.finish();
      assert.equal(server.closed.size, sessions);
    }),
  );
  const prompt = t.test("`close` does not wait for servers that are still away", async (t) => {
    const server = await failingServer(t);
    const locks = new Client({ urls: server.url, leaseMs: LEASE_MS });
    await locks.acquire("a");
    await server.silence();
    const start = performance.now();
    await locks.close();
    assert.ok(performance.now() - start < LEASE_MS);
  });
  await Promise.all([...tests, prompt]);
});
