/**
 * A DNS cache for one host name. A look-up runs in libuv's thread pool, behind all the work that
 * the application has queued there, and the resolver may fail together with a server. So a dial
 * falls back on the last known addresses, and a failover does not depend on a look-up.
 */

import { ADDRCONFIG, type LookupAddress, promises as dns } from "node:dns";
import type { LookupFunction } from "node:net";

import { within } from "../clock";

/**
 * How long dials wait for a look-up if addresses are known. That is enough for a healthy resolver,
 * so the first dial follows a name that has moved. It is 5 % of the shortest lease.
 */
const LOOKUP_WAIT_MS = 50;

type Resolve = (name: string) => Promise<LookupAddress[]>;

/** With the hints that `net.connect` uses. */
const resolveBySystem: Resolve = (name) =>
  dns.lookup(name, { all: true, hints: process.platform === "win32" ? 0 : ADDRCONFIG });

interface DenoGlobal {
  Deno?: { permissions: { querySync(permission: { name: "net" }): PermissionStatus } };
}

interface PermissionStatus {
  state: string;
  /** Whether `--deny-net` excepts some hosts. */
  partial: boolean;
}

/** Deno's `--allow-net=HOST:PORT` allows neither a look-up nor a dial by address. */
function mayDialAnyAddress(): boolean {
  const net = (globalThis as DenoGlobal).Deno?.permissions.querySync({ name: "net" });
  return net === undefined || (net.state === "granted" && !net.partial);
}

interface Lookup {
  result: Promise<LookupAddress[]>;
  /** Resolves when the look-up has succeeded, has failed, or is late. */
  waited: Promise<unknown>;
}

export class Host {
  readonly name: string;
  /** The option `lookup` of `net.connect`. */
  readonly lookup: LookupFunction | undefined;
  readonly #resolve: Resolve;
  #known: LookupAddress[] | undefined;
  #pending: Lookup | undefined;

  /** Looks the name up at once, as the first dial may be that of a failover. */
  constructor(name: string, resolve = resolveBySystem) {
    this.name = name;
    this.#resolve = resolve;
    if (!mayDialAnyAddress()) return;
    this.lookup = this.#lookup;
    this.#pending = this.#startLookup();
  }

  /** Rejects only if no look-up has ever succeeded. */
  async addresses(): Promise<LookupAddress[]> {
    const { result, waited } = (this.#pending ??= this.#startLookup());
    await waited;
    return this.#known ?? result;
  }

  readonly #lookup: LookupFunction = (_name, { all }, callback) => {
    this.addresses().then(
      (addresses) => {
        const [first] = addresses;
        if (all || first === undefined) callback(null, addresses);
        else callback(null, first.address, first.family);
      },
      (error: unknown) => {
        callback(error as Error, []);
      },
    );
  };

  #startLookup(): Lookup {
    const result = this.#resolve(this.name)
      .then((addresses) => (this.#known = addresses))
      .finally(() => (this.#pending = undefined));
    return { result, waited: within(LOOKUP_WAIT_MS, Promise.allSettled([result])) };
  }
}

/** Returns a function that gives the URLs with one name the same `Host`. */
export function hostCache(): (name: string) => Host {
  const hosts = new Map<string, Host>();
  return (name) => hosts.getOrInsertComputed(name, () => new Host(name));
}
