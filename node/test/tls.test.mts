import assert from "node:assert/strict";
import { once } from "node:events";
import { copyFileSync, readFileSync, writeFileSync } from "node:fs";
import { createServer } from "node:https";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { test } from "node:test";
import { TLSSocket } from "node:tls";

import { Client } from "lockservice";

import { tlsLoader } from "../src/credentials";
import { PATIENCE, Program } from "./support/programs.mjs";
import { ENGINES, freeAddresses, Servers } from "./support/servers.mjs";

/** How many locks are held at once. Before a release, run it with 10,000. */
const BURST = Number(process.env.BURST ?? 250);

/** That run has the default lease, which the other tests on a busy machine could use up. */
const LEASE_MS = process.env.BURST === undefined ? 40_000 : 10_000;

for (const engine of ENGINES) {
  test(`TLS at a ${engine}`, { ...PATIENCE, concurrency: true }, async (t) => {
    const servers = new Servers(t);
    const file = (name: string) => join(servers.directory, name);
    const files = (name: string) => ({
      ca: file("tls/ca.pem"),
      cert: file(`tls/${name}.pem`),
      key: file(`tls/${name}-key.pem`),
    });
    const variables = (name: string) => {
      const { ca, cert, key } = files(name);
      return { LOCK_TLS_CA: ca, LOCK_TLS_CERT: cert, LOCK_TLS_KEY: key };
    };
    const count = engine === "pair" ? 2 : 3;
    const addresses = await freeAddresses(2 * count);
    servers.env.LOCK_SERVERS = addresses.slice(0, count).join();
    servers.urls.push(...addresses.slice(count).map((address) => `https://${address}`));
    await servers.lockc("cert", "init", file("tls"));
    await servers.lockc("cert", "init", file("foreign"));
    await servers.lockc("cert", "client", file("tls"), "new");
    const token = await servers.lockc("access", "token", file("token"));
    const identity = (name: string, proof: string) =>
      `[[identity]]\nname = "${name}"\n${proof}\nroles = ["${name}"]\n` +
      `[role.${name}]\n"${name}/*" = ["lock"]\n`;
    const certified = ["client", "new"].map((name) => identity(name, `san = ["${name}"]`));
    writeFileSync(file("access.toml"), certified.join("") + identity("ci", token));
    Object.assign(servers.env, variables("client"));
    await servers.run(engine, { ...variables("127.0.0.1"), LOCK_ACCESS: file("access.toml") });

    await Promise.all([
      t.test("the variables name the certificates", async (t) => {
        const env = { LOCK_URLS: servers.urls.join(), ...variables("client") };
        const source = `new (require("lockservice").Client)({ timeoutMs: 60_000 })
          .request("client/a", (lock) => console.log(lock.name))`;
        const program = new Program(t, process.execPath, ["--eval", source], { env });
        assert.equal(await program.finish(), "client/a");
      }),

      t.test("an access token has the rights of its identity", async () => {
        const ca = file("tls/ca.pem");
        const locks = servers.client({ tls: { ca }, accessTokenFile: file("token") });
        await locks.request("ci/a", () => undefined);
        await assert.rejects(locks.acquire("new/a"), { code: "denied", mayHaveHappened: false });
      }),

      t.test("a server of another CA is refused", async () => {
        const tls = { ...files("client"), ca: file("foreign/ca.pem") };
        const locks = new Client({ urls: servers.urls, tls, timeoutMs: 5000 });
        await assert.rejects(locks.acquire("client/a"), {
          code: "unavailable",
          message: /certificate/,
        });
      }),

      t.test("a proxy that resumes TLS sessions sees a rotated certificate too", async (t) => {
        const read = (name: string) => {
          const { ca, cert, key } = files(name);
          return { ca: readFileSync(ca), cert: readFileSync(cert), key: readFileSync(key) };
        };
        const proxy = createServer(
          { ...read("127.0.0.1"), requestCert: true },
          (request, reply) => {
            assert.ok(request.socket instanceof TLSSocket);
            const message = request.socket.getPeerCertificate().subjectaltname;
            reply.writeHead(403, { connection: "close" });
            reply.end(JSON.stringify({ error: "denied", message }));
          },
        );
        await once(proxy.listen(0, "127.0.0.1"), "listening");
        t.after(() => proxy.close());
        const urls = `https://127.0.0.1:${(proxy.address() as AddressInfo).port}`;
        const tls = files("rotated");
        const rotateTo = (name: string) => {
          for (const part of ["cert", "key"] as const) copyFileSync(files(name)[part], tls[part]);
        };
        rotateTo("client");
        const locks = servers.client({ urls, tls });
        await assert.rejects(locks.acquire("a"), /DNS:client/);
        const load = tlsLoader({ ...tls, token: undefined });
        assert.equal(load(), load(), "unchanged files are parsed again");
        copyFileSync(files("new").cert, tls.cert);
        await assert.rejects(locks.acquire("a"), /DNS:client/, "its key does not match yet");
        rotateTo("new");
        await assert.rejects(locks.acquire("a"), /DNS:new/);
      }),

      // The servers refuse the first certificate. Otherwise the client would have connections of
      // two identities, and a session works only on those of its own.
      t.test("a new connection has the rotated certificate", async () => {
        const tls = files("replaced");
        copyFileSync(file("foreign/client.pem"), tls.cert);
        copyFileSync(file("foreign/client-key.pem"), tls.key);
        const locks = servers.client({ tls });
        const signal = AbortSignal.timeout(2000);
        await assert.rejects(locks.acquire("new/b", { signal }), { code: "unavailable" });
        for (const part of ["cert", "key"] as const) copyFileSync(files("new")[part], tls[part]);
        await locks.request("new/b", () => undefined);
      }),
    ]);

    await t.test("a burst succeeds on 200 descriptors, and costs no other lock", async (t) => {
      const env = { LOCK_URLS: servers.urls.join(), ...variables("client") };
      const source = `const { Client } = require("lockservice");
        const locks = new Client({ leaseMs: ${LEASE_MS}, timeoutMs: 60_000 });
        let most = 0;
        const count = () => (most = Math.max(most, require("fs").readdirSync("/dev/fd").length));
        setInterval(count, 50).unref();
        locks.request("client/leader", async () => {
          const names = Array.from({ length: ${BURST} }, (_, index) => "client/" + index);
          const held = await Promise.all(names.map((name) => locks.acquire(name)));
          await Promise.all(held.map((lock) => lock.release()));
          console.log(count());
        })`;
      const most = await new Program(t, process.execPath, ["--eval", source], { env }).finish();
      t.diagnostic(`${most} descriptors`);
      assert.ok(Number(most) <= 200, `${most} descriptors`);
    });
  });
}
