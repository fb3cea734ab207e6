/** Responses that are lost, late, refused or foreign. */

import assert from "node:assert/strict";
import { once } from "node:events";
import { test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { Client, type ClientOptions } from "lockservice";

import { HeldLock } from "../src/lock";
import type { Command, Report } from "../src/messages";
import { settingsOf } from "../src/settings";
import type { Task } from "../src/task";
import { Servers } from "../src/worker/failover";
import { Hold } from "../src/worker/hold";
import {
  GRANTED,
  HELD,
  mock,
  NO_TOKENS,
  OPENED,
  refusal,
  RENEWED,
  TOKEN,
} from "./support/mock.mjs";
import { PATIENCE, until } from "./support/programs.mjs";

const client = (url: string | string[], options: ClientOptions = {}) =>
  new Client({ urls: url, leaseMs: 600_000, timeoutMs: 60_000, ...options });

/** Runs the worker's part here, without the timeout that a busy machine would run into. */
function patientHold(urls: string[]) {
  const settings = settingsOf({ urls, leaseMs: 600_000, timeoutMs: 600_000 }, {});
  settings.timing.attemptTimeout = PATIENCE.timeout;
  const order = { type: "acquire", settings, parameters: { name: "a" }, waits: true } as const;
  const end = new AbortController();
  return { end, done: new Hold(new Servers(settings), order, end.signal, () => undefined).run() };
}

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
    const { end, done } = patientHold([foreign.url, full.url, silent.url]);
    await until(() => foreign.count("open") > 1 && full.count("open") > 1 && silent.count("open"));
    end.abort("cancel");
    const message = /status 200, not from a lockservice server; .*refused: quota; .*: no response$/;
    await assert.rejects(done, { code: "unavailable", message });
    assert.ok(full.count("open") < 100, "it does not back off");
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
    await until(() => server.count("close"));
  },

  async "a wait does not take the connection that renews"(t) {
    const server = await mock(t, {
      try: () => HELD,
      wait: () => undefined,
      renew: () => NO_TOKENS,
    });
    const { end, done } = patientHold([server.url]);
    await until(() => server.count("renew"));
    end.abort("cancel");
    await done;
    assert.equal(server.ports[server.steps.indexOf("renew")], server.ports[0]);
  },

  async "a release during a renewal does not drop its connection"(t) {
    const server = await mock(t, {
      async renew(count) {
        if (count === 1) await until(() => server.count("close"));
        return RENEWED;
      },
    });
    const { end, done } = patientHold([server.url]);
    await until(() => server.count("renew"));
    end.abort("release");
    await done;
    await until(() => server.answered.length + server.dropped.length === server.steps.length);
    assert.deepEqual(server.dropped, []);
  },

  async "a grant whose response was lost is asked for again"(t) {
    const server = await mock(t, { try: () => HELD, wait: (n) => (n === 1 ? undefined : GRANTED) });
    assert.equal(await client(server.url).request("a", ({ token }) => token), TOKEN);
    assert.equal(server.count("open"), 1);
  },

  async "a waiter whose session has ended, or whose place is gone, queues again"(t) {
    const responses = [refusal(410, "session_ended"), refusal(409, "withdrawn"), HELD];
    const server = await mock(t, { try: () => HELD, wait: (n) => responses[n - 1] ?? GRANTED });
    assert.equal(await client(server.url).request("a", ({ token }) => token), TOKEN);
    assert.equal(server.count("open"), 2);
  },

  async "a waiter that was cut off repeats its request, as its place may be gone"(t) {
    let [cutAt, isGranted] = [0, false];
    const server = await mock(t, {
      try: () => HELD,
      wait(count) {
        [cutAt, isGranted] = [Date.now(), count > 1];
        return isGranted ? GRANTED : undefined;
      },
      renew() {
        if (isGranted) return RENEWED;
        return Date.now() < cutAt + 10_000 ? undefined : NO_TOKENS;
      },
    });
    assert.equal(await client(server.url).request("a", ({ token }) => token), TOKEN);
  },

  async "a waiter that queues again outlasts the timeout of a call"(t) {
    let endedAt = 0;
    const server = await mock(t, {
      open: () => (Date.now() < endedAt + 6000 ? refusal(503, "not_ready") : OPENED),
      try: () => (endedAt ? GRANTED : HELD),
      wait: () => ((endedAt = Date.now()), refusal(410, "session_ended")),
    });
    const locks = client(server.url, { timeoutMs: 5000 });
    assert.equal(await locks.request("a", ({ token }) => token), TOKEN);
  },

  async "a wait that is refused fails with the reason"(t) {
    const server = await mock(t, { try: () => HELD, wait: () => refusal(503, "overloaded") });
    const waiting = client(server.url, { timeoutMs: 5000 }).acquire("a");
    await assert.rejects(waiting, { code: "unavailable", message: /refused: overloaded/ });
    await until(() => server.count("close"));
  },

  async "a time limit says whether the lock was held, or the servers were silent"(t) {
    const waits = { try: () => HELD, wait: () => undefined, renew: () => NO_TOKENS };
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
      open: (n) => until(() => fast.count("try") >= n).then(() => OPENED),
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
    const request = client(server.url, { leaseMs: 5000 }).request("a", async ({ signal }) => {
      await once(signal, "abort");
      await sleep(100);
      assert.equal(server.count("close"), 0);
    });
    const message = /its lease was not renewed: .*refused: not_ready/;
    await assert.rejects(request, (error: Error) => message.test(error.message) && !error.cause);
    await until(() => server.count("close"));
  },

  async "an expiry is reported, although closing the session succeeds"(t) {
    const server = await mock(t, { renew: () => refusal(410, "session_ended") });
    const request = client(server.url).request("a", () => "done");
    await assert.rejects(request, { code: "lost", message: /its session has ended/ });
  },

  async "an unconfirmed release is retried, and `request` only warns of it"(t) {
    let isDown = true;
    let closed = 0;
    const close = () => (isDown ? refusal(503, "not_ready") : (closed++, [204, ""] as [204, ""]));
    const locks = client((await mock(t, { close })).url, { timeoutMs: 5000 });
    const lock = await locks.acquire("a");
    const [result] = await Promise.all([
      locks.request("unconfirmed", () => "done"),
      assert.rejects(lock.release(), { code: "unavailable", mayHaveHappened: true }),
    ]);
    assert.equal(result, "done");
    await until(() => warnings.some((it) => it.includes('"unconfirmed" is not confirmed')));
    isDown = false;
    await until(() => closed >= 2);
  },

  async "a long wait for the client's own lock is warned of once"(t) {
    const server = await mock(t, { try: (n) => (n === 1 ? GRANTED : HELD), wait: () => undefined });
    const [locks, giveUp] = [client(server.url), new AbortController()];
    const own = () => warnings.filter((it) => it.includes('"own", which its client holds'));
    await locks.request("own", async () => {
      const inner = [1, 2].map(() => locks.acquire("own", { signal: giveUp.signal }));
      await until(() => own().length);
      giveUp.abort();
      await Promise.allSettled(inner);
    });
    assert.equal(own().length, 1);
  },

  async "an observer yields no unchanged state, and fails without servers"(t) {
    const state = (version: number) => `{"version": "${version}", "holders": []}`;
    const server = await mock(t, {
      observe: (n) => (n <= 3 ? [200, state(n === 3 ? 2 : 1)] : refusal(503, "not_ready")),
    });
    const observer = client(server.url, { timeoutMs: 5000 }).observe("a");
    await observer.next();
    await observer.next();
    assert.equal(server.count("observe"), 3);
    await assert.rejects(observer.next(), { code: "unavailable" });
  },
};

test("responses", { ...PATIENCE, concurrency: true }, async (t) => {
  await Promise.all(Object.entries(CASES).map(([fact, body]) => t.test(fact, body)));
});

test("a renewal that comes after the holder was told of a loss is the last", () => {
  const sent: Command[] = [];
  let listener: ((report: Report) => void) | undefined;
  const task: Partial<Task> = {
    listen: (it) => (listener = it),
    detach: () => (listener = undefined),
    drain: () => undefined,
    send: (command) => sent.push(command),
  };
  const grant = { type: "held", token: TOKEN, safeUntil: 0 } as const;
  const lock = new HeldLock(task as Task, "a", "exclusive", grant, () => undefined);
  assert.ok(lock.signal.aborted);
  assert.deepEqual(sent, []);
  listener?.({ ...grant, safeUntil: Infinity });
  assert.deepEqual(sent, ["cancel"]);
});
