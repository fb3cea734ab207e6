/**
 * Sends a request until a server responds. The API lets every request be repeated at any server,
 * so a slow server is not given up: the next one is asked too, and the first response counts.
 */

import { loadTls, loadToken, reloading } from "../credentials";
import { LockError, messageOf } from "../errors";
import type { Settings } from "../settings";
import { now, type Timing } from "../timing";
import { type Body, type Request, Server } from "./server";

export interface Call extends Request {
  /** When to give up, as a time of `now()`. */
  deadline: number;
  /** Gives up earlier. */
  signal?: AbortSignal | undefined;
  /** The server to ask first. Default: the last one that responded. */
  first?: Server | undefined;
  /** Asks on after a denial, as one server may not have reloaded its access policy yet. */
  retriesDenied?: boolean;
  /** Gets the replies that come after the call has ended. */
  onLate?: (reply: Reply) => void;
}

export interface Reply {
  body: Body;
  server: Server;
  /** When the attempt was sent that got this reply. */
  sentAt: number;
}

/** The pause after all servers have failed once. It doubles, up to the hedge delay. */
const FIRST_BACKOFF_MS = 25;

/** The servers of a client. */
export class Servers {
  readonly timing: Timing;
  readonly #all: Server[];
  #last: Server | undefined;

  constructor({ urls, files, timing }: Settings) {
    const credentials = {
      tls: reloading(() => loadTls(files)),
      token: reloading(() => loadToken(files)),
    };
    this.timing = timing;
    this.#all = urls.map((url) => new Server(url, credentials, timing));
  }

  /** Rejects with a `LockError`. That is `unavailable` at the deadline, or if the signal aborts. */
  async call(call: Call): Promise<Reply> {
    const first = call.first ?? this.#last;
    const order = first === undefined ? [...this.#all] : this.from(first);
    const reply = await new Failover(this, order, call).run();
    this.#last = reply.server;
    return reply;
  }

  /** All servers in turn, beginning with `server`. */
  from(server: Server): Server[] {
    const start = this.#all.indexOf(server);
    return [...this.#all.slice(start), ...this.#all.slice(0, start)];
  }

  /** The pause after `failures` failed attempts, with jitter. None until all servers had one. */
  backoff(failures: number): number {
    const rounds = Math.floor(failures / this.#all.length);
    const longest = Math.min(FIRST_BACKOFF_MS * 2 ** (rounds - 1), this.timing.hedgeDelay);
    return rounds === 0 ? 0 : longest * (0.5 + Math.random() / 2);
  }
}

/**
 * The attempts of one call. A silent connection may be dead, or its server slow. So each server
 * has at most two: an overdue one that stays open, and one that is replaced when it is overdue.
 */
class Failover {
  readonly #servers: Servers;
  readonly #call: Call;
  /** The servers that are due for an attempt, in the order in which to ask them. */
  readonly #idle: Server[];
  readonly #causes = new Map<Server, string>();
  /** What drops the overdue attempt of each server. */
  readonly #overdue = new Map<Server, () => void>();
  readonly #dropping = new AbortController();
  /** Unset once the call has ended. */
  #settle: ((outcome: Reply | LockError) => void) | undefined;
  #failures = 0;
  #next: NodeJS.Timeout | undefined;

  constructor(servers: Servers, order: Server[], call: Call) {
    this.#servers = servers;
    this.#idle = order;
    this.#call = call;
  }

  async run(): Promise<Reply> {
    const { deadline, signal, wait } = this.#call;
    const ended = new Promise<Reply | LockError>((resolve) => (this.#settle = resolve));
    const timer = setTimeout(this.#giveUp, Math.max(deadline - now(), 0));
    signal?.addEventListener("abort", this.#giveUp);
    if (signal?.aborted || now() >= deadline) this.#giveUp();
    else this.#askNext();
    const outcome = await ended;
    clearTimeout(timer);
    signal?.removeEventListener("abort", this.#giveUp);
    // Dropping an attempt closes its connection, which the next renewal may need.
    if (wait) this.#dropping.abort();
    for (const drop of this.#overdue.values()) drop();
    if (outcome instanceof LockError) throw outcome;
    return outcome;
  }

  readonly #askNext = (): void => {
    const server = this.#idle.shift();
    if (server === undefined) return;
    if (!this.#causes.has(server)) this.#causes.set(server, "no response");
    this.#askNextIn(this.#servers.timing.hedgeDelay + (this.#call.wait ?? 0));
    void this.#attempt(server);
  };

  #askNextIn(delay: number): void {
    clearTimeout(this.#next);
    this.#next = setTimeout(this.#askNext, delay);
  }

  async #attempt(server: Server): Promise<void> {
    const sentAt = now();
    let dropThis: (() => void) | undefined;
    const onOverdue = (drop: () => void) => {
      if (this.#settle && !this.#overdue.has(server)) {
        this.#overdue.set(server, (dropThis = drop));
        this.#retry(server, "no response");
      } else drop();
    };
    try {
      const body = await server.send(this.#call, this.#dropping.signal, onOverdue);
      if (this.#settle) this.#end({ body, server, sentAt });
      else this.#call.onLate?.({ body, server, sentAt });
    } catch (error) {
      if (error instanceof LockError && !this.#call.retriesDenied) this.#end(error);
      else if (dropThis === undefined) this.#retry(server, messageOf(error));
    } finally {
      if (dropThis !== undefined) this.#overdue.delete(server);
    }
  }

  #retry(server: Server, cause: string): void {
    this.#idle.push(server);
    this.#causes.set(server, cause);
    if (this.#settle) this.#askNextIn(this.#servers.backoff(++this.#failures));
  }

  readonly #giveUp = (): void => {
    const causes = Array.from(this.#causes, ([server, cause]) => `; ${server.url}: ${cause}`);
    this.#end(new LockError("unavailable", `no server took the request in time${causes.join("")}`));
  };

  #end(outcome: Reply | LockError): void {
    clearTimeout(this.#next);
    this.#settle?.(outcome);
    this.#settle = undefined;
  }
}
