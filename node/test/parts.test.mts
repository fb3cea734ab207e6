/** The parts that need no server. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { now } from "../src/clock";
import { LocalQueue } from "../src/local-queue";
import { HeldLock } from "../src/lock";
import type { Command, Grant, Outcome, Report, Terms } from "../src/messages";
import { RecordWatch } from "../src/record-watch";
import type { Task } from "../src/task";
import { timing } from "../src/timing";
import { HedgeBudget } from "../src/worker/hedge-budget";
import { parseResponse } from "../src/worker/response";
import { Semaphore } from "../src/worker/semaphore";
import { PATIENCE, until } from "./support/programs.mjs";

const TERMS: Terms = {
  parameters: { name: "a" },
  mode: "exclusive",
  waits: true,
  atMostMs: Infinity,
};
const GRANT: Grant = { type: "held", token: 1n, safeUntil: Infinity, endsAt: Infinity };

/** A task whose worker reports only what the test says. */
function fakeTask() {
  const sent: Command[] = [];
  const task: Partial<Task> = {
    keepAlive: () => undefined,
    drain: () => undefined,
    send: (command) => sent.push(command),
    end(command) {
      sent.push(command);
      return Promise.resolve({ type: "cancelled" });
    },
  };
  return { task: task as Task, sent, report: (report: Report) => task.listener?.(report) };
}

function queueOf(count: number, termsOf: (index: number) => Partial<Terms>, timeoutMs = 600_000) {
  const places: (ReturnType<typeof fakeTask> & { terms: Terms; waited: number })[] = [];
  const start = (terms: Terms, waited: number) => {
    const place = { ...fakeTask(), terms, waited };
    places.push(place);
    return place.task;
  };
  const queue = new LocalQueue(timing(10_000, timeoutMs), start, () => undefined);
  const callers = Array.from({ length: count }, (_, index) => {
    const limit = new AbortController();
    const result = queue.acquire({ ...TERMS, ...termsOf(index) }, limit.signal);
    const timeOut = () => {
      limit.abort(new DOMException("timed out", "TimeoutError"));
      return result as Promise<Outcome>;
    };
    return { result, timeOut };
  });
  return { queue, places, callers };
}

test("a holder is told although the worker says nothing", PATIENCE, async () => {
  const { task, sent } = fakeTask();
  const safeUntil = now() + 700;
  const { signal } = new HeldLock(task, TERMS, { ...GRANT, safeUntil }, () => undefined);
  await until(() => signal.aborted);
  assert.ok(now() >= safeUntil);
  assert.deepEqual(sent, ["expire"]);
});

test("callers that come during a read of a record share one more", PATIENCE, async (t) => {
  const reads: ((outcome: Outcome) => void)[] = [];
  const watch = new RecordWatch(() =>
    Object.assign(fakeTask().task, { outcome: new Promise((answer) => reads.push(answer)) }),
  );
  const job = { parameters: { once: "v1" }, lifetimeMs: 86_400_000, keptMs: 86_400_000 };
  let told = 0;
  for (let caller = 0; caller < 3; caller++) t.after(watch.add(TERMS, job, true, () => told++));
  reads[0]?.({ type: "busy" });
  await new Promise(setImmediate);
  reads[1]?.({ type: "done" });
  await new Promise(setImmediate);
  assert.deepEqual({ reads: reads.length, told }, { reads: 2, told: 3 });
});

test("callers that cannot inherit places are passed over, and come last", PATIENCE, async (t) => {
  const start = process.uptime();
  let elapsed = 0;
  t.mock.method(process, "uptime", () => start + elapsed / 1000);
  t.mock.method(Date, "now", () => elapsed);
  const { places, callers } = queueOf(100, (index) => {
    elapsed = index < 90 ? 0 : 100;
    return { atMostMs: index + 1 };
  });
  const order = () => places.map(({ terms }) => terms.atMostMs);
  places[0]?.report({ type: "queued" });
  for (const caller of callers.slice(0, 17)) await caller.timeOut();
  assert.deepEqual(order().slice(21), [22, 23, 91, 92]);
  await until(() => {
    for (const place of places) place.report(GRANT);
    return places.length === 100;
  });
  assert.deepEqual(order().slice(32, 35), [100, 24, 25]);
});

test("a timeout in the backlog says that the lock is held only if a server has", async () => {
  const { places, callers } = queueOf(10, () => ({}));
  assert.equal((await callers[8]?.timeOut())?.type, "failed");
  const outcome = callers[9]?.timeOut();
  await new Promise(setImmediate);
  places[0]?.report({ type: "queued" });
  assert.deepEqual(await outcome, { type: "busy" });
});

test("old news that the lock is held explains no timeout, and answers no try", async () => {
  const { queue, places, callers } = queueOf(10, () => ({}), 1);
  const attempt = () => queue.acquire({ ...TERMS, waits: false }, undefined) as Promise<Outcome>;
  places[0]?.report({ type: "queued" });
  await sleep(300);
  assert.equal((await attempt()).type, "failed");
  assert.equal((await callers[8]?.timeOut())?.type, "failed");
  assert.deepEqual(places[0]?.sent, ["probe"]);
  const outcomes = [attempt(), callers[9]?.timeOut()];
  places[0].report({ type: "queued" });
  for (const outcome of outcomes) assert.deepEqual(await outcome, { type: "busy" });
});

test("the time in the backlog counts against the timeout, while no server responds", async () => {
  const { places } = queueOf(10, () => ({}));
  await sleep(20);
  places[0]?.report({
    type: "ended",
    outcome: { type: "failed", code: "unavailable", message: "" },
  });
  assert.ok(Number(places[8]?.waited) > 10);
  const start = now();
  places[1]?.report(GRANT);
  assert.ok(Number(places[9]?.waited) <= now() - start);
});

test("a caller inherits a place, but not its timeout", async () => {
  const { queue, places, callers } = queueOf(8, () => ({}));
  await sleep(2);
  const heir = queue.acquire(TERMS, undefined);
  void callers[7]?.timeOut();
  places[7]?.report({
    type: "ended",
    outcome: { type: "failed", code: "unavailable", message: "" },
  });
  places[8]?.report({ type: "ended", outcome: { type: "busy" } });
  assert.deepEqual(await heir, { type: "busy" });
});

test("a holder that admits the caller does not explain its timeout", async () => {
  const { places, callers } = queueOf(2, () => ({ mode: "shared" }));
  places[0]?.report(GRANT);
  assert.equal((await callers[1]?.timeOut())?.type, "failed");
});

test("the backlog fails with the request that it has waited behind", PATIENCE, async () => {
  const { places, callers } = queueOf(100, () => ({}), 1);
  const outcome = { type: "failed", code: "unavailable", message: "silence" } as const;
  const start = now();
  await until(() => now() > start + 1);
  places[0]?.report({ type: "ended", outcome });
  assert.equal(await callers[99]?.result, outcome);
});

test("one answer serves the tries that were made before its request", async () => {
  const { places, callers } = queueOf(1000, () => ({ waits: false }));
  for (const place of places) place.report({ type: "ended", outcome: { type: "busy" } });
  assert.deepEqual(await callers[999]?.result, { type: "busy" });
  assert.ok(places.length <= 16);
});

test("a client has at most 1,000 holders of one lock", async () => {
  const { places, callers } = queueOf(1002, () => ({ mode: "shared" }));
  for (const place of places) place.report(GRANT);
  assert.equal(places.length, 1000);
  await ((await callers[0]?.result) as HeldLock).release();
  assert.equal(places.length, 1001);
});

test("an overloaded lane serves the newest first, and now and then the oldest", async (t) => {
  const time = process.uptime();
  t.mock.method(process, "uptime", () => time);
  t.mock.method(Date, "now", () => 0);
  const served = async (givesUp: boolean) => {
    const lane = new Semaphore(1, "adaptive");
    const limit = new AbortController();
    const order: number[] = [];
    const runs = Array.from({ length: 12 }, (_, index) =>
      lane.run(() => Promise.resolve(order.push(index)), index === 1 ? limit.signal : undefined),
    );
    if (givesUp) limit.abort();
    await Promise.allSettled(runs);
    return order.join(" ");
  };
  assert.equal(await served(false), "0 1 2 3 4 5 6 7 8 9 10 11");
  assert.equal(await served(true), "0 11 10 9 8 7 6 5 2 4 3");
});

test("followers and other requests take turns, whichever came first", async () => {
  for (const calls of ["offfoooooo", "ooooooofff"]) {
    const lane = new Semaphore(1);
    let order = "";
    const run = (kind: string) =>
      lane.run(() => Promise.resolve((order += kind)), undefined, kind === "f");
    await Promise.all(Array.from(calls, run));
    assert.equal(order, "ofoofoofoo");
  }
});

test("an adaptive lane starts with 8 permits, and grows unless it is throttled", async () => {
  const lane = new Semaphore(32, "adaptive");
  const peak = async (count: number) => {
    let running = 0;
    const operation = async () => {
      const seen = ++running;
      await Promise.resolve();
      running--;
      return seen;
    };
    const runs = Array.from({ length: count }, () => lane.run(operation));
    return Math.max(...(await Promise.all(runs)));
  };
  assert.equal(await peak(10), 8);
  await peak(200);
  assert.equal(await peak(200), 32);
  lane.throttle(Infinity);
  assert.equal(await peak(200), 4);
});

test("hedges are rationed, unless they get prompt responses", () => {
  const budget = new HedgeBudget(250);
  const hedges = (time: number) =>
    Array.from({ length: 99 }).filter(() => budget.spend(time)).length;
  assert.deepEqual([0, 1000, 60_000].map(hedges), [8, 4, 8]);
  budget.reward();
  assert.equal(hedges(60_000), 4);
  for (let count = 0; count < 99; count++) budget.reward();
  assert.equal(hedges(60_000), 32);
});

test("a response is complete at its last byte, however it is framed", () => {
  const ok = "HTTP/1.1 200 OK\r\n";
  const responses: [string, number, string, boolean][] = [
    [`${ok}Content-Length: 3\r\n\r\näb`, 200, "äb", true],
    [`${ok}content-length:1\r\nConnection: Close\r\n\r\na`, 200, "a", false],
    ["HTTP/1.0 503\r\nContent-Length: 0\r\n\r\n", 503, "", false],
    ["HTTP/1.1 103 Early Hints\r\n\r\nHTTP/1.1 204 No Content\r\n\r\n", 204, "", true],
    [
      `${ok}Transfer-Encoding: chunked\r\n\r\n1;x\r\na\r\n2\r\n\r\n\r\n0\r\n\r\n`,
      200,
      "a\r\n",
      true,
    ],
    [`${ok}Transfer-Encoding: chunked\r\n\r\n0\r\nTrailer: 1\r\n\r\n`, 200, "", true],
  ];
  for (const [text, status, content, isReusable] of responses) {
    const bytes = Buffer.from(text);
    for (let end = 0; end < bytes.length; end++) {
      assert.equal(parseResponse(bytes.subarray(0, end), true), undefined);
    }
    assert.deepEqual(parseResponse(bytes, false), { status, content, isReusable });
    assert.equal(parseResponse(Buffer.from(`${text}more`), false)?.isReusable, false);
  }
  const unframed = Buffer.from(`${ok}\r\na`);
  assert.equal(parseResponse(unframed, false), undefined);
  assert.deepEqual(parseResponse(unframed, true), { status: 200, content: "a", isReusable: false });
  for (const text of [
    "SSH-2.0",
    "HTTP/1.1 OK\r\n\r\n",
    ok + "x".repeat(20_000),
    `${ok}Content-Length: -1\r\n\r\n`,
    `${ok}Transfer-Encoding: chunked\r\n\r\n-5\r\n`,
  ]) {
    assert.throws(() => parseResponse(Buffer.from(text), false), /not an HTTP response/);
  }
});
