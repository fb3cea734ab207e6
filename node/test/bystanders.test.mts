/** Ordinary programs, in the queues and limits that exist for extreme ones. */

import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { Client, type LockOptions } from "lockservice";

import type { Outcome, Report, Terms } from "../src/messages";
import { settingsOf } from "../src/settings";
import type { Timing } from "../src/timing";
import { Contenders } from "../src/worker/contenders";
import { Servers } from "../src/worker/failover";
import { Hold } from "../src/worker/hold";
import { SessionPool } from "../src/worker/pool";
import {
  DONE,
  GRANTED,
  mock,
  NO_TOKENS,
  OPENED,
  QUEUED,
  refusal,
  RENEWED,
} from "./support/mock.mjs";
import { PATIENCE, until } from "./support/programs.mjs";

const client = (urls: string) => new Client({ urls, leaseMs: 600_000, timeoutMs: 600_000 });

/** Runs the worker's part here, where no hedge and no regular renewal can come to its help. */
function worker(t: TestContext, urls: string, timing: Partial<Timing> = {}) {
  const settings = settingsOf({ urls, leaseMs: 600_000, timeoutMs: 600_000 }, {});
  const never = { hedgeDelay: PATIENCE.timeout, renewalInterval: PATIENCE.timeout };
  const servers = new Servers({ ...settings, timing: { ...settings.timing, ...never, ...timing } });
  const pool = new SessionPool(servers, "");
  const locks = new Map<string, Contenders>();
  const start = (name: string, terms: Partial<Terms> = {}) => {
    const contenders = locks.get(name) ?? new Contenders();
    locks.set(name, contenders);
    const reports: Report[] = [];
    let onReport: ((report: Report) => void) | undefined;
    const next = () => new Promise<Report>((resolve) => (onReport = resolve));
    const all = {
      parameters: { name },
      mode: "exclusive",
      waits: true,
      atMostMs: Infinity,
    } as const;
    const hold = new Hold(pool, contenders, { ...all, ...terms }, (it) => {
      reports.push(it);
      onReport?.(it);
    });
    void hold.run(0);
    t.after(() => {
      // The cleanup would go on for a lease after the mock has closed.
      servers.timing.lease = 0;
      hold.command("cancel");
    });
    const is = (type: Report["type"]) => until(() => reports.find((it) => it.type === type));
    const outcome = async () => ((await is("ended")) as { outcome: Outcome }).outcome;
    return { hold, is, next, outcome };
  };
  return { servers, pool, start };
}

const reader = (value: string) => ({ mode: "shared", parameters: { name: "a", value } }) as const;

const JOB = { job: { parameters: { once: "key" }, lifetimeMs: 1000, keptMs: 1000 } };

const CASES: Record<string, (t: TestContext) => Promise<void>> = {
  async "requests that fit a lock together are sent together, and served in order"(t) {
    for (const options of [{ mode: "shared" }, { permits: 7 }] satisfies LockOptions[]) {
      const order: number[] = [];
      const server = await mock(t, {
        async try(count) {
          // The last request is answered first.
          await until(
            () => (order.length > 0 || server.sessions.size >= 7) && order.length >= 7 - count,
          );
          return GRANTED;
        },
      });
      await using locks = client(server.url);
      const take = (_: unknown, index: number) =>
        locks.acquire("a", options).then(() => order.push(index));
      await Promise.all(Array.from({ length: 7 }, take));
      assert.deepEqual(order, [0, 1, 2, 3, 4, 5, 6]);
    }
  },

  async "the acquires of a crowd of readers leave a permit for another lock"(t) {
    const server = await mock(t, {
      try: (_, it) => (it.get("name") === "a" ? undefined : GRANTED),
    });
    const { servers, start } = worker(t, server.url);
    for (let count = 0; count < 40; count++) start("a", reader(""));
    assert.ok(servers.lanes.acquire.hasPermit);
    await start("b").is("held");
  },

  async "the releases of a crowd of readers leave a permit for another lock"(t) {
    const server = await mock(t);
    const { servers, pool, start } = worker(t, server.url);
    const readers = Array.from({ length: 40 }, () => start("a", reader("")));
    for (const { is } of readers) await is("held");
    for (const { hold } of readers) hold.command("release");
    // The releases have then begun, and no response can have been read.
    await new Promise((resolve) => {
      process.nextTick(resolve);
    });
    assert.ok(servers.lanes.release.hasPermit);
    for (const { outcome } of readers) assert.deepEqual(await outcome(), { type: "released" });
    await pool.close();
  },

  async "60 readers keep their places in a long wait"(t) {
    const server = await mock(t, {
      try: () => QUEUED,
      wait: () => sleep(500, QUEUED),
      renew: () => NO_TOKENS,
    });
    await using locks = client(server.url);
    const read = () => locks.acquire("a", { mode: "shared" });
    void Promise.allSettled(Array.from({ length: 60 }, read));
    await until(() => server.sessions.size === 60);
    const renewals = server.count("renew") + 3 * 60;
    await until(() => server.sessions.size < 60 || server.count("renew") >= renewals);
    assert.equal(server.sessions.size, 60);
  },

  async "readers keep 8 places at a quota, and queue together behind the next writer"(t) {
    let isFirstWriter = true;
    let [refusals, holders] = [0, 0];
    const answer = (_: number, it: URLSearchParams) => {
      if (isFirstWriter) return QUEUED;
      return Number(it.get("value")) < 8 ? GRANTED : until(() => holders === 8 && QUEUED);
    };
    const server = await mock(t, {
      open(count): typeof OPENED {
        if (!isFirstWriter || server.sessions.size < 20) return [201, `{"session": "${count}"}`];
        refusals++;
        return refusal(429, "quota");
      },
      try: answer,
      wait: (count, it) => sleep(500).then(() => answer(count, it)),
      renew: () => undefined,
    });
    await using locks = client(server.url);
    const read = (_: unknown, index: number) =>
      locks.acquire("a", { mode: "shared", value: String(index) }).then(() => holders++);
    void Promise.allSettled(Array.from({ length: 60 }, read));
    await until(() => refusals > 0 && server.sessions.size === 8);
    isFirstWriter = false;
    await until(() => server.sessions.size === 60);
  },

  async "jobs between long holders take no more sessions"(t) {
    const server = await mock(t);
    const { start } = worker(t, server.url);
    for (let count = 0; count < 96; count++) await start(`early ${count}`).next();
    for (let count = 0; count < 60; count++) {
      const job = start("job", JOB);
      await job.next();
      await start(`holder ${count}`).next();
      job.hold.command("succeed");
      await job.next();
    }
    assert.ok(server.sessions.size <= 48, `${server.sessions.size} sessions`);
  },

  async "a session takes no more locks after a recording that was repeated or failed"(t) {
    for (const first of [DONE, ...[503, 403, 409].map((status) => refusal(status, "any"))]) {
      const server = await mock(t, {
        open: (count) => (count === 2 || count === 3 ? refusal(429, "quota") : OPENED),
        record: (count) => (count === 1 ? first : DONE),
      });
      const { start } = worker(t, server.url);
      await start("holder").next();
      const job = start("job", JOB);
      await job.next();
      job.hold.command("succeed");
      await job.next();
      await start("later").next();
      assert.equal(server.count("open"), first === DONE ? 3 : 4);
    }
  },

  async "each reader that may have reached the queue first polls"(t) {
    const server = await mock(t, {
      async try(): Promise<typeof QUEUED> {
        await until(() => server.count("try") >= 2);
        return QUEUED;
      },
      wait: () => undefined,
    });
    const { start } = worker(t, server.url);
    for (const value of ["1", "2"]) start("a", reader(value));
    await until(() => server.count("wait") === 2);
  },

  async "readers without a session at a quota keep out no other lock"(t) {
    const server = await mock(t, { open: (n) => (n === 1 ? OPENED : refusal(429, "quota")) });
    const { start } = worker(t, server.url);
    await start("a", reader("first")).is("held");
    for (let count = 0; count < 40; count++) start("a", reader("more"));
    await start("b").is("held");
  },

  async "a waiter learns of its grant from the poll of another in its session"(t) {
    let isFree = false;
    const server = await mock(t, {
      open: (count) => (count === 1 ? OPENED : refusal(429, "quota")),
      try: (_, it) => (isFree && it.get("name") === "handler" ? GRANTED : QUEUED),
      wait: (count) => (count === 1 ? until(() => isFree && QUEUED) : undefined),
      renew: () => (isFree ? RENEWED : NO_TOKENS),
    });
    const { servers, start } = worker(t, server.url);
    await start("partition").is("queued");
    // Without room for guesses, the waiter asks only if it has a reason.
    Object.assign(servers.lanes, {
      check: { hasPermit: false, run: (ask: () => unknown) => ask() },
    });
    const handler = start("handler");
    await handler.is("queued");
    isFree = true;
    await handler.is("held");
    await until(() => server.count("renew"));
  },

  async "a request ends on time behind requests that may wait longer"(t) {
    const server = await mock(t, { try: () => undefined });
    const { servers, start } = worker(t, server.url);
    for (let name = 0; name < 8; name++) start(`${name}`);
    servers.timing.timeout = 1;
    for (const name of ["0", "behind the lane"]) {
      assert.match(JSON.stringify(await start(name).outcome()), /no server took the request/);
    }
  },

  async "a request that was never sent says what it has waited for"(t) {
    const server = await mock(t, {
      try: (_, it) => (it.get("name") === "a" ? undefined : GRANTED),
    });
    const { start } = worker(t, server.url);
    const cause = async () => {
      const request = start("a");
      request.hold.command("cancel");
      return JSON.stringify(await request.outcome());
    };
    start("a");
    assert.match(await cause(), /behind other requests.*no server/);
    await start("b").is("held");
    assert.match(await cause(), /behind other requests.*are answering/);
  },

  async "a withdrawal behind others does not blame the servers"(t) {
    const server = await mock(t, {
      try: () => QUEUED,
      wait: () => undefined,
      close: () => undefined,
    });
    const { servers, start } = worker(t, server.url, { lease: 2000 });
    const waiter = start("a");
    await waiter.is("queued");
    servers.releasedAt = Infinity;
    waiter.hold.command("cancel");
    assert.deepEqual(await waiter.outcome(), { type: "busy" });
  },

  async "a holder learns why a renewal is late that began before its grant"(t) {
    const server = await mock(t, {
      try: (): Promise<typeof GRANTED> => until(() => server.count("renew") > 2 && GRANTED),
      renew: () => undefined,
    });
    await worker(t, server.url, { renewalInterval: 1, hedgeDelay: 200 }).start("a").is("stalled");
  },

  async "a probe renews the session of a waiter"(t) {
    const server = await mock(t, {
      try: () => QUEUED,
      wait: () => undefined,
      renew: () => NO_TOKENS,
    });
    const waiter = worker(t, server.url).start("a");
    await waiter.is("queued");
    waiter.hold.command("probe");
    await until(() => server.count("renew"));
  },
};

test("bystanders", { ...PATIENCE, concurrency: true }, async (t) => {
  await Promise.all(Object.entries(CASES).map(([fact, body]) => t.test(fact, body)));
});

test("the next waiter polls as soon as the release is sent", PATIENCE, async (t) => {
  const server: Awaited<ReturnType<typeof mock>> = await mock(t, {
    try: (count) => (count === 1 ? GRANTED : QUEUED),
    wait: () => undefined,
    release: () => until(() => server.count("wait")).then(() => DONE),
  });
  const { start } = worker(t, server.url);
  const holder = start("a");
  await holder.is("held");
  await start("a").is("queued");
  assert.equal(server.count("wait"), 0);
  holder.hold.command("release");
  assert.deepEqual(await holder.outcome(), { type: "released" });
});
