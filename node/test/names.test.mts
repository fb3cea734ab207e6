/** Host names: a failover needs no look-up, and a name that moves is followed. */

import assert from "node:assert/strict";
import type { LookupAddress } from "node:dns";
import { once } from "node:events";
import { createServer } from "node:http";
import * as net from "node:net";
import { test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";

import { timing } from "../src/timing";
import { Host } from "../src/worker/host";
import { Server } from "../src/worker/server";
import { PATIENCE, Program } from "./support/programs.mjs";
import { ENGINES, freeAddresses, Servers } from "./support/servers.mjs";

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

test("with a short lease, a dial leaves a silent address soon", { timeout: 60_000 }, async (t) => {
  const usual = net.getDefaultAutoSelectFamilyAttemptTimeout();
  net.setDefaultAutoSelectFamilyAttemptTimeout(600_000);
  t.after(() => {
    net.setDefaultAutoSelectFamilyAttemptTimeout(usual);
  });
  const live = createServer((_, response) => response.end(`{"session":"s"}`));
  await once(live.listen(0, "127.0.0.1"), "listening");
  t.after(() => {
    live.close().closeAllConnections();
  });
  const { port } = live.address() as net.AddressInfo;
  // A listener that accepts nothing ignores dials once its queue is full.
  const source = `require("net").createServer().listen(${port}, "127.0.0.2", 1, () => {
      console.log("listening");
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0);
    });`;
  assert.equal(await new Program(t, process.execPath, ["-e", source], {}).line(), "listening");
  const queued = [1, 2].map(() => net.connect(port, "127.0.0.2").on("error", () => undefined));
  await Promise.all(queued.map((it) => once(it.unref(), "connect")));

  const host = new Host("a", () => Promise.resolve([...NEW, ...OLD]));
  const credentials = { token: () => undefined, tls: () => assert.fail("it needs no TLS") };
  const { addressWait } = timing(6000, 5000);
  const server = new Server(`http://a:${port}`, credentials, () => host, true, addressWait);
  const { body } = server.send({ method: "GET", path: "/", expects: ["session"] }, "none");
  assert.deepEqual(await body, { session: "s" });
});

test("with a longer lease, a dial waits for a distant address as long as Node says", () => {
  for (const lease of [8000, 10_000]) assert.equal(timing(lease, 5000).addressWait, undefined);
});

test("Deno does its own look-ups only if its permissions name hosts", (t) => {
  t.after(() => Reflect.deleteProperty(globalThis, "Deno"));
  for (const [state, partial, count] of [
    ["prompt", false, 0],
    ["granted", true, 0],
    ["granted", false, 1],
  ] as const) {
    Object.assign(globalThis, { Deno: { permissions: { querySync: () => ({ state, partial }) } } });
    const { host, lookups } = scriptedHost();
    assert.equal(host.lookup === undefined, count === 0);
    assert.equal(lookups.length, count);
  }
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
