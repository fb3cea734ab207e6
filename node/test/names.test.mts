/** Host names: a failover needs no look-up, and a name that moves is followed. */

import assert from "node:assert/strict";
import type { LookupAddress } from "node:dns";
import fs from "node:fs";
import { join } from "node:path";
import { test, type TestContext } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";

import { parseAddresses } from "../src/worker/getent";
import { Host } from "../src/worker/host";
import { mock, refusal, RENEWED } from "./support/mock.mjs";
import { PACKAGE, PATIENCE, Program, temporaryDirectory, until } from "./support/programs.mjs";
import { ENGINES, freeAddresses, Servers } from "./support/servers.mjs";

const WITH_GETENT = { ...PATIENCE, skip: !fs.existsSync("/usr/bin/getent") };

const OLD = [{ address: "127.0.0.1", family: 4 }];
const NEW = [{ address: "127.0.0.2", family: 4 }];

/** A host whose look-ups the test ends. */
function scriptedHost() {
  const lookups: { resolve: (it: LookupAddress[]) => void; reject: (it: Error) => void }[] = [];
  const host = new Host(
    "a",
    () => new Promise((resolve, reject) => lookups.push({ resolve, reject })),
  );
  const dial = (answer: LookupAddress[] | Error) => {
    const addresses = host.addresses();
    if (answer instanceof Error) lookups.shift()?.reject(answer);
    else lookups.shift()?.resolve(answer);
    return addresses;
  };
  return { host, lookups, dial };
}

test("a dial follows a name that has moved, and survives a failed look-up", async () => {
  const { dial } = scriptedHost();
  const failure = new Error("ENOTFOUND");
  await assert.rejects(dial(failure), failure);
  assert.equal(await dial(OLD), OLD);
  assert.equal(await dial(failure), OLD);
  assert.equal(await dial(NEW), NEW);
});

test("dials share a late look-up and go on without it, but its result counts", async () => {
  const { host, lookups, dial } = scriptedHost();
  await dial(OLD);
  assert.equal(await host.addresses(), OLD);
  assert.equal(await Promise.race([host.addresses(), nextTurn()]), OLD);
  assert.equal(lookups.length, 1);
  lookups.shift()?.resolve(NEW);
  await nextTurn();
  assert.equal(await host.addresses(), NEW);
});

test("a first dial does not wait for a busy pool", WITH_GETENT, async () => {
  const host = new Host("localhost", () => new Promise(() => undefined));
  assert.ok((await host.addresses()).some((it) => it.address === "127.0.0.1"));
});

test("Deno, whose permissions name hosts, does its own look-ups", (t) => {
  process.versions.deno = "2";
  t.after(() => delete process.versions.deno);
  t.mock.method(fs, "existsSync", () => false);
  const { host, lookups } = scriptedHost();
  assert.equal(host.lookup, undefined);
  assert.equal(lookups.length, 0);
});

test("without getent, a name is looked up before the pool can be busy", (t) => {
  t.mock.method(fs, "existsSync", () => false);
  assert.equal(scriptedHost().lookups.length, 1);
});

test("under Node's permission model, getent is not used", (t) => {
  Object.assign(process, { permission: {} });
  t.after(() => Reflect.deleteProperty(process, "permission"));
  assert.equal(scriptedHost().lookups.length, 1);
});

test("getent's addresses follow `--dns-result-order`", () => {
  const output = "::1  STREAM a\n::1  DGRAM\n127.0.0.1  STREAM\n::2  STREAM\n";
  const parse = (order: string) => parseAddresses(output, order).map((it) => it.address);
  assert.deepEqual(parse("verbatim"), ["::1", "127.0.0.1", "::2"]);
  assert.deepEqual(parse("ipv4first"), ["127.0.0.1", "::1", "::2"]);
  assert.deepEqual(parse("ipv6first"), ["::1", "::2", "127.0.0.1"]);
  assert.throws(() => parseAddresses("Usage: getent", "verbatim"), /no address/);
});

/** Holds a lock until stdin ends. The second URL gets a name, which `resolver.c` resolves. */
async function startHolder(t: TestContext, resolver: string, first: string, second: string) {
  const library = join(resolver, "resolver.so");
  const build = ["-shared", "-fPIC", "-o", library, join(PACKAGE, "test/support/resolver.c")];
  await new Program(t, "cc", [...build, "-ldl"], {}).finish();
  const source = `import { once } from "node:events"; import { Client } from "lockservice";
    const locks = new Client({ leaseMs: 600_000, timeoutMs: 60_000 });
    await locks.request("a", () => once(process.stdin.resume(), "end"));`;
  // The first URL is repeated, so that no hedge on a busy machine reaches the second.
  const urls = Array.from({ length: 10 }, (_, index) => `${first}/${index}`);
  urls.push(second.replace("127.0.0.1", "localhost"));
  const env = { LOCK_URLS: urls.join(), LD_PRELOAD: library, RESOLVER: resolver };
  return new Program(t, process.execPath, ["--input-type=module", "-e", source], { env });
}

test("a script exits although the look-up of an unused server hangs", WITH_GETENT, async (t) => {
  for (const renewals of [0, 2]) {
    const resolver = temporaryDirectory();
    fs.writeFileSync(join(resolver, "hang"), "");
    const { url, count } = await mock(t);
    const script = await startHolder(t, resolver, url, url);
    await until(() => count("renew") >= renewals);
    script.child.stdin.end();
    await script.finish();
  }
});

test("a holder fails over although the resolver fails with its server", WITH_GETENT, async (t) => {
  const resolver = temporaryDirectory();
  let renewal = RENEWED;
  const [first, second] = [await mock(t, { renew: () => renewal }), await mock(t)];
  await startHolder(t, resolver, first.url, second.url);
  await until(() => fs.existsSync(join(resolver, "answered")));
  fs.writeFileSync(join(resolver, "fail"), "");
  renewal = refusal(503, "not_ready");
  await until(() => second.count("renew"));
});

for (const engine of ENGINES) {
  test(`a holder at a ${engine} fails over while libuv's pool is blocked`, PATIENCE, async (t) => {
    const servers = new Servers(t);
    const addresses = await freeAddresses(engine === "pair" ? 2 : 3);
    servers.urls.push(...addresses);
    servers.env.LOCK_SERVERS = addresses.map((_, id) => `unix:${servers.directory}/${id}`).join();
    await servers.run(engine);
    // Only the servers that the holder has not needed yet have a name.
    const urls = addresses.map(
      (it, id) => `http://${id === 0 ? it : it.replace("127.0.0.1", "localhost")}`,
    );
    const source = `import { read } from "node:fs"; import { Client } from "lockservice";
      const lock = await new Client({ leaseMs: 600_000, timeoutMs: 30_000 }).acquire("a");
      read(0, () => {});
      process.on("SIGHUP", () => lock.release().then(() => "released", String).then(console.log));
      console.log("held");`;
    const env = {
      LOCK_URLS: urls.join(),
      // The read of stdin blocks the pool's only thread.
      UV_THREADPOOL_SIZE: "1",
      UV_USE_IO_URING: "0",
      // With this option, a dial asks for one address instead of all.
      NODE_OPTIONS:
        engine === "pair" ? "" : "--no-network-family-autoselection --dns-result-order=ipv4first",
    };
    const holder = new Program(t, process.execPath, ["--input-type=module", "-e", source], { env });
    assert.equal(await holder.line(), "held");
    const first = servers.programs.shift();
    first?.child.kill("SIGTERM");
    await first?.finish();
    holder.child.kill("SIGHUP");
    assert.equal(await holder.line(), "released");
    holder.child.stdin.end();
    await holder.finish();
  });
}
