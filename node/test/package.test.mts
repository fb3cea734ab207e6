/** The tarball in an empty project, against `lockd dev --http`, with the code of the manual. */

import assert from "node:assert/strict";
import { copyFileSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { get } from "node:http";
import { delimiter, dirname, join } from "node:path";
import { test, type TestContext } from "node:test";

import { buildSync } from "esbuild";

import { withOutages } from "./support/outages.mjs";
import { PACKAGE, PATIENCE, Program, until } from "./support/programs.mjs";
import { freeAddresses, LOCKD, Servers } from "./support/servers.mjs";

const ACQUIRED = /^acquired, with fencing token \d+$/;

/** The block of JavaScript in a page that has `text`. */
function documented(page: string, text: string): string {
  const blocks = readFileSync(join(PACKAGE, page), "utf8").matchAll(/^```js\n(.*?)^```/gms);
  const block = Array.from(blocks, ([, code]) => code).find((code) => code?.includes(text));
  return block ?? assert.fail(`${page} has no block with ${text}`);
}

/** Code that stops the clock of `Date`, until the program changes `time`. */
function clockAt(time: number): string {
  return `let time = ${time};
    globalThis.Date = class extends Date {
      constructor(...given) { super(...(given.length > 0 ? given : [time])); }
      static now() { return time; }
    };`;
}

test("the packed package", { ...PATIENCE, concurrency: true }, async (t) => {
  const servers = new Servers(t);
  const cwd = servers.directory;
  const [http = ""] = await freeAddresses(1);
  servers.urls.push(`http://${http}`);
  servers.env.LOCK_SERVERS = `unix:${cwd}/a,unix:${cwd}/b`;
  new Program(t, LOCKD, ["dev", "--http", http, "--peer-timeout=20s"], { env: servers.env });

  const run = (t: TestContext, ...args: string[]) =>
    new Program(t, process.execPath, args, { cwd, env: { LOCK_URLS: `http://${http}` } });
  const runThroughOutages = async (t: TestContext, file: string) => {
    const env = { LOCK_URLS: await withOutages(t, `http://${http}`) };
    return new Program(t, process.execPath, [file], { cwd, env });
  };
  const write = (name: string, source: string) => {
    writeFileSync(join(cwd, name), source);
    return join(cwd, name);
  };
  // Without the scripts, which would rebuild what other tests are using.
  const pack = ["pack", "--ignore-scripts", "--silent", PACKAGE];
  const tarball = await new Program(t, "npm", pack, { cwd }).finish();
  write("package.json", "{}");
  await new Program(t, "npm", ["install", "--offline", `./${tarball}`], { cwd }).finish();
  for (const tool of ["express", "node-cron", "@types"]) {
    symlinkSync(join(PACKAGE, "node_modules", tool), join(cwd, "node_modules", tool));
  }
  copyFileSync(join(PACKAGE, "examples/hello.mjs"), join(cwd, "hello.mjs"));
  const commonJs = write(
    "hello.cjs",
    `new (require("lockservice").Client)()
      .request("a", (lock) => console.log("acquired, with fencing token " + lock.token));`,
  );
  await servers.client().request("started", () => undefined);

  const CASES: Record<string, (t: TestContext) => Promise<void>> = {
    async "works with import and require"(t) {
      assert.match(await run(t, "hello.mjs").finish(), ACQUIRED);
      assert.match(await run(t, commonJs).finish(), ACQUIRED);
    },

    async "works in a bundle, away from node_modules"(t) {
      for (const [entry, format] of [
        [commonJs, "cjs"],
        [join(cwd, "hello.mjs"), "esm"],
      ] as const) {
        const outfile = join(cwd, "..", format === "cjs" ? "bundle.cjs" : "bundle.mjs");
        const options = { bundle: true, minify: true, keepNames: true, platform: "node" } as const;
        buildSync({ ...options, entryPoints: [entry], format, outfile });
        assert.match(await run(t, outfile).finish(), ACQUIRED);
      }
    },

    async "works in a cluster worker and in a worker thread, which then end"(t) {
      const source = `import cluster from "node:cluster";
        import { Worker } from "node:worker_threads";
        if (cluster.isPrimary) cluster.fork().on("exit", () => new Worker("./hello.mjs"));
        else await import("./hello.mjs").then(() => cluster.worker.disconnect());`;
      const lines = (await run(t, write("cluster.mjs", source)).finish()).split("\n");
      assert.equal(lines.filter((line) => ACQUIRED.test(line)).length, 2);
    },

    async "has types for both kinds of module"(t) {
      const source = `import { Client, type Lock } from "lockservice";
        export async function token(locks: Client): Promise<bigint> {
          await using lock: Lock = await locks.acquire("a", { mode: "shared" });
          // @ts-expect-error: it may be null
          await locks.request("b", { ifAvailable: true }, (lock) => lock.token);
          return locks.request("c", async ({ token }) => token + lock.token);
        }`;
      const options = ["--strict", "--noEmit", "--module", "node16", "--lib", "es2022"];
      const tsc = join(PACKAGE, "node_modules/@typescript/native/bin/tsc");
      const files = [write("typed.mts", source), write("typed.cts", source)];
      await run(t, tsc, ...options, "--skipLibCheck", "--types", "node", ...files).finish();
    },

    async "runs the first example of each page"(t) {
      for (const page of ["../docs/node.md", "README.md"]) {
        const program = run(t, write("first.mjs", documented(page, "jobs/nightly")));
        assert.match(await program.finish(), ACQUIRED);
      }
    },

    async "runs the election of the manual after an outage, also broken, stopped and killed"(t) {
      const source = `${documented("../docs/shutdown.md", "SIGTERM")}
        const follow = (value) => console.error("following " + value);
        async function lead(leader, signal) {
          console.log(String(leader.token));
          await sleep(${PATIENCE.timeout}, undefined, { signal });
        }
        ${documented("../docs/elections.md", "observe(")}`;
      const file = write("election.mjs", source);
      const first = await runThroughOutages(t, file);
      await servers.break({ name: "db/leader", token: BigInt(await first.line()) });
      await first.line();
      await until(() => first.stderr.includes("following db-1.example:7000"));
      assert.match(first.stderr, /cannot acquire "db\/leader"/);
      const [standby, successor] = [run(t, file), run(t, file)];
      await servers.queued("db/leader", 2);
      standby.child.kill("SIGTERM");
      assert.equal(await standby.finish(), "");
      first.child.kill("SIGKILL");
      await successor.line();
      successor.child.kill("SIGTERM");
      await successor.finish();
      await until(() => servers.isFree("db/leader"));
    },

    async "runs the election with the shutdown, which lets the leader end its work"(t) {
      const source = `${documented("../docs/shutdown.md", "SIGTERM")}
        const follow = () => {};
        async function lead(leader, signal) {
          console.log("leading");
          await new Promise((resolve) => (signal.onabort = resolve));
          await sleep(2000, undefined, { signal: leader.signal });
          console.log("committed");
        }
        ${documented("../docs/elections.md", "observe(").replaceAll("db/leader", "db/stopped")}`;
      const leader = run(t, write("stopped.mjs", source));
      assert.equal(await leader.line(), "leading");
      leader.child.kill("SIGTERM");
      assert.equal(await leader.finish(), "committed");
      assert.ok(await servers.isFree("db/stopped"));
    },

    async "runs the leader of the manual through a hot reload and a break"(t) {
      const module = `import { Client } from "lockservice";
        const locks = new Client();
        const copy = new URL(import.meta.url).search;
        function startLeading(token) {
          console.log(String(token), copy);
          const timer = setInterval(() => {}, 1000);
          return () => (clearInterval(timer), console.log("stopped", copy));
        }
        ${documented("../docs/node.md", "Symbol.for")}`;
      write("reloaded.mjs", module);
      const source = `import { createInterface } from "node:readline";
        for await (const copy of createInterface(process.stdin)) {
          await import("./reloaded.mjs?" + copy);
        }`;
      const program = run(t, write("reloader.mjs", source));
      program.child.stdin.write("1\n");
      assert.match(await program.line(), / \?1$/);
      program.child.stdin.write("2\n");
      assert.equal(await program.line(), "stopped ?1");
      const [token, copy] = (await program.line()).split(" ");
      assert.equal(copy, "?2");
      await servers.break({ name: "app/leader", token: BigInt(String(token)) });
      assert.equal(await program.line(), "stopped ?2");
      assert.match(await program.line(), / \?2$/);
    },

    async "runs the test of the manual"(t) {
      const source = documented("../docs/node.md", "node:test");
      const file = write("billing.test.mjs", source);
      const env = { PATH: dirname(LOCKD) + delimiter + String(process.env.PATH) };
      const program = new Program(t, process.execPath, ["--test-reporter=tap", file], { cwd, env });
      assert.match(await program.finish(), /^# pass 2$/m);
    },

    async "keeps the pending callback of a failed test from the next test of the manual"(t) {
      const source = `${documented("../docs/node.md", "node:test")}
        test("fails under its lock", async (t) => {
          const { locks } = startServers(t);
          await new Promise((begun) => bill(locks, () => new Promise(() => begun())));
          assert.fail("as ordered");
        });
        test("follows", async (t) => {
          const { locks } = startServers(t);
          assert.ok(await locks.request("billing", { ifAvailable: true }, (lock) => lock));
        });`;
      const file = write("failing.test.mjs", source);
      const env = { PATH: dirname(LOCKD) + delimiter + String(process.env.PATH) };
      const program = new Program(t, process.execPath, ["--test-reporter=tap", file], { cwd, env });
      assert.match(await program.finish(1), /^# pass 3\n# fail 1$/m);
    },

    async "runs the recipe for several locks, also crosswise, cancelled and broken"(t) {
      const source = `import { Client } from "lockservice"; const locks = new Client();
        const transfer = (tokens) => console.log([...tokens.keys()].join());
        ${documented("../docs/node.md", "withLocks")}
        const orders = Array(5).fill([["x", "y"], ["y", "x", "y"]]).flat();
        await Promise.all(orders.map((names) => withLocks(names, {}, () => {})));
        const limit = new AbortController();
        process.stdin.once("data", () => limit.abort("cancelled")).resume();
        await withLocks(["x", "z"], limit, transfer).catch(console.log);
        await withLocks(["x", "y"], {}, (tokens, signal) => {
          console.log(String(tokens.get("x")));
          return new Promise((resolve) => (signal.onabort = resolve));
        }).catch((error) => console.log(error.code));`;
      await using taken = await servers.client().acquire("z");
      const program = run(t, write("several.mjs", source));
      assert.equal(await program.line(), "account/alice,account/bob");
      await servers.queued(taken.name, 1);
      program.child.stdin.write("\n");
      assert.equal(await program.line(), "cancelled");
      await servers.break({ name: "x", token: BigInt(await program.line()) });
      assert.equal(await program.line(), "lost");
      await until(() => servers.isFree("y"));
    },

    async "runs the scheduled job once on three replicas, of which the first is killed"(t) {
      // The clock stands just before the planned time, and then a little after it.
      const planned = "2031-04-05T01:00:00.000Z";
      const schedule = ["run", "--once-per=0 3 * * *", "--time-zone=Europe/Berlin"];
      await servers.lockc(...schedule, "--at=2031-04-04", "reports/daily", "--", "true");
      const source = `${clockAt(Date.parse(planned) - 100)}
        ${documented("../docs/job-api.md", "node-cron")}
        time += 1234;
        async function report(date) {
          console.log(date.toISOString());
          if (process.argv[2] === "hang") await new Promise(() => {});
        }
        task.on("execution:finished", () => process.exit());
        task.on("execution:failed", () => process.exit(1));`;
      const first = run(t, write("daily.mjs", source), "hang");
      assert.equal(await first.line(), planned);
      const others = [runThroughOutages(t, "daily.mjs"), runThroughOutages(t, "daily.mjs")];
      first.child.kill("SIGKILL");
      const outputs = await Promise.all(others.map(async (replica) => (await replica).finish()));
      assert.deepEqual(outputs.sort(), ["", planned]);
      // The job is done for `lockc` too, whose command would fail.
      await servers.lockc(...schedule, `--at=${planned}`, "reports/daily", "--", "false");
    },

    async "runs the latest scheduled job when a replica starts"(t) {
      const source = `${clockAt(Date.parse("2031-04-05T03:12:34.567Z"))}
        ${documented("../docs/job-api.md", "node-cron").replace("reports/daily", "reports/late")}
        function report(date) { console.log(date.toISOString()); }`;
      assert.equal(await run(t, write("late.mjs", source)).line(), "2031-04-05T01:00:00.000Z");
    },

    async "runs the graceful shutdown: a standby exits, and the holder finishes its job"(t) {
      const source = `${documented("../docs/shutdown.md", "SIGTERM")}
        async function report({ signal }) {
          console.log("begun");
          await new Promise((resolve) => process.stdin.once("data", resolve));
          console.log(signal.aborted ? "lost" : "finished");
        }
        for (const signal of ["SIGTERM", "SIGINT"]) {
          process.on(signal, () => runReport(new Date()).then(() => console.log("stopping")));
        }
        await runReport(new Date(0));`;
      const holder = await runThroughOutages(t, write("graceful.mjs", source));
      assert.equal(await holder.line(), "begun");
      const [standby, successor] = [run(t, "graceful.mjs"), run(t, "graceful.mjs")];
      await servers.queued("reports/hourly", 2);
      // Later, the successor may have exited, and the write would fail.
      successor.child.stdin.end("\n");
      standby.child.kill("SIGINT");
      assert.equal(await standby.finish(), "stopping");
      // A wrapper such as npm may pass on a signal that its whole process group has got.
      for (const signal of ["SIGINT", "SIGINT", "SIGTERM", "SIGTERM"] as const) {
        holder.child.kill(signal);
        assert.equal(await holder.line(), "stopping");
      }
      holder.child.stdin.write("\n");
      assert.equal(await holder.finish(), "finished");
      assert.equal(await successor.finish(), "");
    },

    async "runs the script of the manual once"(t) {
      const source = `import { Client } from "lockservice"; const locks = new Client();
        const backfill = () => 7; ${documented("../docs/job-api.md", "data/backfill")}`;
      const first = await runThroughOutages(t, write("backfill.mjs", source));
      assert.equal(await first.finish(), "filled: 7");
      assert.equal(await run(t, "backfill.mjs").finish(), "filled before");
    },

    async "runs the Express handler of the manual, also broken, hung up on and killed"(t) {
      const socketPath = join(cwd, "express");
      const source = `${documented("../docs/handlers.md", "express")}
        async function book(account, { token, signal }) {
          if (account !== "quick") {
            console.log(account);
            await new Promise((resolve) => (signal.onabort = resolve));
          }
          return { token: String(token) };
        }
        app.listen(${JSON.stringify(socketPath)}, () => console.log("listening"));`;
      const app = run(t, write("app.mjs", source));
      assert.equal(await app.line(), "listening");
      const settle = (account: string, signal?: AbortSignal) =>
        new Promise((resolve) => {
          const options = { socketPath, method: "POST", path: `/accounts/${account}/settle` };
          get({ ...options, signal }, (response) => {
            resolve(response.resume().statusCode);
          }).on("error", resolve);
        });
      // On a busy machine, any request can run into the handler's time limit, and is repeated.
      const begin = async (account: string, signal?: AbortSignal) => {
        const line = app.line();
        for (;;) {
          const response = settle(account, signal);
          if ((await Promise.race([line, response])) === account) return { response };
        }
      };
      await until(async () => (await settle("quick")) === 200);

      const broken = await begin("slow");
      await until(async () => (await settle("slow")) === 409);
      const [holder] = (await servers.client().observe("account/slow").next()).value ?? [];
      await servers.break({ name: "account/slow", token: holder?.token ?? 0n });
      assert.equal(await broken.response, 500);

      const caller = new AbortController();
      await begin("slow", caller.signal);
      caller.abort();
      await until(async () => (await settle("slow")) === 409);
      app.child.kill("SIGKILL");
      await until(() => servers.isFree("account/slow"));
    },

    async "stops the Express server of the manual only after the work of its handlers"(t) {
      const recipe = documented("../docs/handlers.md", "server.close");
      const stopIn = async (phase: string, shutdown = recipe) => {
        const socketPath = join(cwd, phase);
        // The wait is long, so that it does not end on a busy machine.
        const source = `${documented("../docs/handlers.md", "express").replace("2000", "200_000")}
          async function book(account, { signal }) {
            console.log("debit");
            await new Promise((resolve) => process.stdin.once("data", resolve));
            if (!signal.aborted) console.log("credit");
          }
          ${shutdown.replace("3000", JSON.stringify(socketPath))}
          server.on("listening", () => console.log("listening"));
          server.once("close", () => console.log("closed"));
          process.on("SIGTERM", () => console.log("stopping"));`;
        const app = run(t, write(`${phase}.mjs`, source));
        assert.equal(await app.line(), "listening");
        const name = `account/${phase}`;
        const rival = phase === "waits" ? await servers.client().acquire(name) : undefined;
        const options = { socketPath, method: "POST", path: `/accounts/${phase}/settle` };
        const caller = get({ ...options, agent: false }).on("error", () => undefined);
        if (rival) await servers.queued(name, 1);
        else assert.equal(await app.line(), "debit");
        if (phase !== "connected") caller.destroy();
        app.child.kill("SIGTERM");
        assert.equal(await app.line(), "stopping");
        if (phase !== "connected") assert.equal(await app.line(), "closed");
        await rival?.release();
        if (phase !== "control") app.child.stdin.write("\n");
        return [await app.finish(), await servers.isFree(name)];
      };
      assert.deepEqual(await stopIn("waits"), ["debit\ncredit", true]);
      assert.deepEqual(await stopIn("works"), ["credit", true]);
      assert.deepEqual(await stopIn("connected"), ["credit\nclosed", true]);
      const [output] = await stopIn("control", recipe.replace(/.*allSettled.*/, ""));
      assert.equal(output, "");
    },
  };
  await Promise.all(Object.entries(CASES).map(([fact, body]) => t.test(fact, body)));
});
