/** A waiter keeps its place, and an observer its view. */

import assert from "node:assert/strict";
import { test } from "node:test";

import { settingsOf } from "../src/settings";
import { now } from "../src/timing";
import { Servers as Failover } from "../src/worker/failover";
import { waitInQueue } from "../src/worker/queue";
import { Session } from "../src/worker/session";
import { PATIENCE, Program, until } from "./support/programs.mjs";
import { ENGINES, Servers } from "./support/servers.mjs";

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

    t.test(`a waiter at a ${engine} keeps its place beyond the longest \`wait\``, async (t) => {
      const servers = await Servers.start(t, engine);
      const lock = await servers.client().acquire("a");
      const settings = settingsOf({ urls: servers.urls, leaseMs: 60_000 }, {});
      Object.assign(settings.timing, { queueWait: 8000, renewalInterval: 250 });
      const limits = { deadline: now() + PATIENCE.timeout };
      const session = await Session.open(new Failover(settings), "first", limits);
      const { server } = await session.renew(limits);
      const request = session.acquireRequest({ name: "a" });
      const first = waitInQueue(session, request, server, t.signal);
      await servers.queued("a", 1);
      const start = session.renewedAt;
      const second = servers.client().request("a", ({ token }) => token);
      const queue = await servers.queued("a", 2);
      await until(() => session.renewedAt > start + 10_000);
      assert.deepEqual((await servers.show("a")).queue, queue);
      await lock.release();
      const token = await first;
      await session.close();
      assert.ok(token < (await second));
    }),

    t.test(`a paused waiter whose session at a ${engine} has ended queues again`, async (t) => {
      const servers = await Servers.start(t, engine);
      const lock = await servers.client().acquire("a");
      const source = `await locks.request("a", (lock) => console.log(String(lock.token)))`;
      const waiter = Program.script(t, servers.urls, 5000, source);
      await servers.queued("a", 1);
      waiter.child.kill("SIGSTOP");
      // Its open request gets the grant, which then expires.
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
