import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { test } from "node:test";

import { Client, type ClientOptions } from "lockservice";

import { loadToken } from "../src/credentials";
import { settingsOf } from "../src/settings";
import { PACKAGE, temporaryDirectory } from "./support/programs.mjs";
import { freeAddresses } from "./support/servers.mjs";

test("an option overrides its variable, and an empty variable is unset", () => {
  const env = {
    LOCK_URLS: " https://a:1/, https://[::1]:2/locks\r\nunix:socket,",
    LOCK_SESSION_NAME: "variable",
    LOCK_TLS_CA: "ca.pem",
    LOCK_TLS_CERT: "",
  };
  const { urls, name, files } = settingsOf({ name: "option" }, env);
  assert.deepEqual(urls, ["https://a:1", "https://[::1]:2/locks", `unix:${resolve("socket")}`]);
  assert.deepEqual([name, files.ca, files.cert], ["option", resolve("ca.pem"), undefined]);
  assert.deepEqual(settingsOf({ urls: ["https://b"] }, env).urls, ["https://b"]);
});

test("the defaults are those of the manual", () => {
  const { urls, timing, name } = settingsOf({}, {});
  assert.deepEqual(urls, ["http://127.0.0.1:5190"]);
  assert.deepEqual([timing.lease, timing.timeout], [10_000, 10_000]);
  assert.deepEqual([timing.safeFor, timing.renewalInterval], [9375, 2500]);
  assert.ok(name.includes(`:${process.pid} `));
  assert.deepEqual(settingsOf({ tls: { ca: "ca.pem" } }, {}).urls, ["https://127.0.0.1:5190"]);
  assert.equal(settingsOf({ leaseMs: 3_600_000 }, {}).timing.renewalInterval, 2500);
});

test("an address at which nothing listens brings a hint at --http", async () => {
  const socket = join(temporaryDirectory(), "socket");
  for (const urls of [`http://${String(await freeAddresses(1))}`, `unix:${socket}`]) {
    await using locks = new Client({ urls, timeoutMs: 3000 });
    await assert.rejects(locks.acquire("x"), { code: "unavailable", message: /with --http/ });
  }
});

test("a wrong setting is named at once, and no secret with it", () => {
  const [garbage, empty] = [join(PACKAGE, "package.json"), join(temporaryDirectory(), "empty")];
  writeFileSync(empty, "");
  const wrong: [unknown, RegExp][] = [
    ["http://a", /invalid options/],
    [{ lease: 10 }, /unknown option `lease`/],
    [{ leaseMs: 10 }, /`leaseMs` must be a multiple of 1000 from 1000 to 3600000, not 10/],
    [{ leaseMs: "10000" as never }, /`leaseMs` must be a number, not the string '10000'/],
    [{ timeoutMs: "5" as never }, /`timeoutMs` must be a number, not the string '5'/],
    [{ leaseMs: 3_601_000 }, /`leaseMs` must be/],
    [{ timeoutMs: 0 }, /`timeoutMs` must be/],
    [{ urls: [] }, /at least one server/],
    [{ urls: "localhost:5190" }, /invalid URL "localhost:5190"/],
    [{ urls: "http://a:port" }, /invalid URL/],
    [{ urls: "http://user:SECRET@a" }, /must not have a user or a password/],
    [{ urls: "http://localhost", tls: { ca: garbage } }, /must be https/],
    [{ urls: "http://a", accessTokenFile: garbage }, /must be https/],
    [{ tls: { cert: garbage } }, /needs both/],
    [{ tls: { rejectUnauthorized: false } }, /unknown option/],
    [{ tls: { ca: "-----BEGIN SECRET" } }, /must be the path of a file/],
    [{ tls: { ca: "missing.pem" } }, /cannot read .*missing.pem: ENOENT$/],
    [{ tls: { ca: `"${garbage}"` } }, /ENOENT; the value has literal quotes/],
    [{ accessTokenFile: "'SECRET'" }, /ENOENT; the value has literal quotes/],
    [{ tls: { ca: garbage } }, /cannot load .*package.json: expected PEM/],
    [{ tls: { cert: empty, key: empty } }, /a file is empty/],
    [{ accessTokenFile: "SECRET" }, /cannot read the file of the access token/],
    [{ accessTokenFile: garbage }, /must be one line/],
  ];
  for (const [options, message] of wrong) {
    const create = () => new Client(options as ClientOptions);
    assert.throws(create, { code: "invalid", message });
    assert.throws(create, (error: Error) => !error.message.includes("SECRET"));
  }
});

test("a file may be UTF-8 or UTF-16, with or without a byte order mark", () => {
  const [token, path] = ["0123456789abcdef", join(temporaryDirectory(), "token")];
  const files = { ca: undefined, cert: undefined, key: undefined, token: path };
  for (const text of [token, `\ufeff${token}\r\n`]) {
    const little = () => Buffer.from(text, "utf16le");
    for (const bytes of [Buffer.from(text), little(), little().swap16()]) {
      writeFileSync(path, bytes);
      assert.equal(loadToken(files), token);
    }
  }
});

test("the package has the workspace's version, and no dependency or registry", () => {
  const read = (path: string) => readFileSync(join(PACKAGE, path), "utf8");
  const manifest = JSON.parse(read("package.json")) as Record<string, unknown>;
  assert.equal(manifest.version, /^version = "(.*)"/m.exec(read("../Cargo.toml"))?.[1]);
  assert.equal(manifest.dependencies, undefined);
  assert.doesNotMatch(read("package-lock.json"), /"resolved"/);
});
