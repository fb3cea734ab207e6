/** What keeps a process alive, and what its pauses and its exit do to its locks. */

import assert from "node:assert/strict";
import { test } from "node:test";

import { HELD, mock } from "./support/mock.mjs";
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

    await Promise.all([...exits, idle, paused]);
  });
}

test("silent servers do not keep a process from exiting", PATIENCE, async (t) => {
  const server = await mock(t, { close: () => undefined });
  await Program.script(t, [server.url], LONG_LEASE_MS, `await locks.acquire("a")`).finish();
  assert.ok(server.count("close") > 0);
});

test("a grant that is lost before the event loop sees it runs no callback", PATIENCE, async (t) => {
  const server = await mock(t, { try: () => HELD, renew: () => undefined });
  const source = `const request = locks.request("a", () => console.log("ran"));
    (await import("node:fs")).readSync(0, Buffer.alloc(1));
    await request.catch((error) => console.log(error.code, error.mayHaveHappened))`;
  const program = Program.script(t, [server.url], 4000, source);
  await until(() => server.count("close"));
  program.child.stdin.end("\n");
  assert.equal(await program.finish(), "lost false");
});
