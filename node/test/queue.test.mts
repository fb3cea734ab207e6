/** A waiter keeps its place, and an observer its view. */

import assert from "node:assert/strict";
import { test } from "node:test";

import { PATIENCE, Program } from "./support/programs.mjs";
import { ENGINES, loadBalancer, LONG_LEASE_MS, Servers } from "./support/servers.mjs";

test("queues", { ...PATIENCE, concurrency: true }, async (t) => {
  const cases = ENGINES.flatMap((engine) => [
    t.test(`waiters and observers outlast a hung leader of a ${engine}`, async (t) => {
      const servers = await Servers.start(t, engine);
      const leader = await servers.leader();
      const urls = [...servers.urls.slice(leader), ...servers.urls.slice(0, leader)];
      const locks = servers.client({ urls });
      const lock = await locks.acquire("a");
      const observer = servers.client({ urls, timeoutMs: 59_000 }).observe("a");
      await observer.next();
      const change = observer.next();
      const order: number[] = [];
      const waiters = [];
      for (const place of [1, 2, 3]) {
        waiters.push(locks.request("a", () => order.push(place)));
        await servers.queued("a", place);
      }
      servers.programs[leader]?.child.kill("SIGSTOP");
      await lock.release();
      await Promise.all(waiters);
      assert.deepEqual(order, [1, 2, 3]);
      assert.notEqual((await change).value?.[0]?.token, lock.token);
    }),

    t.test(`paused waiters leave a ${engine}'s queue, and live ones stay`, async (t) => {
      const servers = await Servers.start(t, engine);
      const lock = await servers.client().acquire("a");
      const source = `for (let count = 0; count < 6; count++) locks.request("a", () => {})`;
      const paused = Program.script(t, servers.urls, LONG_LEASE_MS, source);
      await servers.queued("a", 6);
      const live = servers.client({ name: "live" });
      const waiters = [1, 2].map(() => live.request("a", () => undefined));
      const sessions = (await servers.queued("a", 8)).map(({ session }) => session);
      // Its connections stay open, as those of a machine that has vanished.
      paused.child.kill("SIGSTOP");
      const rest = (await servers.queued("a", 2)).map(({ session }) => session);
      assert.deepEqual(rest, sessions.slice(6));
      await lock.release();
      await Promise.all(waiters);
      paused.child.kill("SIGCONT");
      await paused.finish();
    }),

    t.test(
      `holders and a waiter outlast a hung server of a ${engine} behind one URL`,
      async (t) => {
        const servers = await Servers.start(t, engine);
        const hung = ((await servers.leader()) + 1) % servers.urls.length;
        const urls = [...servers.urls.slice(hung), ...servers.urls.slice(0, hung)];
        const locks = servers.client({ urls: await loadBalancer(t, urls) });
        const rival = await servers.client().acquire("awaited");
        const held = await Promise.all(["a", "b", "c", "d"].map((name) => locks.acquire(name)));
        const waiter = locks.request("awaited", ({ token }) => token);
        await servers.queued("awaited", 1);
        servers.programs[hung]?.child.kill("SIGSTOP");
        await rival.release();
        assert.ok((await waiter) > rival.token);
        await Promise.all(held.map((lock) => lock.release()));
      },
    ),

    t.test(`a paused waiter whose session at a ${engine} has ended queues again`, async (t) => {
      const servers = await Servers.start(t, engine);
      const lock = await servers.client().acquire("a");
      const source = `await locks.request("a", (lock) => console.log(String(lock.token)))`;
      const waiter = Program.script(t, servers.urls, 5000, source);
      await servers.queued("a", 1);
      waiter.child.kill("SIGSTOP");
      // Its place gets the grant, which then expires.
      await lock.release();
      const rival = await servers.client().acquire("a");
      waiter.child.kill("SIGCONT");
      await servers.queued("a", 1);
      await rival.release();
      assert.ok(BigInt(await waiter.finish()) > rival.token);
    }),
  ]);
  await Promise.all(cases);
});
