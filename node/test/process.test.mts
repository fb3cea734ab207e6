/** What keeps a process alive, and what its pauses and its exit do to its locks. */

import assert from "node:assert/strict";
import { test } from "node:test";

import { mock, refusal } from "./support/mock.mjs";
import { PATIENCE, Program, until } from "./support/programs.mjs";
import { ENGINES, LONG_LEASE_MS, Servers } from "./support/servers.mjs";

const EXITS: [string, string, number][] = [
  ["the end of the event loop", "", 0],
  ["process.exit", "process.exit(3)", 3],
  ["an uncaught exception", "throw new Error()", 1],
];

for (const engine of ENGINES) {
  test(`processes at a ${engine}`, { ...PATIENCE, concurrency: true }, async (t) => {
    const servers = await Servers.start(t, engine);
    const exits = EXITS.map(([name, exit, code]) =>
      t.test(`${name} tells the holder, and frees its lock`, async (t) => {
        const source = `const { signal } = await locks.acquire("${name}");
          signal.onabort = () => console.log(signal.reason.message); ${exit}`;
        const output = await Program.script(t, servers.urls, LONG_LEASE_MS, source).finish(code);
        assert.match(output, /was lost: the process is exiting$/);
        await until(() => servers.isFree(name));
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

    await Promise.all([...exits, idle, paused, hung]);
  });
}

test("silent servers do not keep a process from exiting", PATIENCE, async (t) => {
  const server = await mock(t, { close: () => undefined });
  await Program.script(t, [server.url], LONG_LEASE_MS, `await locks.acquire("a")`).finish();
  assert.ok(server.count("close") > 0);
});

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
