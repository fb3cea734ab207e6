/** The package among test runners, preloaded modules, and clocks that jump. */

import assert from "node:assert/strict";
import { readdirSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";
import { test, type TestContext } from "node:test";
import { MessagePort } from "node:worker_threads";

import { LockError } from "lockservice";

import { adoptClock, afterMicrotasks, now, shareClock } from "../src/clock";
import { mock } from "./support/mock.mjs";
import { PATIENCE, Program, temporaryDirectory, until } from "./support/programs.mjs";
import { LONG_LEASE_MS } from "./support/servers.mjs";

async function output(t: TestContext, source: string): Promise<string> {
  return Program.script(t, [(await mock(t)).url], LONG_LEASE_MS, source).finish();
}

/** Defines `exit`, which resolves when the first worker thread has ended. */
const WORKER_EXIT = `const exit = new Promise((resolve) => {
  process.once("worker", (worker) => worker.once("exit", resolve));
});`;

/** Collects garbage until `collector` is cleared. */
const COLLECT = `(await import("node:v8")).setFlagsFromString("--expose-gc");
  const collector = setInterval((await import("node:vm")).runInNewContext("gc"), 500);`;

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

  async "only the other NODE_OPTIONS apply in the worker, also if process.env is a copy"(t) {
    const directory = temporaryDirectory();
    const preload = join(directory, "pre load.cjs");
    writeFileSync(preload, `require("assert")(require("worker_threads").isMainThread)`);
    // A profile shows each thread that got its option.
    const NODE_OPTIONS =
      `-r "${preload}" --title a --v8_pool_size=2 --heap-prof --import="${preload}" ` +
      `--heap-prof-dir "${directory}" --input_type module --use-openssl-ca`;
    const source = `import { Client } from "lockservice";
      process.env = { ...process.env };
      const locks = new Client({ timeoutMs: 60_000 });
      await locks.request("a", () => console.log(process.env.NODE_OPTIONS));
      await locks.close();`;
    const env = { LOCK_URLS: (await mock(t)).url, NODE_OPTIONS };
    const program = new Program(t, process.execPath, ["--eval", source], { env });
    assert.equal(await program.finish(), NODE_OPTIONS);
    assert.equal(readdirSync(directory).filter((it) => it.endsWith(".heapprofile")).length, 2);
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

  async "a request is granted although process.nextTick is a fake"(t) {
    const source = `await locks.request("a", () => undefined);
      const { nextTick } = process;
      process.nextTick = () => undefined;
      const result = await locks.request("a", () => "granted");
      process.nextTick = nextTick;
      console.log(result);
      await locks.close();`;
    assert.equal(await output(t, source), "granted");
  },

  async "a grant leaves nothing at a fake nextTick, installed before or after the import"(t) {
    const source = `import { createRequire } from "node:module";
      const require = createRequire(process.cwd() + "/");
      const { nextTick } = process;
      let calls = 0;
      const fake = () => calls++;
      process.nextTick = fake;
      const late = new (require("lockservice").Client)({ timeoutMs: 60_000 });
      process.nextTick = nextTick;
      for (const client of [locks, late]) {
        await client.request("a", () => undefined);
        [process.nextTick, calls] = [fake, 0];
        await client.request("a", () => undefined);
        process.nextTick = nextTick;
        console.log(calls);
      }`;
    assert.equal(await output(t, source), "0\n0");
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

  async "the worker thread ends when its clients are garbage, and the next starts another"(t) {
    const source = `${WORKER_EXIT} ${COLLECT}
      const listeners = process.listenerCount("exit");
      const request = (work) => new Client({ timeoutMs: 60_000 }).request("a", work);
      await locks.close();
      await request(() => {});
      await exit;
      clearInterval(collector);
      console.log(process.listenerCount("exit") - listeners);
      await request(() => console.log("ran"));`;
    assert.equal(await output(t, source), "0\nran");
  },

  async "in a test runner's sandbox, the worker thread ends when idle, not under a holder"(t) {
    const source = `import { readFileSync } from "node:fs";
      import { createRequire } from "node:module";
      import { runInNewContext } from "node:vm";
      const require = createRequire(process.cwd() + "/");
      const code = readFileSync(require.resolve("lockservice"), "utf8");
      const [idle, busy] = [{}, {}].map((module) => {
        runInNewContext(code, { module, require, process, Buffer, URL, AbortController });
        return new module.exports.Client({ leaseMs: 600_000, timeoutMs: 60_000 });
      });
      const timer = setInterval(() => {}, 1000);
      const lock = await busy.acquire("held");
      await busy.request("a", () => {});
      ${WORKER_EXIT}
      await idle.request("a", () => {});
      await exit;
      clearInterval(timer);
      await lock.release();
      await idle.request("a", () => console.log("ran"));`;
    assert.equal(await output(t, source), "ran");
  },

  async "a quiet client keeps one connection, and a closed or collected one none"(t) {
    const [quiet, gone] = [await mock(t), await mock(t)];
    const source = `${COLLECT}
      const burst = (it) => Promise.all(["a", "b", "c"].map((name) => it.request(name, () => {})));
      globalThis.kept = [locks, new Client({ urls: "${gone.url}", timeoutMs: 60_000 })];
      for (const client of kept) await burst(client);
      await kept[1].close();
      await new Client({ leaseMs: ${LONG_LEASE_MS}, timeoutMs: 60_000 }).close();
      await (() => burst(new Client({ urls: "${gone.url}", timeoutMs: 61_000 })))();
      console.log("quiet");`;
    await Program.script(t, [quiet.url], LONG_LEASE_MS, source).line();
    await until(async () => (await gone.connections()) === 0 && (await quiet.connections()) <= 1);
    assert.equal(await quiet.connections(), 1);
  },

  async "a quiet client outlasts other clients, and its working directory"(t) {
    const source = `${COLLECT}
      process.chdir(${JSON.stringify(temporaryDirectory())});
      await locks.request("a", () => {});
      new Client();
      await new Client().close();
      await new Promise((resolve) => setTimeout(resolve, 11_000));
      clearInterval(collector);
      (await import("node:fs")).rmdirSync(process.cwd());
      await locks.request("a", () => console.log("ran"));`;
    assert.equal(await output(t, source), "ran");
  },
};

test("tools", { ...PATIENCE, concurrency: true }, async (t) => {
  await Promise.all(Object.entries(CASES).map(([fact, body]) => t.test(fact, body)));
});

test("a thread whose uptime begins later, as in Deno, reads the same clock", (t) => {
  const uptime = t.mock.method(process, "uptime", () => 1e9);
  t.mock.method(Date, "now", () => 0);
  const [time, shared] = [now(), shareClock()];
  uptime.mock.mockImplementation(() => 0);
  process.versions.deno = "2";
  t.after(() => delete process.versions.deno);
  adoptClock(shared);
  assert.equal(now(), time);
});

test("a grant waits for all microtasks although a port closes at once, as in Deno", async (t) => {
  t.mock.method(MessagePort.prototype, "once", (_: string, listener: () => void) => {
    queueMicrotask(listener);
  });
  let turns = 0;
  const seen = afterMicrotasks().then(() => turns);
  for (; turns < 20; turns++) await Promise.resolve();
  assert.equal(await seen, 20);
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
