/** `waitMs`: a server decides the race between a grant and the limit. */

import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { Client } from "lockservice";

import {
  GRANTED,
  HELD,
  mock,
  NO_TOKENS,
  OPENED,
  QUEUED,
  refusal,
  type Response,
  TOKEN,
} from "./support/mock.mjs";
import { PATIENCE, until } from "./support/programs.mjs";
import { ENGINES, LONG_LEASE_MS, Servers } from "./support/servers.mjs";

const LIMIT = { waitMs: 1000 };
const LEASES = [10_000, 11_000];

/** Repeats `attempt`, as on a busy machine a limit may end before the servers have answered. */
async function eventually(attempt: () => Promise<void>): Promise<void> {
  for (let retries = 4; retries > 0; retries--) {
    if (
      await attempt().then(
        () => true,
        () => false,
      )
    )
      return;
  }
  await attempt();
}

/** A held lock. Acquires that are no polls get `decide`, and `waits` has the `wait` of each. */
async function contended(t: TestContext, decide: () => Response) {
  const waits: number[] = [];
  const acquire = async (_: number, parameters: URLSearchParams) => {
    const wait = parseInt(parameters.get("wait") ?? "0");
    await sleep(wait + 2);
    if (parameters.has("poll")) return QUEUED;
    waits.push(wait);
    return decide();
  };
  return { waits, ...(await mock(t, { try: acquire, wait: acquire, renew: () => NO_TOKENS })) };
}

test("at the end of `waitMs`", { ...PATIENCE, concurrency: true }, async (t) => {
  const cases: Promise<void>[] = [];
  const it = (fact: string, body: () => Promise<void>) => {
    cases.push(t.test(fact, () => eventually(body)));
  };

  for (const leaseMs of LEASES) {
    it(`a request takes its grant, with a lease of ${leaseMs}`, async () => {
      const { url, waits } = await contended(t, () => GRANTED);
      await using locks = new Client({ urls: url, leaseMs });
      assert.equal(await locks.request("a", LIMIT, (lock) => lock.token), TOKEN);
      // A plain wait would hold the lock for a frozen process, for its whole lease.
      assert.deepEqual(waits.map(Boolean), [leaseMs <= 10_000]);
    });

    it(`a job takes its grant, with a lease of ${leaseMs}`, async () => {
      await using locks = new Client({ urls: (await contended(t, () => GRANTED)).url, leaseMs });
      const options = { ...LIMIT, rememberMs: Infinity };
      assert.deepEqual(await locks.once("a", "key", options, () => 7), { ran: true, value: 7 });
    });

    it(`the session and its connections stay, with a lease of ${leaseMs}`, async () => {
      const { url, count, dropped } = await contended(t, () => HELD);
      await using locks = new Client({ urls: url, leaseMs });
      await assert.rejects(locks.acquire("a", LIMIT), { name: "TimeoutError" });
      await assert.rejects(locks.acquire("a", LIMIT), { name: "TimeoutError" });
      assert.deepEqual([count("open"), dropped], [1, []]);
    });

    it(`silence is the cause, and the place is freed, with a lease of ${leaseMs}`, async () => {
      const { url, sessions } = await contended(t, () => undefined);
      await using locks = new Client({ urls: url, leaseMs, timeoutMs: LONG_LEASE_MS });
      await assert.rejects(locks.acquire("a", LIMIT), { code: "unavailable" });
      await until(() => sessions.size === 0);
    });
  }

  it("a poll that hangs is dropped, and its session is closed", async () => {
    const { url, count } = await mock(t, {
      try: (_, parameters) => (parameters.has("poll") ? QUEUED : HELD),
      wait: () => undefined,
    });
    await using locks = new Client({ urls: url, leaseMs: LONG_LEASE_MS });
    await assert.rejects(locks.acquire("a", LIMIT), { name: "TimeoutError" });
    await until(() => count("close") > 0);
  });

  it("a waiter that shares the session of a plain wait asks for its own lock", async () => {
    let asks = 0;
    const beforeTheLimit = AbortSignal.timeout(2000);
    const acquire = (_: number, parameters: URLSearchParams) => {
      // Trusting the session's poll, it would ask at doubling intervals: 8 times in 2 s.
      if (parameters.get("name") === "b") return ++asks > 16 ? GRANTED : QUEUED;
      return parameters.has("poll") ? QUEUED : undefined;
    };
    const { url, count } = await mock(t, {
      open: (number) => (number === 1 ? OPENED : refusal(429, "quota")),
      try: acquire,
      wait: acquire,
      renew: () => NO_TOKENS,
    });
    await using locks = new Client({ urls: url });
    locks.acquire("a", { waitMs: 2400 }).catch(() => undefined);
    await until(() => count("wait") > 0);
    assert.equal((await locks.acquire("b", { signal: beforeTheLimit })).token, TOKEN);
  });

  it("a signal still gives the grant back", async () => {
    const aborter = new AbortController();
    const { url, sessions } = await contended(t, () => {
      aborter.abort();
      return GRANTED;
    });
    await using locks = new Client({ urls: url, leaseMs: LONG_LEASE_MS });
    await assert.rejects(locks.acquire("a", { ...LIMIT, signal: aborter.signal }), {
      name: "AbortError",
    });
    await until(() => sessions.size === 0);
  });

  it("closing the client still rejects the request", async () => {
    const { url } = await contended(t, () => {
      void locks.close();
      return GRANTED;
    });
    const locks: Client = new Client({ urls: url, leaseMs: LONG_LEASE_MS });
    await assert.rejects(locks.acquire("a", LIMIT), { code: "invalid" });
  });

  it("a try that is refused yields null", async () => {
    await using locks = new Client({ urls: (await contended(t, () => HELD)).url });
    assert.equal(await locks.acquire("a", { waitMs: 1, ifAvailable: true }), null);
  });

  await Promise.all(cases);
});

for (const engine of ENGINES) {
  test(`on a ${engine}, \`waitMs\` ends only its own request`, PATIENCE, async (t) => {
    const servers = await Servers.start(t, engine);
    const check = async (leaseMs: number) => {
      await using locks = servers.client({ leaseMs });
      await using holder = await servers.client().acquire(`lease ${leaseMs}`);
      const timeOut = () =>
        assert.rejects(locks.acquire(holder.name, LIMIT), /^TimeoutError.*`waitMs` of 1000/);
      await Promise.all([timeOut(), timeOut()]);
      assert.deepEqual((await servers.show(holder.name)).queue, []);

      // More than have places, so that places are inherited.
      const hasty = Array.from({ length: 3 }, timeOut);
      const patient = Array.from({ length: 12 }, (_, index) =>
        locks.request(holder.name, index < 6 ? {} : { waitMs: LONG_LEASE_MS }, (it) => it.token),
      );
      const released = Promise.all(hasty).then(() => holder.release());
      const [tokens] = await Promise.all([Promise.all(patient), released]);
      assert.deepEqual(
        tokens,
        tokens.toSorted((a, b) => Number(a - b)),
      );
    };
    await Promise.all(LEASES.map((leaseMs) => eventually(() => check(leaseMs))));
  });
}
