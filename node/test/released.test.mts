/**
 * The released API. Programs depend on it, so remove from this file only what the changelog names
 * under "Upgrading". `tsc` checks the types, and the tests check what exists at run time.
 */

import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { resolve } from "node:path";
import { test } from "node:test";

import * as imported from "lockservice";

import { settingsOf } from "../src/settings";
import { GRANTED, mock, TOKEN } from "./support/mock.mjs";
import { PATIENCE } from "./support/programs.mjs";

type Optional<T> = { [Key in keyof T]?: T[Key] | undefined };
type Callback<L, T> = (lock: L) => T | PromiseLike<T>;

type TlsOptions = Optional<{ ca: string; cert: string; key: string }>;
type ClientOptions = Optional<{
  urls: string | readonly string[];
  leaseMs: number;
  timeoutMs: number;
  name: string;
  tls: TlsOptions;
  accessTokenFile: string;
}>;
type LockOptions = Optional<{
  mode: "exclusive" | "shared";
  ifAvailable: boolean;
  waitMs: number;
  signal: AbortSignal;
  permits: number;
  weight: number;
  value: string;
  atMostMs: number;
}>;
type WaitingLockOptions = LockOptions & Optional<{ ifAvailable: false }>;
type ObserveOptions = Optional<{ signal: AbortSignal }>;
type JobOptions = Optional<{
  signal: AbortSignal;
  waitMs: number;
  atMostMs: number;
  rememberMs: number;
}>;
type OnceOptions = JobOptions & { rememberMs: number };
type OncePerOptions = JobOptions & Optional<{ at: Date | number }>;
type JobOutcome<T> = { ran: true; value: T } | { ran: false };
type LockErrorCode = "lost" | "unavailable" | "denied" | "invalid";

interface Lock extends AsyncDisposable {
  name: string;
  mode: "exclusive" | "shared" | "permits";
  token: bigint;
  signal: AbortSignal;
  release: () => Promise<void>;
}

interface Job {
  name: string;
  token: bigint;
  signal: AbortSignal;
}

interface PeriodicJob extends Job {
  period: Date;
}

interface Holder {
  token: bigint;
  value: string | undefined;
  sessionName: string | undefined;
}

interface Client extends AsyncDisposable {
  request: {
    <T>(name: string, callback: Callback<Lock, T>): Promise<T>;
    <T>(name: string, options: WaitingLockOptions, callback: Callback<Lock, T>): Promise<T>;
    <T>(name: string, options: LockOptions, callback: Callback<Lock | null, T>): Promise<T>;
  };
  acquire: {
    (name: string, options?: WaitingLockOptions): Promise<Lock>;
    (name: string, options: LockOptions): Promise<Lock | null>;
  };
  once: <T>(
    name: string,
    key: string,
    options: OnceOptions,
    callback: Callback<Job, T>,
  ) => Promise<JobOutcome<T>>;
  oncePer: {
    <T>(name: string, periodMs: number, callback: Callback<PeriodicJob, T>): Promise<JobOutcome<T>>;
    <T>(
      name: string,
      periodMs: number,
      options: OncePerOptions,
      callback: Callback<PeriodicJob, T>,
    ): Promise<JobOutcome<T>>;
  };
  observe: (name: string, options?: ObserveOptions) => AsyncGenerator<Holder[], void>;
  close: () => Promise<void>;
}

interface Module {
  Client: new (options?: ClientOptions) => Client;
  LockError: new (
    code: LockErrorCode,
    message: string,
    options?: { mayHaveHappened?: boolean; cause?: unknown },
  ) => Error & { name: "LockError"; code: LockErrorCode; mayHaveHappened: boolean };
}

/** Programs both read and make values of these types, so only optional fields may be added. */
type Stays<Old, New> = [Old, New, keyof Old] extends [New, Old, keyof New] ? true : false;
type All<Facts extends true[]> = Facts;

export type Types = All<
  [
    Stays<TlsOptions, imported.TlsOptions>,
    Stays<ClientOptions, imported.ClientOptions>,
    Stays<LockOptions, imported.LockOptions>,
    Stays<WaitingLockOptions, imported.WaitingLockOptions>,
    Stays<ObserveOptions, imported.ObserveOptions>,
    Stays<LockErrorCode, imported.LockErrorCode>,
    Stays<Lock, imported.Lock>,
    Stays<Holder, imported.Holder>,
    Stays<OnceOptions, imported.OnceOptions>,
    Stays<OncePerOptions, imported.OncePerOptions>,
    Stays<Job, imported.Job>,
    Stays<PeriodicJob, imported.PeriodicJob>,
    Stays<JobOutcome<number>, imported.JobOutcome<number>>,
  ]
>;

const require = createRequire(import.meta.url);
const MODULES: Record<string, Module> = {
  import: imported,
  require: require("lockservice") as Module,
};

for (const [way, { Client, LockError }] of Object.entries(MODULES)) {
  test(`\`${way}\` has the released classes, options and fields`, PATIENCE, async (t) => {
    const holder = '{"token": 7, "value": "v", "session_name": "n"}';
    const { url } = await mock(t, {
      observe: () => [200, `{"version": "1", "holders": [${holder}]}`],
    });
    const { signal } = t;
    await using locks = new Client({
      urls: [url],
      leaseMs: 600_000,
      timeoutMs: 60_000,
      name: "n",
      tls: { ca: undefined, cert: undefined, key: undefined },
      accessTokenFile: undefined,
    });
    await using lock = await locks.acquire("a", { permits: 2, weight: 1, value: "v", signal });
    assert.deepEqual([lock.name, lock.mode, lock.token], ["a", "permits", TOKEN]);
    assert.ok(lock.signal instanceof AbortSignal);
    await lock.release();
    assert.equal(await locks.request("a", ({ mode }) => mode), "exclusive");
    const options = { mode: "shared", ifAvailable: true, atMostMs: 600_000 } as const;
    assert.equal(await locks.request("a", options, (it) => it?.mode), "shared");
    assert.equal(await locks.request("a", { waitMs: 600_000 }, ({ token }) => token), TOKEN);
    await (await locks.acquire("a", { waitMs: 600_000 })).release();
    const { value: holders } = await locks.observe("a", { signal }).next();
    assert.deepEqual(holders, [{ token: 7n, value: "v", sessionName: "n" }]);
    await locks.close();

    const error = new LockError("lost", "m", { mayHaveHappened: true, cause: 1 });
    assert.ok(error instanceof Error);
    assert.ok(error instanceof imported.LockError);
    assert.deepEqual(
      [error.name, error.code, error.message, error.mayHaveHappened, error.cause],
      ["LockError", "lost", "m", true, 1],
    );
  });

  test(`\`${way}\` has the released jobs`, PATIENCE, async (t) => {
    const { url } = await mock(t, {
      try: (_, parameters) =>
        parameters.get("once") === "old" ? [200, '{"done": true}'] : GRANTED,
    });
    await using locks = new Client({ urls: url, leaseMs: 600_000, timeoutMs: 60_000 });
    const options = { signal: t.signal, waitMs: 600_000, atMostMs: 600_000, rememberMs: Infinity };
    const fields = (job: Job) => [job.name, job.token, job.signal.aborted];
    const ran = { ran: true, value: ["a", TOKEN, false] };
    assert.deepEqual(await locks.once("a", "old", options, fields), { ran: false });
    assert.deepEqual(await locks.once("a", "new", options, fields), ran);
    assert.deepEqual(await locks.oncePer("a", 1000, fields), ran);
    for (const at of [2e12 + 1, new Date(2e12 + 1)]) {
      const outcome = await locks.oncePer("a", 1000, { ...options, at }, (job) => job.period);
      assert.deepEqual(outcome, { ran: true, value: new Date(2e12) });
    }
  });
}

test("the released variables are read, and the manifest is exported", () => {
  const { urls, name, files } = settingsOf(
    {},
    {
      LOCK_URLS: "https://a",
      LOCK_SESSION_NAME: "n",
      LOCK_TLS_CA: "ca",
      LOCK_TLS_CERT: "cert",
      LOCK_TLS_KEY: "key",
      LOCK_ACCESS_TOKEN: "token",
    },
  );
  assert.deepEqual([urls, name], [["https://a"], "n"]);
  for (const file of ["ca", "cert", "key", "token"] as const) {
    assert.equal(files[file], resolve(file));
  }
  const { engines } = require("lockservice/package.json") as { engines: unknown };
  assert.deepEqual(engines, { node: ">=26" });
});
