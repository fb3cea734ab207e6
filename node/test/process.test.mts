/** What keeps a process alive, and what its pauses and its exit do to its locks. */

import assert from "node:assert/strict";
import { test } from "node:test";

import { DONE, mock, OPENED, refusal } from "./support/mock.mjs";
import { PATIENCE, Program, until } from "./support/programs.mjs";
import { ENGINES, LONG_LEASE_MS, Servers } from "./support/servers.mjs";

/** A program's last lines, its exit code, and which of its two locks are left to their leases. */
const EXITS: Record<string, [string, number, string[]]> = {
  "the end of the event loop": ["", 0, []],
  "the end of the event loop after a handled error": [
    `process.on("uncaughtException", () => {}); Promise.reject(new Error())`,
    0,
    [],
  ],
  "the end of the event loop with an exit code": ["process.exitCode = 3", 3, []],
  "process.exit": ["process.exit()", 0, ["callback"]],
  "process.exit with a 0 in a string": [`process.exit("0")`, 0, ["callback"]],
  "process.exit after process.exitCode was set": [
    "process.exitCode = 3; process.exit()",
    3,
    ["bare", "callback"],
  ],
  "process.exit after the event loop was revived": [
    `process.once("beforeExit", () => setTimeout(process.exit, 50, 0))`,
    0,
    ["callback"],
  ],
  "an uncaught exception": ["throw new Error()", 1, ["bare", "callback"]],
  "an unhandled rejection": ["Promise.reject(new Error())", 1, ["bare", "callback"]],
  "process.exit in a handler of uncaught errors": [
    `process.on("uncaughtException", () => setTimeout(process.exit, 50, 0)); throw new Error()`,
    0,
    ["bare", "callback"],
  ],
  "process.exit(1) in a handler of unhandled rejections": [
    `process.on("unhandledRejection", () => process.exit(1)); Promise.reject(new Error())`,
    1,
    ["bare", "callback"],
  ],
};

for (const engine of ENGINES) {
  test(`processes at a ${engine}`, { ...PATIENCE, concurrency: true }, async (t) => {
    const servers = await Servers.start(t, engine);
    const exits = Object.entries(EXITS).map(([name, [exit, code, left]]) =>
      t.test(`${name} tells the holders, and leaves held: [${left.join()}]`, async (t) => {
        const source = `const bare = await locks.acquire("${name}/bare");
          const working = await new Promise((begin) => {
            locks.request("${name}/callback", (lock) => new Promise(() => begin(lock)));
          });
          for (const { signal } of [bare, working]) {
            signal.onabort = () => console.log(signal.reason.message);
          }
          ${exit}`;
        const output = await Program.script(t, servers.urls, LONG_LEASE_MS, source).finish(code);
        assert.equal(output.match(/was lost: the process is exiting$/gm)?.length, 2);
        for (const use of ["bare", "callback"]) {
          if (left.includes(use)) assert.ok(!(await servers.isFree(`${name}/${use}`)), use);
          else await until(() => servers.isFree(`${name}/${use}`));
        }
      }),
    );

    const idle = t.test(
      "a waiter keeps the process alive, and an idle client does not",
      async (t) => {
        const lock = await servers.client().acquire("a");
        const source = `await locks.observe("a").next();
        locks.request("a", () => "done").then(console.log)`;
        const program = Program.script(t, servers.urls, LONG_LEASE_MS, source);
        await servers.queued("a", 1);
        await lock.release();
        assert.equal(await program.finish(), "done");
        assert.equal(program.stderr, "");
      },
    );

    const paused = t.test("a paused holder sees its loss without its event loop", async (t) => {
      const source = `import { readSync, writeSync } from "node:fs";
        await locks.request("b", (lock) => {
          writeSync(1, "held\\n");
          readSync(0, Buffer.alloc(1));
          console.log(lock.signal.aborted);
        }).catch((error) => console.log(error.code))`;
      const program = Program.script(t, servers.urls, 5000, source);
      assert.equal(await program.line(), "held");
      program.child.kill("SIGSTOP");
      await servers.client().request("b", async () => {
        await new Promise((written) => program.child.stdin.write("\n", written));
        program.child.kill("SIGCONT");
        assert.equal(await program.finish(), "true\nlost");
      });
    });

    const hung = t.test(
      "`atMostMs` frees the locks of a blocked process, and no other",
      async (t) => {
        const source = `import { readSync, writeSync } from "node:fs";
        const other = await locks.acquire("other");
        const hang = (lock) => {
          writeSync(1, "held\\n");
          readSync(0, Buffer.alloc(1));
          console.log(lock.signal.aborted, other.signal.aborted);
        };
        const requests = [1, 2].map(() => locks.request("c", { atMostMs: 3000 }, hang));
        for (const { reason } of await Promise.allSettled(requests)) console.log(reason.message);`;
        const first = await servers.client().acquire("c");
        const program = Program.script(t, servers.urls, LONG_LEASE_MS, source);
        await servers.queued("c", 2);
        const start = performance.now();
        await first.release();
        assert.equal(await program.line(), "held");
        await servers.client().request("c", () => {
          assert.ok(performance.now() - start >= 2 * (3000 + 1000), "the work had no time to stop");
        });
        program.child.stdin.end("\n");
        const loss = 'the lock "c" was lost: it was held for longer than its `atMostMs` of 3000';
        assert.equal(await program.finish(), `true false\n${loss}\n${loss}`);
      },
    );

    const kept = t.test("a signal that was kept shows a loss to a blocked process", async (t) => {
      const source = `const never = new Int32Array(new SharedArrayBuffer(4));
        const checks = [(it) => it.throwIfAborted(), (it) => it.aborted, (it) => it.reason];
        for (const check of checks) {
          await locks.request("kept", { atMostMs: 1000 }, ({ signal }) => {
            Atomics.wait(never, 0, 0, 1100);
            if (!check(signal)) console.log("blind");
          }).catch((error) => console.log(error.code));
        }`;
      const program = Program.script(t, servers.urls, LONG_LEASE_MS, source);
      assert.equal(await program.finish(), "lost\nlost\nlost");
    });

    const silent = t.test("only a loss that nothing else reports is a warning", async (t) => {
      const source = `process.on("warning", ({ name, message }) => console.log(name, message));
        const { once } = await import("node:events");
        const limit = { atMostMs: 1000 };
        await locks.request("read", limit, ({ signal }) => once(signal, "abort")).catch(() => {});
        await locks.request("unread", limit, () => once(process, "warning")).catch(() => {});
        const late = locks.request("late", limit, () => {}).catch(() => {});
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2000);
        await late;
        await locks.acquire("closed");
        await locks.close();`;
      const alive = "const alive = setInterval(() => {}, 1000);";
      const program = Program.script(
        t,
        servers.urls,
        LONG_LEASE_MS,
        `${alive} ${source} clearInterval(alive)`,
      );
      assert.match(await program.finish(), /^LockWarning the lock "unread" was lost: .*$/);
    });

    await Promise.all([...exits, idle, paused, hung, kept, silent]);
  });
}

test("silent servers do not keep a process from exiting", PATIENCE, async (t) => {
  const server = await mock(t, { close: () => undefined });
  await Program.script(t, [server.url], LONG_LEASE_MS, `await locks.acquire("a")`).finish();
  assert.ok(server.count("close") > 0);
});

test("an exit frees a lock that shares its session with a callback", PATIENCE, async (t) => {
  const released: unknown[] = [];
  const server = await mock(t, {
    open: (count) => (count === 1 ? OPENED : refusal(429, "quota")),
    release: (_, parameters) => (released.push(parameters.get("name")), DONE),
  });
  const source = `await locks.acquire("bare"); await locks.request("work", () => process.exit())`;
  await Program.script(t, [server.url], LONG_LEASE_MS, source).finish();
  assert.equal(server.count("close"), 0);
  await until(() => released.length);
  assert.deepEqual(released, ["bare"]);
});

test("an exit does not close a session under its recording", PATIENCE, async (t) => {
  const server = await mock(t, { record: () => undefined });
  const source = `process.stdin.once("data", () => process.exit());
    await locks.oncePer("job", 1000, () => {})`;
  const program = Program.script(t, [server.url], LONG_LEASE_MS, source);
  await until(() => server.count("record"));
  program.child.stdin.write("\n");
  await program.finish();
  assert.equal(server.count("close"), 0);
});

test(
  "a callback does not begin if the one before it has outlasted its lock",
  PATIENCE,
  async (t) => {
    const server = await mock(t);
    const source = `const never = new Int32Array(new SharedArrayBuffer(4));
    const block = (time) => Atomics.wait(never, 0, 0, time);
    const work = (lock) => {
      console.log("begun, lost:", lock.signal.aborted);
      while (!lock.signal.aborted) block(10);
      block(1000);
    };
    const requests = ["a", "b"].map((name) => locks.request(name, { atMostMs: 3000 }, work));
    (await import("node:fs")).readSync(0, Buffer.alloc(1));
    const errors = await Promise.all(requests.map((it) => it.catch((error) => error)));
    console.log(errors.map((it) => it.code + " " + it.mayHaveHappened).sort().join())`;
    const program = Program.script(t, [server.url], 2000, source);
    await until(() => server.answered.filter((it) => it === "try").length >= 2);
    program.child.stdin.end("\n");
    assert.equal(await program.finish(), "begun, lost: false\nlost false,lost true");
  },
);

test("a grant that is lost before the event loop sees it runs no callback", PATIENCE, async (t) => {
  const server = await mock(t, { renew: () => refusal(410, "session_ended") });
  const source = `const request = locks.request("a", () => console.log("ran"));
    (await import("node:fs")).readSync(0, Buffer.alloc(1));
    await request.catch((error) => console.log(error.code, error.mayHaveHappened))`;
  const program = Program.script(t, [server.url], 4000, source);
  await until(() => server.count("renew") && server.sessions.size === 0);
  program.child.stdin.end("\n");
  assert.equal(await program.finish(), "lost false");
});
