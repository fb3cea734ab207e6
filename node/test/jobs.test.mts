/** Jobs that succeed once. The contract's table has the faults of the servers. */

import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { Client, type Job, type OncePerOptions } from "lockservice";

import { DONE, mock, NO_TOKENS, refusal, type Response } from "./support/mock.mjs";
import { PATIENCE, until } from "./support/programs.mjs";
import { ENGINES, Servers } from "./support/servers.mjs";

const HOUR = 3_600_000;
const SKIPPED = { ran: false };
const RAN = { ran: true, value: "ran" };

const succeed = () => "ran";
const never = () => assert.fail("the job has begun");

for (const engine of ENGINES) {
  test(`jobs of a ${engine}`, { ...PATIENCE, concurrency: true }, async (t) => {
    const servers = await Servers.start(t, engine);
    const locks = servers.client();
    const cases: Promise<void>[] = [];
    const it = (fact: string, body: (name: string) => Promise<void>) => {
      cases.push(t.test(fact, () => body(fact)));
    };

    it("of many candidates, one runs after each that throws", async (name) => {
      let runs = 0;
      const job = () => (++runs < 3 ? Promise.reject(new Error("failed")) : "ran");
      const candidates = Array.from({ length: 30 }, () => locks.once(name, "key", job));
      const outcomes = await Promise.all(candidates.map((it) => it.catch(String)));
      const expected = ["Error: failed", "Error: failed", RAN, ...Array<object>(27).fill(SKIPPED)];
      assert.deepEqual(outcomes, expected);
      assert.ok(await servers.isFree(name));
    });

    it("a period is shared with lockc, in both directions", async (name) => {
      await servers.lockc("run", "--once-per=1h", "--at=@3600", name, "--", "true");
      assert.deepEqual(
        await locks.oncePer(name, HOUR, { at: new Date(2 * HOUR - 1) }, never),
        SKIPPED,
      );
      const at = new Date(2 * HOUR + 1);
      const outcome = await locks.oncePer(name, HOUR, { at }, (job) => job.period);
      assert.deepEqual(outcome, { ran: true, value: new Date(2 * HOUR) });
      await servers.lockc("run", "--once-per=1h", "--at=@7200", name, "--", "false");
    });

    it("a success can be remembered forever", async (name) => {
      assert.deepEqual(await locks.once(name, "v 1", { rememberMs: Infinity }, succeed), RAN);
      assert.match(await servers.lockc("show", `${name}/.once/v 1`, "--json"), /remember=forever/);
    });

    it("a job that is broken or overdue records nothing", async (name) => {
      const lost = { code: "lost", mayHaveHappened: true };
      const broken = locks.once(name, "key", (job) => servers.break(job));
      await assert.rejects(broken, lost);
      const hang = async ({ signal }: Job) => signal.aborted || once(signal, "abort");
      const overdue = locks.once(name, "key", { atMostMs: 1000 }, hang);
      await assert.rejects(overdue, { code: "lost" });
      assert.deepEqual(await locks.once(name, "key", succeed), RAN);
    });

    it("a signal ends the wait, and a job that is done does not wait", async (name) => {
      await locks.once(name, "done", succeed);
      await using lock = await locks.acquire(name);
      const aborter = new AbortController();
      const waiting = locks.once(lock.name, "due", { signal: aborter.signal }, never);
      await servers.queued(name, 1);
      assert.deepEqual(await locks.once(name, "done", never), SKIPPED);
      aborter.abort(new Error("gave up"));
      await assert.rejects(waiting, /gave up/);
      await servers.queued(name, 0);
    });

    it("a caller without a place in the queue learns of a success", async (name) => {
      await servers.lockc("run", "--once=early", name, "--", "true");
      const other = servers.client({ name: "other" });
      const lock = await other.acquire(name);
      const runs = other.once(name, "late", succeed);
      await servers.queued(name, 1);
      const blocker = other.acquire(name);
      await servers.queued(name, 2);
      const waiters = Array.from({ length: 8 }, () => locks.request(name, succeed));
      const waiting = locks.once(name, "late", { rememberMs: 1000 }, never);
      const limit = new AbortController();
      const limited = locks.once(name, "late", { signal: limit.signal }, never);
      // The reads are made in order, so those for the two callers above have found nothing.
      assert.deepEqual(await locks.once(name, "early", never), SKIPPED);
      await lock.release();
      assert.deepEqual([await runs, await waiting], [RAN, SKIPPED]);
      limit.abort(new DOMException("too late", "TimeoutError"));
      assert.deepEqual(await limited, SKIPPED);
      await (await blocker).release();
      await Promise.all(waiters);
    });

    it("bad arguments are named", async (name) => {
      const cases: [number, OncePerOptions, RegExp][] = [
        [1500, {}, /`periodMs`/],
        [367 * 24 * HOUR, {}, /period must be/],
        [HOUR, { at: new Date(NaN) }, /`at`/],
        [HOUR, { at: 1_933_124_400 }, /`at`/],
        [HOUR, { rememberMs: 0 }, /`rememberMs`/],
        [HOUR, { rememberMs: 1000 }, /`remember`/],
        [HOUR, { ifAvailable: true } as OncePerOptions, /`ifAvailable`/],
      ];
      for (const [period, options, message] of cases) {
        const outcome = locks.oncePer(name, period, options, never);
        await assert.rejects(outcome, { code: "invalid", message });
      }
      await assert.rejects(locks.once(name, "", never), { code: "invalid", message: /key/ });
    });
    await Promise.all(cases);
  });
}

test("an older server is named, and the job does not begin", PATIENCE, async (t) => {
  const error = (status: number, message: string): Response => [
    status,
    JSON.stringify({ error: "any", message }),
  ];
  const old = await mock(t, { try: () => error(400, "unknown parameter `at`") });
  await assert.rejects(new Client({ urls: old.url }).oncePer("job", HOUR, never), {
    code: "unavailable",
    message: new RegExp(`${old.url} must be upgraded`),
  });
  const mixed = await mock(t, { try: () => error(501, "member 2 must be upgraded") });
  const outcome = new Client({ urls: mixed.url }).once("job", "key", never);
  await assert.rejects(outcome, { code: "unavailable", message: /"job": member 2 must be/ });
});

test("a recording outlasts the lease, unless a timeout was set", PATIENCE, async (t) => {
  let isDown = true;
  const record = () => (isDown ? refusal(503, "not_ready") : DONE);
  const { url, count } = await mock(t, { record });
  const patient = new Client({ urls: url, leaseMs: 5000 }).once("job", "key", succeed);
  await until(() => count("record") > 0);
  const limited = new Client({ urls: url, leaseMs: 6000, timeoutMs: 6000 });
  await assert.rejects(limited.once("job", "key", succeed), {
    code: "unavailable",
    mayHaveHappened: true,
    message: /succeeded, but may run again/,
  });
  isDown = false;
  assert.deepEqual(await patient, RAN);
});

test("closing the client leaves a recording a moment", PATIENCE, async (t) => {
  const record = async () => {
    void locks.close();
    return sleep(20, DONE);
  };
  const locks: Client = new Client({ urls: (await mock(t, { record })).url });
  assert.deepEqual(await locks.once("job", "key", succeed), RAN);
});

test("closing the client ends a recording that gets no response", PATIENCE, async (t) => {
  const { url, count } = await mock(t, { record: () => undefined });
  const locks = new Client({ urls: url });
  const error = { mayHaveHappened: true, message: /not confirmed: the client is closed/ };
  const rejected = assert.rejects(locks.once("job", "key", succeed), error);
  await until(() => count("record") > 0);
  await locks.close();
  await rejected;
});

test("a session asks for a job only once, as a late copy could free it", PATIENCE, async (t) => {
  const done: Response = [208, '{"done": true}'];
  const { url, sessions } = await mock(t, { try: () => done, renew: () => NO_TOKENS });
  const locks = new Client({ urls: url });
  const used = new Set<unknown>();
  t.mock.method(sessions, "add", (session: unknown) => used.add(session));
  for (const key of ["one", "other"])
    assert.deepEqual(await locks.once("job", key, never), SKIPPED);
  assert.equal(used.size, 2);
});
