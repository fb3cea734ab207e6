/** The package among test runners, preloaded modules, and clocks that jump. */

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";
import { test, type TestContext } from "node:test";

import { LockError } from "lockservice";

import { mock } from "./support/mock.mjs";
import { PATIENCE, Program, temporaryDirectory } from "./support/programs.mjs";
import { LONG_LEASE_MS } from "./support/servers.mjs";

async function output(t: TestContext, source: string): Promise<string> {
  return Program.script(t, [(await mock(t)).url], LONG_LEASE_MS, source).finish();
}

/** Defines `exit`, which resolves when the first worker thread has ended. */
const WORKER_EXIT = `const exit = new Promise((resolve) => {
  process.once("worker", (worker) => worker.once("exit", resolve));
});`;

const CASES: Record<string, (t: TestContext) => Promise<void>> = {
  async "a module of NODE_OPTIONS does not run in the worker"(t) {
    const preload = join(temporaryDirectory(), "preload.cjs");
    writeFileSync(preload, `require("assert")(require("worker_threads").isMainThread)`);
    const env = { LOCK_URLS: (await mock(t)).url, NODE_OPTIONS: `--require ${preload}` };
    const source = `new (require("lockservice").Client)({ timeoutMs: 60_000 })
      .request("a", () => console.log("ran"))`;
    const program = new Program(t, process.execPath, ["--eval", source], { env });
    assert.equal(await program.finish(), "ran");
  },

  async "fake timers, or a step of the wall clock, cost no lock"(t) {
    const source = `const future = Date.now() + 1e10;
      for (const name of ["setTimeout", "setImmediate", "queueMicrotask"]) {
        globalThis[name] = () => console.log("a fake was used");
      }
      await locks.request("a", { atMostMs: 300_000 }, (lock) => {
        Date.now = performance.now = () => future;
        process.hrtime.bigint = () => BigInt(future) * 1_000_000n;
        console.log(lock.signal.aborted);
      });
      await locks.close();`;
    assert.equal(await output(t, source), "false");
  },

  async "a suspension of the machine counts against the lease"(t) {
    if (process.platform !== "linux") {
      t.skip("only the monotonic clock of Linux is corrected");
      return;
    }
    const source = `import os from "node:os";
      import { syncBuiltinESMExports } from "node:module";
      function suspend(seconds) {
        const { uptime } = os;
        const { now } = Date;
        os.uptime = () => uptime() + seconds;
        Date.now = () => now() + seconds * 1000;
        syncBuiltinESMExports();
      }
      const lock = await locks.acquire("a");
      for (const seconds of [10, 600]) {
        suspend(seconds);
        console.log(lock.signal.aborted);
      }
      await locks.request("b", (lock) => console.log(lock.signal.aborted));`;
    assert.equal(await output(t, source), "false\ntrue\nfalse");
  },

  async "`close` ends the worker thread, but not under another client"(t) {
    const source = `${WORKER_EXIT}
      const other = new Client({ leaseMs: 600_000, timeoutMs: 60_000 });
      await locks.acquire("a");
      await other.request("b", () => locks.close());
      await other.close();
      const workers = [];
      process.on("worker", (worker) => workers.push(worker));
      await new Client({ timeoutMs: 60_000 }).request("a", () => exit);
      console.log(workers.length);
      process.exit();`;
    assert.equal(await output(t, `setInterval(() => {}, 1000); ${source}`), "1");
  },

  async "an idle worker thread ends, and the next request starts another"(t) {
    const source = `${WORKER_EXIT}
      const timer = setInterval(() => {}, 1000);
      const listeners = process.listenerCount("exit");
      await locks.request("a", () => {});
      await exit;
      clearInterval(timer);
      console.log(process.listenerCount("exit") - listeners);
      await locks.request("a", () => console.log("ran"));`;
    assert.equal(await output(t, source), "0\nran");
  },
};

test("tools", { ...PATIENCE, concurrency: true }, async (t) => {
  await Promise.all(Object.entries(CASES).map(([fact, body]) => t.test(fact, body)));
});

test("`instanceof LockError` holds across `import` and `require`", () => {
  const required = createRequire(import.meta.url)("lockservice") as { LockError: typeof LockError };
  class Special extends LockError {}
  assert.ok(new required.LockError("lost", "") instanceof LockError);
  assert.ok(new Special("lost", "") instanceof required.LockError);
  assert.ok(new Special("lost", "") instanceof Special);
  assert.ok(!(new LockError("lost", "") instanceof Special));
  for (const other of [new Error(), null, "lost"]) assert.ok(!(other instanceof LockError));
});
