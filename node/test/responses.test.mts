/** Responses that are lost, late, refused or foreign. */

import assert from "node:assert/strict";
import { once } from "node:events";
import { test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { createSecureContext } from "node:tls";

import { Client, type ClientOptions, type LockError } from "lockservice";

import { settingsOf } from "../src/settings";
import { Servers } from "../src/worker/failover";
import { hostCache } from "../src/worker/host";
import { NotReadyError, Server } from "../src/worker/server";
import {
  DONE,
  GRANTED,
  mock,
  NO_TOKENS,
  OPENED,
  QUEUED,
  refusal,
  RENEWED,
  type Response,
  TOKEN,
} from "./support/mock.mjs";
import { PATIENCE, until } from "./support/programs.mjs";

const client = (url: string | string[], options: ClientOptions = {}) =>
  new Client({ urls: url, leaseMs: 600_000, timeoutMs: 60_000, ...options });

const RENEWAL = {
  method: "POST",
  path: "/v1/sessions/renew",
  expects: ["tokens"],
  deadline: Infinity,
} as const;

/** Runs the worker's failover here, without the hedges that a busy machine would cause. */
function failover(urls: string[]): Servers {
  const settings = settingsOf({ urls }, {});
  return new Servers({ ...settings, timing: { ...settings.timing, hedgeDelay: PATIENCE.timeout } });
}

const notHeld = (broken?: boolean): Response => [
  404,
  JSON.stringify({ error: "not_held", message: "", broken }),
];

const warnings: string[] = [];
process.removeAllListeners("warning").on("warning", ({ message }) => warnings.push(message));

const CASES: Record<string, (t: TestContext) => Promise<void>> = {
  async "a token above 2^53 is exact"(t) {
    const server = await mock(t, {
      observe: () => [200, `{"version": "1", "holders": [{"token": ${TOKEN}}]}`],
    });
    assert.equal(await client(server.url).request("a", ({ token }) => token), TOKEN);
    assert.equal((await client(server.url).observe("a").next()).value?.[0]?.token, TOKEN);
  },

  async "the error names what each server did"(t) {
    const [foreign, full, silent] = await Promise.all([
      mock(t, { open: () => [200, "<html>"] }),
      mock(t, { open: () => refusal(429, "quota") }),
      mock(t, { open: () => undefined }),
    ]);
    const limit = new AbortController();
    const urls = [foreign.url, full.url, silent.url];
    const done = client(urls).acquire("a", { signal: limit.signal });
    await until(() => foreign.count("open") > 1 && full.count("open") > 1 && silent.count("open"));
    limit.abort(new DOMException("timed out", "TimeoutError"));
    const message = /status 200, not from a lockservice server; .*refused: quota; .*: no response$/;
    await assert.rejects(done, { code: "unavailable", message });
    assert.ok(full.count("open") < 100, "it does not back off");
  },

  async "a call repeats its first 503 at the same server, and then goes to the next"(t) {
    for (const refusals of [1, 2]) {
      const renew = (count: number) => (count <= refusals ? refusal(503, "not_ready") : RENEWED);
      const [first, next] = await Promise.all([mock(t, { renew }), mock(t, {})]);
      await failover([first.url, next.url]).call(RENEWAL);
      assert.deepEqual([first.count("renew"), next.count("renew")], [2, refusals - 1]);
    }
  },

  async "a connection that keeps refusing is replaced after 2 s, if there is no other URL"(t) {
    const renewAt = async (count: number) => {
      const begun = performance.now();
      const times: number[] = [];
      const isReplaced = () => new Set(server.ports).size > count;
      const server: Awaited<ReturnType<typeof mock>> = await mock(t, {
        renew() {
          times.push(performance.now());
          const isOver = times.filter((it) => it > (times[0] ?? 0) + 3000).length > count;
          return isReplaced() || isOver ? RENEWED : refusal(503, "not_ready");
        },
      });
      await failover(Array<string>(count).fill(server.url)).call(RENEWAL);
      assert.ok(performance.now() - begun >= 2000);
      return isReplaced();
    };
    assert.deepEqual(await Promise.all([1, 2].map(renewAt)), [true, false]);
  },

  async "a connection that has refused once is not replaced for being idle since"(t) {
    const { url, ports } = await mock(t, {
      renew: (count) => (count === 1 ? refusal(503, "not_ready") : RENEWED),
    });
    const credentials = { tls: () => createSecureContext(), token: () => undefined };
    const server = new Server(url, credentials, hostCache(), true);
    await assert.rejects(server.send(RENEWAL, "any").body, NotReadyError);
    await sleep(2100);
    await server.send(RENEWAL, "any").body;
    assert.equal(new Set(ports).size, 1);
  },

  async "a silent connection is replaced"(t) {
    const server = await mock(t, { try: (count) => (count === 1 ? undefined : GRANTED) });
    await client(server.url).request("a", () => undefined);
    await until(() => server.dropped.includes("try"));
  },

  async "a slow response counts, also after its request was repeated"(t) {
    const server = await mock(t, {
      async try(count) {
        if (count > 1) return undefined;
        await until(() => server.dropped.includes("try"));
        return GRANTED;
      },
    });
    assert.equal(await client(server.url).request("a", ({ token }) => token), TOKEN);
  },

  async "a time limit does not call a free lock held"(t) {
    const limit = new AbortController();
    const server = await mock(t, {
      try: () => (limit.abort(new DOMException("timed out", "TimeoutError")), GRANTED),
    });
    const waiting = client(server.url).acquire("a", { signal: limit.signal });
    await assert.rejects(waiting, { code: "unavailable" });
    await until(() => server.sessions.size === 0);
  },

  async "a wait does not take the connection that renews"(t) {
    const server = await mock(t);
    const servers = failover([server.url]);
    await servers.call(RENEWAL);
    await servers.call(RENEWAL);
    await servers.call({ ...RENEWAL, wait: 1 });
    assert.equal(server.ports[1], server.ports[0]);
    assert.notEqual(server.ports[2], server.ports[0]);
  },

  async "a renewal is hedged at one URL until it meets a live server"(t) {
    // Without hedges there would be time for four attempts, and with slow ones for eight.
    const server = await mock(t, { renew: (count) => (count < 10 ? undefined : RENEWED) });
    await client(server.url, { leaseMs: 10_000 }).request("a", async (lock) => {
      await until(() => server.answered.includes("renew") || lock.signal.aborted);
    });
  },

  async "a session is used again, and closed when it is idle"(t) {
    const server = await mock(t);
    const locks = client(server.url);
    for (let cycle = 0; cycle < 20; cycle++) await locks.request("a", () => undefined);
    assert.ok(server.count("open") + server.count("renew") < 20);
    await until(() => server.sessions.size === 0);
  },

  async "a lock that a late request takes in a shared session is released"(t) {
    let tokens = `${TOKEN}`;
    let attempts = 0;
    const released: string[] = [];
    const server = await mock(t, {
      open: () => (server.count("try") === 0 ? OPENED : refusal(429, "quota")),
      try: (_, parameters) =>
        parameters.get("name") === "late" && attempts++ === 0 ? [502, ""] : GRANTED,
      renew: () => [200, `{"tokens": [${tokens}]}`],
      release: (_, parameters) => (released.push(parameters.toString()), DONE),
    });
    const locks = client(server.url);
    await locks.request("kept", async () => {
      await locks.request("late", () => undefined);
      tokens += ", 5";
      await until(() => released.includes("name=late"));
      assert.ok(!released.includes("name=kept"));
      // That release could come late too.
      const again = locks.acquire("late", { signal: AbortSignal.timeout(100) });
      await assert.rejects(again, { code: "unavailable" });
    });
  },

  async "a repeated release tells a break from its own first attempt"(t) {
    for (const [response, expected] of [
      [notHeld(false), undefined],
      [notHeld(true), "lost"],
      [notHeld(), "unavailable"],
    ] as const) {
      const server = await mock(t, { release: (count) => (count === 1 ? [502, ""] : response) });
      const lock = await client(server.url).acquire("a");
      const code = await lock.release().catch((error: unknown) => (error as LockError).code);
      assert.equal(code, expected);
    }
  },

  async "a release that a proxy has repeated is no loss"(t) {
    const server = await mock(t, { release: () => notHeld(false) });
    await (await client(server.url).acquire("a")).release();
  },

  async "a grant whose response was lost is asked for again"(t) {
    const server = await mock(t, {
      try: () => QUEUED,
      wait: (n) => (n === 1 ? undefined : GRANTED),
    });
    assert.equal(await client(server.url).request("a", ({ token }) => token), TOKEN);
  },

  async "a waiter whose session has ended, or whose place is gone, queues again"(t) {
    const responses = [refusal(410, "session_ended"), refusal(409, "withdrawn"), QUEUED];
    const server = await mock(t, { try: () => QUEUED, wait: (n) => responses[n - 1] ?? GRANTED });
    assert.equal(await client(server.url).request("a", ({ token }) => token), TOKEN);
    assert.ok(server.count("open") >= 2);
  },

  async "a waiter without a poll asks again after a cut, as its place may be gone"(t) {
    let cutAt = Infinity;
    const isCut = () => Date.now() < cutAt + 10_000;
    const server = await mock(t, {
      try(_, parameters) {
        if (!parameters.has("value")) return QUEUED;
        if (isCut()) cutAt = Date.now();
        return isCut() ? QUEUED : GRANTED;
      },
      wait: () => undefined,
      renew: () => (isCut() ? refusal(503, "not_ready") : NO_TOKENS),
    });
    await using locks = client(server.url);
    void locks.acquire("a").catch(() => undefined);
    assert.equal((await locks.acquire("a", { value: "second" })).token, TOKEN);
  },

  async "a waiter that queues again outlasts the timeout of a call"(t) {
    let endedAt = 0;
    const server = await mock(t, {
      open: () => (Date.now() < endedAt + 11_000 ? refusal(503, "not_ready") : OPENED),
      try: () => (endedAt ? GRANTED : QUEUED),
      wait: () => ((endedAt = Date.now()), refusal(410, "session_ended")),
    });
    const locks = client(server.url, { timeoutMs: 10_000 });
    assert.equal(await locks.request("a", ({ token }) => token), TOKEN);
  },

  async "a request behind a waiter outlasts the timeout of a call"(t) {
    let downUntil = Infinity;
    const later = () => (Date.now() < downUntil ? refusal(503, "not_ready") : GRANTED);
    const server = await mock(t, {
      try: (_, parameters) => (parameters.has("value") ? later() : QUEUED),
      wait: () => undefined,
    });
    await using locks = client(server.url, { timeoutMs: 10_000 });
    void locks.acquire("a").catch(() => undefined);
    await until(() => server.count("wait"));
    downUntil = Date.now() + 11_000;
    assert.equal((await locks.acquire("a", { value: "second" })).token, TOKEN);
  },

  async "a waiter whose polls are refused still gets its lock"(t) {
    const server = await mock(t, {
      try: () => (server.count("wait") > 0 ? GRANTED : QUEUED),
      wait: () => refusal(503, "overloaded"),
    });
    assert.equal(await client(server.url).request("a", ({ token }) => token), TOKEN);
  },

  async "a waiter fails when no server renews its session"(t) {
    const down = () => refusal(503, "not_ready");
    const server = await mock(t, { try: () => QUEUED, wait: down, renew: down });
    const waiting = client(server.url, { leaseMs: 10_000, timeoutMs: 12_000 }).acquire("a");
    await assert.rejects(waiting, { code: "unavailable", message: /refused: not_ready/ });
    await until(() => server.sessions.size === 0);
  },

  async "a time limit says whether the lock was held, or the servers were silent"(t) {
    const waits = { try: () => QUEUED, wait: () => undefined, renew: () => NO_TOKENS };
    for (const [handlers, name] of [
      [waits, "TimeoutError"],
      [{ ...waits, close: () => undefined }, "LockError"],
      [{ try: () => undefined }, "LockError"],
    ] as const) {
      const server = await mock(t, handlers);
      const limit = new AbortController();
      const waiting = client(server.url).acquire("a", { signal: limit.signal });
      await until(() => server.count("wait" in handlers ? "wait" : "try"));
      limit.abort(new DOMException("timed out", "TimeoutError"));
      await assert.rejects(waiting, { name });
    }
  },

  async "a session that a hedged request opens too is closed"(t) {
    const fast = await mock(t);
    const slow = await mock(t, {
      open() {
        const tries = fast.count("try");
        return until(() => fast.count("try") > tries || t.signal.aborted).then(() => OPENED);
      },
    });
    // On a busy machine, the slow attempt may time out. Other settings begin at the slow server.
    for (let leaseMs = 600_000; slow.count("close") + fast.count("close") === 0; leaseMs += 1000) {
      await client([slow.url, fast.url], { leaseMs }).acquire("a");
      await sleep(1000, undefined, { signal: t.signal });
    }
  },

  async "a denied renewal is repeated while the lease lasts"(t) {
    const server = await mock(t, { renew: (n) => (n < 3 ? refusal(403, "denied") : RENEWED) });
    await client(server.url).request("a", () => until(() => server.count("renew") >= 3));
  },

  async "a holder that cannot renew is told, and its session stays until its work ends"(t) {
    const server = await mock(t, { renew: () => refusal(503, "not_ready") });
    const request = client(server.url, { leaseMs: 15_000 }).request("a", async ({ signal }) => {
      if (!signal.aborted) await once(signal, "abort");
      await sleep(100);
      assert.equal(server.sessions.size, 1);
    });
    const message = /its lease was not renewed: .*refused: not_ready/;
    await assert.rejects(request, (error: Error) => message.test(error.message) && !error.cause);
    await until(() => server.sessions.size === 0);
  },

  async "after a long outage, the next reply closes a lost session, unless its work runs"(t) {
    const leaseMs = 4000;
    let isDown = false;
    let closeAt = Infinity;
    const names = new Map<unknown, string | null>();
    const closed: unknown[] = [];
    const away = refusal(503, "not_ready");
    const server = await mock(t, {
      try: (_, it, headers) => (names.set(headers["lock-session"], it.get("name")), GRANTED),
      renew: () => (isDown ? away : RENEWED),
      close(_, __, headers) {
        closeAt = performance.now();
        if (isDown) return away;
        closed.push(names.get(headers["lock-session"]));
        return DONE;
      },
    });
    await using locks = client(server.url, { leaseMs });
    const working = await locks.acquire("working");
    const request = locks.request("ended", ({ signal }) => {
      isDown = true;
      return once(signal, "abort");
    });
    await assert.rejects(request, { code: "lost" });
    await until(() => working.signal.aborted);
    // Both sessions have given up their attempts to close, and so the client is silent.
    await until(() => performance.now() > closeAt + 1.5 * leaseMs);
    isDown = false;
    await locks.request("next", () => undefined);
    await until(() => closed.includes("next"));
    assert.deepEqual(closed.filter(Boolean).slice(0, 2), ["ended", "next"]);
  },

  async "an expiry is reported at the release"(t) {
    const server = await mock(t, { release: () => refusal(410, "session_ended") });
    const request = client(server.url).request("a", () => "done");
    await assert.rejects(request, { code: "lost", message: /its session has ended/ });
  },

  async "an unconfirmed release is retried, and `request` only warns of it"(t) {
    let isDown = true;
    let released = 0;
    const release = () => (isDown ? refusal(503, "not_ready") : (released++, DONE));
    const locks = client((await mock(t, { release })).url, { timeoutMs: 10_000 });
    const lock = await locks.acquire("a");
    const [result] = await Promise.all([
      locks.request("unconfirmed", () => "done"),
      assert.rejects(lock.release(), { code: "unavailable", mayHaveHappened: true }),
    ]);
    assert.equal(result, "done");
    await until(() => warnings.some((it) => it.includes('"unconfirmed" is not confirmed')));
    isDown = false;
    await until(() => released >= 2);
  },

  async "a long wait for the client's own lock is warned of once"(t) {
    const server = await mock(t, {
      try: (_, it) => (it.has("value") ? GRANTED : QUEUED),
      wait: () => undefined,
    });
    const [locks, giveUp] = [client(server.url), new AbortController()];
    const own = () => warnings.filter((it) => it.includes('"own", which its client holds'));
    await locks.request("own", { value: "outer" }, async () => {
      const inner = [1, 2].map(() => locks.acquire("own", { signal: giveUp.signal }));
      await until(() => own().length);
      giveUp.abort();
      await Promise.allSettled(inner);
    });
    assert.equal(own().length, 1);
  },

  async "a reader that waits for itself is warned, also after another reader has left"(t) {
    const server = await mock(t, {
      try: (_, it) => (it.has("mode") ? GRANTED : QUEUED),
      wait: () => undefined,
    });
    await using locks = client(server.url);
    await locks.acquire("read", { mode: "shared" });
    await locks.request("read", { mode: "shared" }, () => undefined);
    void locks.acquire("read").catch(() => undefined);
    await until(() => warnings.some((it) => it.includes('"read", which its client holds')));
  },

  async "an observer yields no unchanged state, and fails without servers"(t) {
    const state = (version: number) => `{"version": "${version}", "holders": []}`;
    const server = await mock(t, {
      observe: (n) => (n <= 3 ? [200, state(n === 3 ? 2 : 1)] : refusal(503, "not_ready")),
    });
    const observer = client(server.url, { timeoutMs: 10_000 }).observe("a");
    await observer.next();
    await observer.next();
    assert.equal(server.count("observe"), 3);
    await assert.rejects(observer.next(), { code: "unavailable" });
  },
};

test("responses", { ...PATIENCE, concurrency: true }, async (t) => {
  // On a busy machine, starting the worker and all cases at once would use up their time limits.
  await client((await mock(t)).url).request("a", () => undefined);
  const start = ([fact, body]: [string, (t: TestContext) => Promise<void>], index: number) =>
    sleep(100 * index).then(() => t.test(fact, body));
  await Promise.all(Object.entries(CASES).map(start));
});

test("reads that end before their hedge leave a hung server", PATIENCE, async (t) => {
  const hung = await mock(t);
  const next = await mock(t, { observe: () => [200, '{"version": "1"}'] });
  const servers = failover([hung.url, next.url]);
  const read = { method: "GET", path: "/", expects: ["version"], deadline: Infinity } as const;
  await assert.rejects(servers.call({ ...read, signal: AbortSignal.timeout(250) }));
  await until(() => hung.dropped.length > 0);
  const aborter = new AbortController();
  void servers.call({ ...read, signal: aborter.signal }).catch(() => undefined);
  await until(() => hung.steps.length + next.steps.length > 1);
  aborter.abort();
  assert.deepEqual(next.steps, ["observe"]);
});

test("a late response or a cancelled wait is no reason to leave a server", PATIENCE, async (t) => {
  const [slow, next] = [await mock(t), await mock(t)];
  const servers = failover([slow.url, next.url]);
  for (const wait of [0, 60_000]) {
    const aborter = new AbortController();
    t.mock.timers.enable({ apis: ["setTimeout"] });
    const answered = new Promise((onLate) => {
      servers.call({ ...RENEWAL, wait, signal: aborter.signal, onLate }).catch(() => {
        if (wait > 0) onLate(undefined);
      });
    });
    aborter.abort();
    await answered;
    t.mock.timers.tick(60_000);
    t.mock.timers.reset();
    await servers.call(RENEWAL);
    assert.deepEqual(next.steps, []);
  }
});

test("a server that has answered a hedge stays the first", PATIENCE, async (t) => {
  const first = await mock(t, { renew: (count) => (count === 1 ? undefined : RENEWED) });
  const servers = failover([first.url, (await mock(t, { renew: () => [500, ""] })).url]);
  servers.timing.hedgeDelay = 100;
  await servers.call(RENEWAL);
  await until(() => first.dropped.length > 0);
  servers.timing.hedgeDelay = PATIENCE.timeout;
  assert.equal((await servers.call(RENEWAL)).isRepeated, false);
});
