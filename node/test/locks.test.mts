/** The API, against real servers. The contract's table has the faults. */

import assert from "node:assert/strict";
import { getEventListeners, once } from "node:events";
import { test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";

import { LockError, type LockOptions } from "lockservice";

import { PATIENCE, until } from "./support/programs.mjs";
import { ENGINES, Servers } from "./support/servers.mjs";

const TRY = { ifAvailable: true };

for (const engine of ENGINES) {
  test(`locks of a ${engine}`, { ...PATIENCE, concurrency: true }, async (t) => {
    const servers = await Servers.start(t, engine);
    const locks = servers.client({ name: "tester" });
    const cases: Promise<void>[] = [];
    const it = (fact: string, body: (name: string) => Promise<void>) => {
      cases.push(t.test(fact, () => body(fact)));
    };

    it("handlers that share a client exclude each other, and tokens rise", async (name) => {
      const tokens: bigint[] = [];
      let inside = 0;
      const handler = () =>
        locks.request(name, async ({ token }) => {
          assert.equal(++inside, 1);
          tokens.push(token);
          await servers.show(name);
          inside--;
        });
      await Promise.all(Array.from({ length: 8 }, handler));
      assert.equal(new Set(tokens).size, 8);
      assert.deepEqual(
        tokens,
        tokens.toSorted((a, b) => Number(a - b)),
      );
    });

    it("a request settles as its callback does, after the release", async (name) => {
      const error = new Error("the work failed");
      await assert.rejects(
        locks.request(name, () => Promise.reject(error)),
        (it) => it === error,
      );
      assert.equal(await locks.request(name, TRY, (lock) => lock?.name), name);
      assert.ok(await servers.isFree(name));
    });

    it("`ifAvailable` yields null until `await using` has released", async (name) => {
      {
        await using lock = await locks.acquire(name);
        assert.equal(lock.mode, "exclusive");
        assert.equal(await locks.request(name, TRY, (it) => it), null);
        assert.deepEqual((await servers.show(name)).queue, []);
      }
      await using lock = await locks.acquire(name, TRY);
      assert.ok(lock);
    });

    it("a second release frees no later grant, and aborts no signal", async (name) => {
      const first = await locks.acquire(name);
      await first.release();
      await using second = await locks.acquire(name);
      await first.release();
      assert.ok(!(await servers.isFree(name)) && !first.signal.aborted && !second.signal.aborted);
    });

    it("shared holders admit each other, and no exclusive one", async (name) => {
      await using first = await locks.acquire(name, { mode: "shared" });
      await using second = await locks.acquire(name, { mode: "shared", ...TRY });
      assert.deepEqual([first.mode, second?.mode], ["shared", "shared"]);
      assert.equal(await locks.acquire(name, TRY), null);
    });

    it("a weight takes that many permits", async (name) => {
      await using two = await locks.acquire(name, { permits: 3, weight: 2 });
      assert.equal(await locks.acquire(name, { permits: 3, weight: 2, ...TRY }), null);
      await using one = await locks.acquire(name, { permits: 3, ...TRY });
      assert.deepEqual([two.mode, one?.mode], ["permits", "permits"]);
    });

    it("a signal ends the wait with its reason, and not a held lock", async (name) => {
      const [early, late] = [new AbortController(), new AbortController()];
      await using lock = await locks.acquire(name, { signal: early.signal });
      assert.deepEqual(getEventListeners(early.signal, "abort"), []);
      early.abort("early");
      await assert.rejects(locks.acquire(name, { signal: early.signal }), /^early$/);
      const waiting = locks.request(name, { signal: late.signal }, () => assert.fail("it ran"));
      await servers.queued(name, 1);
      late.abort("late");
      await assert.rejects(waiting, /^late$/);
      await servers.queued(name, 0);
      assert.ok(!lock.signal.aborted);
    });

    it("a signal that aborts at any moment leaves nothing held", async (name) => {
      for (let turns = 1; turns < 5000; turns *= 3) {
        const giveUp = new AbortController();
        const request = locks.request(name, { signal: giveUp.signal }, () => undefined);
        const settled = request.catch((reason: unknown) => {
          assert.equal(reason, "enough");
        });
        for (let turn = 0; turn < turns; turn++) await nextTurn();
        giveUp.abort("enough");
        await settled;
      }
      await until(() => servers.isFree(name));
    });

    it("a break aborts the signal, and the callback's error is the cause", async (name) => {
      const cause = new Error("the write was aborted");
      const request = locks.request(name, async (lock) => {
        await Promise.all([once(lock.signal, "abort"), servers.break(lock)]);
        assert.ok(lock.signal.reason instanceof LockError);
        throw cause;
      });
      await assert.rejects(request, { code: "lost", mayHaveHappened: true, cause });
    });

    it("a break just before the release is reported", async (name) => {
      const request = locks.request(name, (lock) => servers.break(lock));
      await assert.rejects(request, { code: "lost", message: /it was broken/ });
    });

    it("an observer sees each holder with its text unchanged", async (prefix) => {
      const [name, value] = [`${prefix} ä&b=c+%20#?😀`, '{"n": 12, "\\": 1e3}\n\t007 '];
      const giveUp = new AbortController();
      const observer = locks.observe(name, { signal: giveUp.signal });
      assert.deepEqual((await observer.next()).value, []);
      const [seen, lock] = await Promise.all([observer.next(), locks.acquire(name, { value })]);
      assert.deepEqual(seen.value, [{ token: lock.token, value, sessionName: "tester" }]);
      assert.ok(!(await servers.isFree(name)));
      await lock.release();
      assert.deepEqual((await observer.next()).value, []);
      const next = observer.next();
      giveUp.abort("enough");
      await assert.rejects(next, /^enough$/);
    });

    it("requests of one tick are granted in the order of the calls", async (name) => {
      const order: number[] = [];
      const requests = Array.from({ length: 21 }, (_, index) =>
        locks.request(name, { mode: index % 2 ? "exclusive" : "shared" }, () => order.push(index)),
      );
      await Promise.all(requests);
      assert.deepEqual(order, Array.from(requests.keys()));
    });

    it("a few waiters keep their order against another client", async (name) => {
      const other = servers.client();
      const giveUp = new AbortController();
      const order: number[] = [];
      const lock = await other.acquire(name);
      const requests = [];
      for (const place of [1, 2, 3, 4, 5]) {
        const signal = place === 1 ? giveUp.signal : undefined;
        requests.push(
          (place % 2 ? locks : other).request(name, { signal }, () => order.push(place)),
        );
        await servers.queued(name, place);
      }
      giveUp.abort();
      await Promise.allSettled([...requests, lock.release()]);
      assert.deepEqual(order, [2, 3, 4, 5]);
    });

    it("a crowd has eight places, which outlast the callers that give up", async (name) => {
      const other = servers.client();
      const lock = await other.acquire(name);
      const limits = Array.from({ length: 1000 }, () => new AbortController());
      const crowd = Promise.allSettled(limits.map(({ signal }) => locks.acquire(name, { signal })));
      const patient = Array.from({ length: 8 }, () => locks.request(name, ({ token }) => token));
      await servers.queued(name, 8);
      assert.equal(await locks.acquire(name, TRY), null);
      const later = other.request(name, ({ token }) => token);
      await servers.queued(name, 9);
      for (const limit of limits) limit.abort("enough");
      await crowd;
      await lock.release();
      for (const token of await Promise.all(patient)) assert.ok(token < (await later));
    });

    it("more waiters than sessions each get their lock", async (prefix) => {
      const holder = servers.client({ timeoutMs: 61_000 });
      const waiter = servers.client({ timeoutMs: 62_000 });
      const names = Array.from({ length: 60 }, (_, index) => `${prefix}/${index}`);
      const held = await Promise.all(names.map((name) => holder.acquire(name)));
      const waits = names.map((name) => waiter.request(name, (lock) => lock.name));
      await servers.queued(`${prefix}/59`, 1);
      await held[59]?.release();
      await waits[59];
      await Promise.all(held.map((lock) => lock.release()));
      assert.deepEqual(await Promise.all(waits), names);
    });

    it("`atMostMs` aborts the signal, and may exceed the longest timer", async (name) => {
      const start = performance.now();
      const request = locks.request(name, { atMostMs: 1000 }, async ({ signal }) => {
        if (!signal.aborted) await once(signal, "abort");
      });
      await assert.rejects(request, { code: "lost", message: /its `atMostMs` of 1000$/ });
      assert.ok(performance.now() - start >= 1000);
      await locks.request(name, { atMostMs: 2 ** 32 }, () => servers.show(name));
    });

    it("`close` ends holders, waiters, observers and later requests", async (name) => {
      const client = servers.client();
      const lock = await client.acquire(name);
      const observer = client.observe(name);
      await observer.next();
      const pending = [observer.next(), ...Array.from({ length: 10 }, () => client.acquire(name))];
      const closed = { code: "invalid", message: /the client is closed/ };
      await Promise.all([client.close(), ...pending.map((it) => assert.rejects(it, closed))]);
      assert.ok(lock.signal.aborted);
      await assert.rejects(lock.release(), { ...closed, code: "lost" });
      await assert.rejects(client.acquire(name), closed);
      await locks.request(name, () => client.close());
    });

    it("a wrong argument is named", async (name) => {
      const wrong: [unknown, unknown, RegExp][] = [
        ["", {}, /invalid `name`/],
        ["\ud800", {}, /`name` must be UTF-8/],
        [7, {}, /`name` must be a string/],
        [name, { timeout: 5 }, /unknown option `timeout`/],
        [name, AbortSignal.abort(), /invalid options/],
        [name, { signal: 5 }, /`signal` must be an AbortSignal/],
        [name, { mode: "both" }, /invalid `mode`/],
        [name, { mode: "shared", permits: 2 }, /`permits` conflicts with `mode`/],
        [name, { permits: NaN }, /invalid `permits`/],
        [name, { weight: 2 }, /`weight` requires `permits`/],
        [name, { atMostMs: 0 }, /`atMostMs` must be a number above 0, not 0/],
        [name, { atMostMs: NaN }, /`atMostMs` must be a number above 0, not NaN/],
        [name, { atMostMs: "5" }, /`atMostMs` must be a number, not the string '5'/],
        [name, { value: {} }, /`value` must be a string/],
        [name, { value: "x".repeat(1025) }, /invalid `value`/],
      ];
      for (const [name, options, message] of wrong) {
        const acquired = locks.acquire(name as string, options as LockOptions);
        await assert.rejects(acquired, { code: "invalid", mayHaveHappened: false, message });
      }
      await assert.rejects(locks.request(name, {} as never), { message: /must be a function/ });
      await assert.rejects(locks.observe("").next(), { code: "invalid" });
    });

    await Promise.all(cases);
  });
}
