/** Bursts at slow servers. In a file of their own, they delay the worker of no other test. */

import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { Client } from "lockservice";

import { GRANTED, mock, RENEWED, TOKEN } from "./support/mock.mjs";
import { PATIENCE, until } from "./support/programs.mjs";

const client = (urls: string, { timeoutMs = 600_000 } = {}) =>
  new Client({ urls, leaseMs: 600_000, timeoutMs });

const CASES: Record<string, (t: TestContext) => Promise<void>> = {
  async "requests that hang are few, are seldom hedged, and delay no renewal"(t) {
    const isLeader = (parameters: URLSearchParams) => parameters.get("name") === "leader";
    const server = await mock(t, { try: (_, it) => (isLeader(it) ? GRANTED : undefined) });
    await using locks = client(server.url);
    const leader = await locks.acquire("leader");
    void Promise.allSettled(Array.from({ length: 1000 }, (_, index) => locks.acquire(`${index}`)));
    const start = performance.now();
    await until(() => server.count("try") > 8);
    const renewals = server.count("renew");
    await until(() => server.count("renew") > renewals + 16);
    const hedges = server.count("try") - 1 - 8;
    assert.ok(hedges <= 32 + 8 + (performance.now() - start) / 1000, `${hedges} hedges`);
    await leader.release();
  },

  async "fewer acquires are sent while a renewal is late"(t) {
    const names = new Set<string | null>();
    const server = await mock(t, {
      try: (_, parameters) => (names.add(parameters.get("name")).size === 1 ? GRANTED : undefined),
      renew: () => undefined,
    });
    await using locks = client(server.url);
    await locks.acquire("leader");
    await until(() => server.count("renew") > 1);
    void Promise.allSettled(Array.from({ length: 32 }, (_, index) => locks.acquire(`${index}`)));
    await until(() => names.size >= 1 + 4 && server.count("try") > 2 * names.size);
    assert.equal(names.size, 1 + 4);
  },

  async "a burst may take longer than the timeout, while the servers answer"(t) {
    const server = await mock(t, { try: () => sleep(2500, GRANTED) });
    const locks = client(server.url, { timeoutMs: 15_000 });
    const read = () => locks.request("a", { mode: "shared" }, (lock) => lock.token);
    assert.deepEqual(await Promise.all(Array.from({ length: 8 }, read)), Array(8).fill(TOKEN));
  },

  async "locks share 12 sessions at slow servers"(t) {
    const server = await mock(t, {
      open: (count) => sleep(300, [201, `{"session": "${count}"}`]),
      renew: () => sleep(300, RENEWED),
    });
    await using locks = client(server.url);
    await Promise.all(Array.from({ length: 40 }, (_, index) => locks.acquire(`${index}`)));
    assert.equal(server.sessions.size, 12);
  },
};

test("load", { ...PATIENCE, concurrency: true }, async (t) => {
  await Promise.all(Object.entries(CASES).map(([fact, body]) => t.test(fact, body)));
});
