/** Jobs that succeed once. The contract's table has the faults of the servers. */

import assert from "node:assert/strict";
import { getEventListeners, once } from "node:events";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { Client, type Job, type OnceOptions, type OncePerOptions } from "lockservice";

import { termsOfPeriod } from "../src/job";
import { WaitLimit } from "../src/wait-limit";
import {
  DONE,
  GRANTED,
  HELD,
  mock,
  NO_TOKENS,
  QUEUED,
  refusal,
  type Response,
} from "./support/mock.mjs";
import { PATIENCE, until } from "./support/programs.mjs";
import { ENGINES, freeAddresses, Servers } from "./support/servers.mjs";

const HOUR = 3_600_000;
const DAY = { rememberMs: 24 * HOUR };
const SKIPPED = { ran: false };
const RAN = { ran: true, value: "ran" };
const RECORDED: Response = [208, '{"done": true}'];
const AWAY = refusal(503, "not_ready");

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
      const candidates = Array.from({ length: 30 }, () => locks.once(name, "key", DAY, job));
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
      const broken = locks.once(name, "key", DAY, (job) => servers.break(job));
      await assert.rejects(broken, lost);
      const hang = async ({ signal }: Job) => signal.aborted || once(signal, "abort");
      const overdue = locks.once(name, "key", { ...DAY, atMostMs: 1000 }, hang);
      await assert.rejects(overdue, { code: "lost" });
      assert.deepEqual(await locks.once(name, "key", DAY, succeed), RAN);
    });

    it("a signal ends the wait, and a job that is done does not wait", async (name) => {
      await locks.once(name, "done", DAY, succeed);
      await using lock = await locks.acquire(name);
      const aborter = new AbortController();
      const waiting = locks.once(lock.name, "due", { ...DAY, signal: aborter.signal }, never);
      await servers.queued(name, 1);
      assert.deepEqual(await locks.once(name, "done", DAY, never), SKIPPED);
      aborter.abort(new Error("gave up"));
      await assert.rejects(waiting, /gave up/);
      await servers.queued(name, 0);
    });

    it("a caller without a place in the queue learns of a success", async (name) => {
      await servers.lockc("run", "--once=early", "--remember=1d", name, "--", "true");
      const other = servers.client({ name: "other" });
      const lock = await other.acquire(name);
      const runs = other.once(name, "late", DAY, succeed);
      await servers.queued(name, 1);
      const blocker = other.acquire(name);
      await servers.queued(name, 2);
      const waiters = Array.from({ length: 8 }, () => locks.request(name, succeed));
      const waiting = locks.once(name, "late", { rememberMs: 1000 }, never);
      const limit = new AbortController();
      const limited = locks.once(name, "late", { ...DAY, signal: limit.signal }, never);
      // The reads are made in order, so those for the two callers above have found nothing.
      assert.deepEqual(await locks.once(name, "early", DAY, never), SKIPPED);
      await lock.release();
      assert.deepEqual([await runs, await waiting], [RAN, SKIPPED]);
      limit.abort(new DOMException("too late", "TimeoutError"));
      assert.deepEqual(await limited, SKIPPED);
      await (await blocker).release();
      await Promise.all(waiters);
    });

    it("a generator is refused, as its work has not begun", async (name) => {
      function* plain() {
        yield never();
      }
      async function* later() {
        yield await sleep(0, "work");
      }
      for (const generator of [plain, later] as (() => unknown)[]) {
        for (const callback of [generator, () => generator()]) {
          const refused = { code: "invalid", mayHaveHappened: callback !== generator };
          await assert.rejects(locks.once(name, "key", DAY, callback), refused);
          await assert.rejects(locks.request(name, callback), refused);
        }
      }
      assert.deepEqual(await locks.once(name, "key", DAY, succeed), RAN);
    });

    it("a promise of a generator is a result like any other", async (name) => {
      function* pages(rows: number[]) {
        yield* rows;
      }
      const load = async () => pages(await sleep(0, [1, 2]));
      assert.deepEqual([...(await locks.request(name, load))], [1, 2]);
      const outcome = await locks.once(name, "key", DAY, load);
      assert.deepEqual(outcome.ran && [...outcome.value], [1, 2]);
      assert.deepEqual(await locks.once(name, "key", DAY, never), SKIPPED);
    });

    it("`waitMs` ends a wait, and leaves no listener", async (name) => {
      await using lock = await locks.acquire(name);
      const { signal } = new AbortController();
      // On a busy machine, the limit may end before the servers have answered.
      await until(async () => {
        const waiting = locks.once(lock.name, "key", { ...DAY, waitMs: 500, signal }, never);
        return /^TimeoutError.*`waitMs` of 500/.test(await waiting.then(never, String));
      });
      assert.deepEqual(getEventListeners(signal, "abort"), []);
    });

    it("bad arguments are named", async (name) => {
      const cases: [number, OncePerOptions, RegExp][] = [
        [1500, {}, /`periodMs`/],
        [367 * 24 * HOUR, {}, /period must be/],
        [HOUR, { at: new Date(NaN) }, /`at`/],
        [HOUR, { at: 1_933_124_400 }, /`at`/],
        [HOUR, { waitMs: 0 }, /`waitMs`/],
        [HOUR, { rememberMs: 0 }, /`rememberMs`/],
        [HOUR, { rememberMs: 1000 }, /`remember`/],
        [HOUR, { ifAvailable: true } as OncePerOptions, /`ifAvailable`/],
      ];
      for (const [period, options, message] of cases) {
        const outcome = locks.oncePer(name, period, options, never);
        await assert.rejects(outcome, { code: "invalid", message });
      }
      await assert.rejects(locks.once(name, "", DAY, never), { code: "invalid", message: /key/ });
    });
    await Promise.all(cases);
  });
}

test("a key without `rememberMs` is refused before any request", PATIENCE, async (t) => {
  const { url, steps } = await mock(t);
  const locks = new Client({ urls: url });
  const refused = { code: "invalid", message: /`rememberMs`: `Infinity` .* `86_400_000`/ };
  // @ts-expect-error: the options are required
  await assert.rejects(locks.once("job", "key", never), refused);
  // @ts-expect-error: `rememberMs` is required
  await assert.rejects(locks.once("job", "key", { waitMs: HOUR }, never), refused);
  assert.deepEqual(steps, []);
});

test("a recording outlasts the lease, unless a timeout was set", PATIENCE, async (t) => {
  let isDown = true;
  const record = () => (isDown ? refusal(503, "not_ready") : DONE);
  const { url, count } = await mock(t, { record });
  const patient = new Client({ urls: url, leaseMs: 5000 }).once("job", "key", DAY, succeed);
  await until(() => count("record") > 0);
  const limited = new Client({ urls: url, leaseMs: 6000, timeoutMs: 6000 });
  await assert.rejects(limited.once("job", "key", DAY, succeed), {
    code: "unavailable",
    mayHaveHappened: true,
    message: /succeeded, but may run again/,
  });
  isDown = false;
  assert.deepEqual(await patient, RAN);
});

test("a session asks for a job only once, as a late copy could free it", PATIENCE, async (t) => {
  const { url, sessions } = await mock(t, { try: () => RECORDED, renew: () => NO_TOKENS });
  const locks = new Client({ urls: url });
  const used = new Set<unknown>();
  t.mock.method(sessions, "add", (session: unknown) => used.add(session));
  for (const key of ["one", "other"])
    assert.deepEqual(await locks.once("job", key, DAY, never), SKIPPED);
  assert.equal(used.size, 2);
});

test("in an outage, a job ends by `waitMs`, its record or `timeoutMs`", PATIENCE, async (t) => {
  const { url } = await mock(t, { open: () => AWAY });
  const locks = new Client({ urls: url, timeoutMs: 200 });
  const lasts = async (options: Partial<OnceOptions>, least: number) => {
    const start = performance.now();
    await assert.rejects(locks.once("job", "key", { ...DAY, ...options }, never), {
      code: "unavailable",
    });
    assert.ok(performance.now() - start >= least, JSON.stringify(options));
  };
  await Promise.all([
    lasts({}, 0),
    lasts({ waitMs: 1000 }, 900),
    lasts({ waitMs: HOUR, rememberMs: 3000 }, 1200),
  ]);
});

test("a job that keeps trying warns once, with the cause", PATIENCE, async (t) => {
  const warn = t.mock.method(process, "emitWarning", () => undefined);
  const causes = {
    ECONNREFUSED: `http://${String(await freeAddresses(1))}`,
    SSL: (await mock(t)).url.replace("http:", "https:"),
  };
  const check = async ([cause, urls]: [string, string], index: number) => {
    await using locks = new Client({ urls, timeoutMs: 3000 });
    const name = `misdirected ${index}`;
    await assert.rejects(locks.once(name, "key", { ...DAY, waitMs: 10_000 }, never));
    const messages = warn.mock.calls.map((call) => String(call.arguments[0]));
    const warnings = messages.filter((it) => it.includes(name));
    assert.equal(warnings.length, 1);
    assert.match(String(warnings), new RegExp(`${urls}: .*${cause}`));
  };
  await Promise.all(Object.entries(causes).map(check));
});

test("an attempt must end within half of the record's lifetime", () => {
  const outage = { type: "failed", code: "unavailable", message: "", isTransient: true } as const;
  for (const [period, half] of [
    [HOUR, HOUR],
    [24 * HOUR, 24 * HOUR],
    [48 * HOUR, 48 * HOUR],
  ] as const) {
    const limit = new WaitLimit(Infinity, termsOfPeriod(period, new Date(0), {}));
    assert.ok(limit.shouldRetry(outage, 0.99 * half));
    assert.ok(!limit.shouldRetry(outage, 1.01 * half));
    limit.end();
  }
});

test("the outage of a waiter with `waitMs` counts from its last contact", PATIENCE, async (t) => {
  let [acquire, renewal] = [QUEUED, NO_TOKENS];
  const { url, count } = await mock(t, {
    try: () => acquire,
    wait: () => sleep(100, acquire),
    renew: () => renewal,
  });
  const locks = new Client({ urls: url, leaseMs: 2000, timeoutMs: 2000 });
  const outcome = locks.once("job", "key", { waitMs: HOUR, rememberMs: 16_000 }, never);
  // Counted from the call, the outage would leave no time for a second attempt.
  await until(() => count("renew") >= 9);
  const witness = locks.request("job", never);
  [acquire, renewal] = [AWAY, AWAY];
  await assert.rejects(witness, { code: "unavailable" });
  await sleep(1000);
  acquire = RECORDED;
  assert.deepEqual(await outcome, SKIPPED);
});

test("a wait that ends does not trust an older read of the record", PATIENCE, async (t) => {
  const [first, second] = [new AbortController(), new AbortController()];
  const timeout = new DOMException("too late", "TimeoutError");
  const { url, count } = await mock(t, {
    try(_, parameters) {
      if (parameters.has("poll")) return QUEUED;
      if (second.signal.aborted) return RECORDED;
      second.abort(timeout);
      return sleep(500, HELD);
    },
    wait: () => undefined,
    renew: () => NO_TOKENS,
  });
  const locks = new Client({ urls: url });
  const early = locks.once("job", "key", { ...DAY, signal: first.signal }, never).catch(String);
  const late = locks.once("job", "key", { ...DAY, signal: second.signal }, never);
  await until(() => count("renew") >= 2);
  first.abort(timeout);
  assert.deepEqual(await late, SKIPPED);
  await early;
});

test("a job that is done frees a grant that a shared session has kept", PATIENCE, async (t) => {
  let isFull = false;
  const { url, count } = await mock(t, {
    open: (number) => (isFull ? refusal(429, "quota") : [201, `{"session": "s${number}"}`]),
    try: (_, parameters) =>
      parameters.has("once") ? [208, '{"done": true, "held_token": 7}'] : GRANTED,
  });
  await using locks = new Client({ urls: url });
  await locks.acquire("other");
  isFull = true;
  assert.deepEqual(await locks.once("job", "key", DAY, never), SKIPPED);
  await until(() => count("release") > 0);
});

for (const engine of ENGINES) {
  test(
    `each end of a job is reported, also after a failover of a ${engine}`,
    PATIENCE,
    async (t) => {
      const servers = await Servers.start(t, engine);
      const locks = servers.client();
      const untilAborted = ({ signal }: Job) => once(signal, "abort");
      await locks.once("succeeded", "key", DAY, succeed);
      await assert.rejects(locks.once("failed", "key", DAY, () => Promise.reject(new Error("no"))));
      await assert.rejects(locks.once("hung", "key", { ...DAY, atMostMs: 500 }, untilAborted));
      await locks.request("plain", succeed);
      const closing = servers.client();
      const stop = (job: Job) => Promise.all([untilAborted(job), closing.close()]);
      await assert.rejects(closing.once("stopped", "key", DAY, stop));
      await until(() => servers.isFree("stopped"));
      servers.programs[await servers.leader()]?.child.kill("SIGKILL");

      type Listed = { name: string; last_run: { outcome: string } }[];
      const printed = await servers.lockc("--timeout=60s", "jobs", "--json");
      const listed = JSON.parse(printed) as { jobs: Listed; without_success: Listed };
      const jobs = [...listed.jobs, ...listed.without_success];
      assert.deepEqual(Object.fromEntries(jobs.map((it) => [it.name, it.last_run.outcome])), {
        succeeded: "succeeded",
        failed: "failed",
        hung: "at_most",
        stopped: "stopped",
      });
    },
  );
}
