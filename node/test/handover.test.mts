/** A lock passes to the next waiter in one round trip, and the requests settle in order. */

import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { Client, type LockOptions } from "lockservice";

import { Grants } from "../src/worker/grants";
import { DONE, GRANTED, mock, NO_TOKENS, QUEUED, RENEWED } from "./support/mock.mjs";
import { PATIENCE, until } from "./support/programs.mjs";
import { ENGINES, Servers } from "./support/servers.mjs";

const client = (urls: string) => new Client({ urls, leaseMs: 600_000, timeoutMs: 600_000 });

/** A server that grants the first session and queues the others. No renewal wakes a waiter. */
async function contended(t: TestContext, handlers: Parameters<typeof mock>[1]) {
  let holder: unknown;
  return mock(t, {
    try: (_, __, { "lock-session": it }) => ((holder ??= it) === it ? GRANTED : QUEUED),
    renew: (_, __, { "lock-session": it }) => (holder === it ? RENEWED : NO_TOKENS),
    ...handlers,
  });
}

/** Hands a lock on, with a grant that overtakes the response to the release. */
async function overtake(
  t: TestContext,
  first: LockOptions,
  second: LockOptions,
  then?: () => void,
) {
  const server: Awaited<ReturnType<typeof mock>> = await contended(t, {
    wait: () => until(() => server.count("release")).then(() => GRANTED),
    release: () => until(() => server.answered.includes("wait")).then(() => sleep(50, DONE)),
  });
  await using locks = client(server.url);
  const events: string[] = [];
  await Promise.allSettled([
    locks
      .request("a", first, () => until(() => server.count("try") > 1))
      .then(() => {
        events.push("settled");
        then?.();
      }),
    locks.request("a", second, () => events.push("begun")),
  ]);
  return events;
}

test("a poll asks for its grant by a header", PATIENCE, async (t) => {
  let poll: unknown;
  const server = await mock(t, {
    try: () => QUEUED,
    wait: (_, parameters, { prefer }) => ((poll = [prefer, ...parameters.keys()]), GRANTED),
  });
  await using locks = client(server.url);
  await locks.acquire("a");
  assert.deepEqual(poll, ["grant", "poll", "name", "wait"]);
});

test("the next waiter gets its lock although a release has no response", PATIENCE, async (t) => {
  let hasNext = false;
  const server = await contended(t, { release: () => until(() => hasNext).then(() => DONE) });
  await using locks = client(server.url);
  const first = locks.request("a", () => until(() => server.count("try") > 1));
  await locks.acquire("a");
  hasNext = true;
  await first;
});

test("a request settles before the callback for which it made room", PATIENCE, async (t) => {
  const pairs: [LockOptions, LockOptions][] = [
    [{}, {}],
    [{ mode: "shared" }, {}],
    [{}, { mode: "shared" }],
    [{ permits: 2, weight: 2 }, { permits: 2 }],
  ];
  for (const pair of pairs) assert.deepEqual(await overtake(t, ...pair), ["settled", "begun"]);
});

test("a request that has settled can still abort the next one", PATIENCE, async (t) => {
  const aborter = new AbortController();
  const events = await overtake(t, {}, { signal: aborter.signal }, aborter.abort.bind(aborter));
  assert.deepEqual(events, ["settled"]);
});

test("a grant waits neither for a release beside it, nor for a holder that was broken", () => {
  for (const [permits, isLeaving, expected] of [
    ["2", true, true],
    ["1", false, true],
    ["1", true, false],
  ] as const) {
    const parameters = { name: "a", permits };
    const terms = { parameters, mode: "permits", waits: true, atMostMs: Infinity } as const;
    const [grants, next] = [new Grants(), { terms, isLeaving: false }];
    let isResumed = false;
    grants.add({ terms, isLeaving });
    grants.add(next);
    grants.whenUnblocked(next, () => (isResumed = true));
    assert.equal(isResumed, expected);
  }
});

test("a poll that went with a release to a hung server is sent again", PATIENCE, async (t) => {
  const server = await contended(t, {
    wait: (count) => (count === 1 ? undefined : GRANTED),
    release: (count) => (count === 1 ? undefined : DONE),
  });
  await using locks = client(server.url);
  const first = locks.request("a", () => until(() => server.count("try") > 1));
  await Promise.all([first, locks.acquire("a")]);
  // The poll's own hedge would come later, and has no `wait`.
  assert.ok(!server.steps.includes("try", server.steps.indexOf("wait")), server.steps.join());
});

for (const engine of ENGINES) {
  test(`${engine}: the order holds if a release and a grant come together`, PATIENCE, async (t) => {
    const servers = await Servers.start(t, engine);
    await using locks = servers.client({ leaseMs: 10_000 });
    await using other = await locks.acquire("other");
    for (const aborts of [false, true]) {
      const aborter = new AbortController();
      const events: string[] = [];
      const first = await locks.acquire("a");
      const next = locks.request("a", { signal: aborter.signal }, () => events.push("begun"));
      await servers.queued("a", 1);
      const released = first.release().then(async () => {
        // An application's own layers take further turns.
        for (let turn = 0; turn < 20; turn++) await Promise.resolve();
        events.push("settled");
        if (aborts) aborter.abort();
      });
      // The order goes to the worker, and both of its reports wait while this thread is blocked.
      for (let turn = 0; turn < 20; turn++) await Promise.resolve();
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 500);
      other.signal.throwIfAborted();
      await Promise.allSettled([released, next]);
      assert.deepEqual(events, aborts ? ["settled"] : ["settled", "begun"]);
    }
    await locks.request("a", () => undefined);
  });

  test(`${engine}: each request settles before the next one begins`, PATIENCE, async (t) => {
    const servers = await Servers.start(t, engine);
    await using locks = servers.client({ leaseMs: 10_000 });
    const first = await locks.acquire("a");
    const numbers = [0, 1, 2, 3, 4, 5, 6, 7];
    const events: string[] = [];
    const requests = numbers.map(async (number) => {
      await locks.request("a", () => events.push(`${number} begun`));
      events.push(`${number} settled`);
    });
    await servers.queued("a", numbers.length);
    await Promise.all([first.release(), ...requests]);
    const expected = numbers.flatMap((it) => [`${it} begun`, `${it} settled`]);
    assert.deepEqual(events, expected);
  });
}
