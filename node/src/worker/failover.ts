/**
 * Sends a request until a server responds. The API lets every request be repeated at any server,
 * so a slow server is not given up: the request is hedged, and the first response counts.
 */

import { now, within } from "../clock";
import { loadToken, reloading, tlsLoader } from "../credentials";
import { LockError, messageOf } from "../errors";
import type { Settings } from "../settings";
import type { Timing } from "../timing";
import type { Signal } from "./aborter";
import { HedgeBudget } from "./hedge-budget";
import { hostCache } from "./host";
import { Semaphore } from "./semaphore";
import { type Body, LimitError, NotReadyError, type Request, type Reuse, Server } from "./server";

export interface Call extends Request {
  /** When to give up, as a time of `now()`. */
  deadline: number;
  /** Gives up earlier. */
  signal?: Signal | undefined;
  /** Asks on after a denial, as one server may not have reloaded its access policy yet. */
  retriesDenied?: boolean;
  /** Hedges more often, and may take the reserved connection, as a lease depends on it. */
  isUrgent?: boolean;
  /** Says whether to reject with the `LimitError` of a server, rather than to ask again. */
  yieldsToLimit?: () => boolean;
  /** Gets what each server did, at each hedge. */
  onStall?: ((message: string) => void) | undefined;
  /** Gets the replies that come after the call has ended. */
  onLate?: (reply: Reply) => void;
}

export interface Reply {
  body: Body;
  /** When the attempt was sent that got this reply. */
  sentAt: number;
  /** Whether there were other attempts. They may have been executed, or may still be. */
  isRepeated: boolean;
}

/** The pause after all servers have failed once. It doubles, up to the hedge delay. */
const FIRST_BACKOFF_MS = 25;

/** An attempt whose call has ended is dropped at this age. */
const OVERDUE_MS = 3000;

/** The open attempts of one call at one URL. The oldest stays, as its server may only be slow. */
const MAX_ATTEMPTS = 4;

/** Behind a load balancer, each hedge may meet the hung server again, so a renewal needs many. */
const URGENT_HEDGES_PER_DELAY = 4;

/** From this many connections on, idle ones are closed, and a hedge replaces an attempt. */
const CONNECTION_BUDGET = 128;

/** The servers of a client. */
export class Servers {
  readonly timing: Timing;
  /** The calls in flight. Each kind has its own limit, so that nothing can delay a renewal. */
  readonly lanes = {
    acquire: new Semaphore(32, "adaptive"),
    poll: new Semaphore(48),
    /** Polls without a wait. Behind new acquires, they would leave granted locks unused. */
    check: new Semaphore(16),
    release: new Semaphore(32),
    renew: new Semaphore(32),
  };
  readonly hedges: Record<"urgent" | "other", HedgeBudget>;
  /** Closes each open session, of any pool, if it is empty. */
  readonly reclaimers = new Set<() => void>();
  /** When an acquire was last answered. */
  acquiredAt = -Infinity;
  /** When a release or a withdrawal was last confirmed. */
  releasedAt = -Infinity;
  /** What each server did when a call last failed or stalled, for the calls behind it. */
  lastCauses = "";
  /** Begins with the server to which a call has last failed over. */
  #all: Server[];
  /** The calls that wait for any other call to get a reply. */
  readonly #deferred: Omit<Call, "deadline">[] = [];
  #sendingDeferred: Promise<void> | undefined;

  constructor({ urls, files, timing }: Settings) {
    const credentials = {
      tls: reloading(tlsLoader(files)),
      token: reloading(() => loadToken(files)),
    };
    this.timing = timing;
    this.hedges = {
      urgent: new HedgeBudget(timing.hedgeDelay / URGENT_HEDGES_PER_DELAY),
      other: new HedgeBudget(timing.hedgeDelay),
    };
    const hostOf = hostCache();
    this.#all = urls.map(
      (url) => new Server(url, credentials, hostOf, urls.length === 1, timing.addressWait),
    );
  }

  /** Rejects with a `LockError`. That is `unavailable` at the deadline, or if the signal aborts. */
  call(call: Call): Promise<Reply> {
    return new Failover(this, this.#all, call).run();
  }

  /** Makes `call` once more when a server has next replied, so it dials nobody in an outage. */
  defer(call: Omit<Call, "deadline">): void {
    this.#deferred.push(call);
  }

  onReply(): void {
    if (this.#deferred.length > 0) this.#sendingDeferred ??= this.#sendDeferred();
  }

  /** Makes the deferred calls now, for at most `time`. Those that fail stay deferred. */
  async tryDeferred(time: number): Promise<void> {
    const deadline = now() + time;
    const calls = this.#deferred
      .splice(0)
      .map((call) =>
        this.lanes.release
          .run(() => this.call({ ...call, deadline }))
          .catch(() => this.#deferred.push(call)),
      );
    await within(time, Promise.all([...calls, this.#sendingDeferred]));
  }

  /** One at a time, as each call in flight takes a connection. */
  async #sendDeferred(): Promise<void> {
    try {
      for (let call; (call = this.#deferred.shift());) {
        await this.call({ ...call, deadline: now() + this.timing.lease });
      }
    } catch {
      // The servers are away again, so the other calls wait for the next reply.
    }
    this.#sendingDeferred = undefined;
  }

  prefer(server: Server): void {
    const start = this.#all.indexOf(server);
    if (start > 0) this.#all = [...this.#all.slice(start), ...this.#all.slice(0, start)];
  }

  /** Makes `server` the last that calls ask. */
  avoid(server: Server): void {
    this.#all = [...this.#all.filter((it) => it !== server), server];
  }

  /** Returns whether the budget has room for a connection to `server`, and tries to make some. */
  makeRoom(server: Server): boolean {
    const open = this.#all.reduce((sum, it) => sum + it.connections, 0);
    if (open < CONNECTION_BUDGET) return true;
    return this.#all.some((it) => it !== server && it.closeSpareConnection());
  }

  /** Leaves up to `kept` of them for each URL. */
  closeIdleConnections(kept: number): void {
    for (const server of this.#all) server.closeIdleConnections(kept);
  }

  /** The pause after `failures` failed attempts, with jitter. None until all servers had one. */
  backoff(failures: number): number {
    const rounds = Math.floor(failures / this.#all.length);
    const longest = Math.min(FIRST_BACKOFF_MS * 2 ** (rounds - 1), this.timing.hedgeDelay);
    return rounds === 0 ? 0 : longest * (0.5 + Math.random() / 2);
  }
}

interface Attempt {
  server: Server;
  sentAt: number;
  drop: () => void;
}

/**
 * The attempts of one call. A failure is retried at the server with the fewest open attempts.
 * Hedges go round all URLs, also the silent ones: their connection may be dead, or a load balancer
 * may choose another server.
 */
class Failover {
  readonly #servers: Servers;
  readonly #order: Server[];
  readonly #call: Call;
  readonly #causes = new Map<Server, string>();
  readonly #open = new Set<Attempt>();
  /** Unset once the call has ended. */
  #settle: ((outcome: Reply | Error) => void) | undefined;
  #attempts = 0;
  #failures = 0;
  #hedges = 0;
  #hasRepeated = false;
  #retryTimer: NodeJS.Timeout | undefined;
  #hedgeTimer: NodeJS.Timeout | undefined;

  constructor(servers: Servers, order: Server[], call: Call) {
    this.#servers = servers;
    this.#order = order;
    this.#call = call;
  }

  async run(): Promise<Reply> {
    const { deadline, signal, wait = 0 } = this.#call;
    if (signal?.aborted || now() >= deadline) throw unavailable(this.#servers.lastCauses);
    const ended = new Promise<Reply | Error>((resolve) => (this.#settle = resolve));
    signal?.addEventListener("abort", this.#giveUp);
    this.#hedgeIn(wait + this.#servers.timing.hedgeDelay);
    void this.#attempt(this.#server(0), this.#call, this.#call.isUrgent ? "any" : "spare");
    const outcome = await ended;
    signal?.removeEventListener("abort", this.#giveUp);
    // Dropping an attempt closes its connection, which the next renewal may need.
    for (const attempt of this.#open) {
      if (wait > 0) setTimeout(attempt.drop, 0);
      else setTimeout(this.#dropOverdue, Math.max(attempt.sentAt + OVERDUE_MS - now(), 0), attempt);
    }
    if (outcome instanceof Error) throw outcome;
    return outcome;
  }

  /** Calls that all end before their hedge would otherwise never leave a hung server. */
  readonly #dropOverdue = (attempt: Attempt): void => {
    if (this.#hedges === 0 && this.#open.has(attempt)) this.#servers.avoid(attempt.server);
    attempt.drop();
  };

  /** Returns whether the server has answered or refused it, rather than the client dropped it. */
  async #attempt(server: Server, request: Request, reuse: Reuse): Promise<boolean> {
    const attempt: Attempt = { server, sentAt: now(), drop: () => undefined };
    this.#attempts++;
    this.#open.add(attempt);
    if (!this.#causes.has(server)) this.#causes.set(server, "no response");
    try {
      this.#servers.makeRoom(server);
      const exchange = server.send(request, reuse);
      attempt.drop = exchange.drop;
      const body = await exchange.body;
      this.#open.delete(attempt);
      const reply = { body, sentAt: attempt.sentAt, isRepeated: this.#attempts > 1 };
      if (!this.#settle) this.#call.onLate?.(reply);
      else if (server !== this.#server(0)) this.#servers.prefer(server);
      this.#end(reply);
      this.#servers.onReply();
    } catch (error) {
      if (!this.#open.delete(attempt) || !this.#settle) return false;
      this.#fail(server, error);
    }
    return true;
  }

  #fail(server: Server, error: unknown): void {
    this.#causes.set(server, messageOf(error));
    if (error instanceof LockError && !this.#call.retriesDenied) this.#end(error);
    else if (error instanceof LimitError && this.#call.yieldsToLimit?.()) this.#end(error);
    else if (error instanceof NotReadyError && !this.#hasRepeated) this.#repeatAt(server);
    else this.#retryTimer ??= setTimeout(this.#retry, this.#servers.backoff(++this.#failures));
  }

  /** The survivor of a pair may refuse a request just before it takes over. */
  #repeatAt(server: Server): void {
    this.#hasRepeated = true;
    this.#retryAt(server);
  }

  readonly #retry = (): void => {
    this.#retryTimer = undefined;
    const server = this.#order
      .map((_, index) => this.#server(this.#failures + index))
      .reduce((best, it) => (this.#openAt(it).length < this.#openAt(best).length ? it : best));
    if (this.#openAt(server).length >= MAX_ATTEMPTS) return;
    this.#retryAt(server);
  };

  #retryAt(server: Server): void {
    // The failure may have been that of a new connection.
    void this.#attempt(server, this.#call, this.#call.wait ? "spare" : "any");
  }

  #hedgeIn(delay: number): void {
    const timeLeft = Math.max(this.#call.deadline - now(), 0);
    const next = timeLeft <= delay ? this.#giveUp : this.#hedge;
    this.#hedgeTimer = setTimeout(next, Math.min(timeLeft, delay));
  }

  readonly #hedge = (): void => {
    const { isUrgent, onStall } = this.#call;
    const { hedges, timing } = this.#servers;
    const budget = isUrgent ? hedges.urgent : hedges.other;
    const sentAt = now();
    const sends = budget.spend(sentAt);
    this.#hedgeIn(timing.hedgeDelay / (isUrgent || !sends ? URGENT_HEDGES_PER_DELAY : 1));
    this.#servers.lastCauses = this.#describe();
    onStall?.(unavailable(this.#servers.lastCauses).message);
    if (!sends) return;
    const server = this.#server(++this.#hedges);
    const reuse = this.#openAt(server).length > 0 ? "none" : "any";
    this.#makeRoom(server);
    // The wait is over, and a prompt response shows which server is alive.
    void this.#attempt(server, { ...this.#call, wait: 0 }, reuse).then((isAnswered) => {
      if (isAnswered && now() - sentAt < timing.hedgeDelay) budget.reward();
    });
  };

  /** At a limit, a hedge replaces an attempt. A renewal always keeps its oldest one. */
  #makeRoom(server: Server): void {
    const silent = this.#openAt(server);
    if (silent.length >= MAX_ATTEMPTS) {
      this.#drop(silent[1]);
    } else if (!this.#servers.makeRoom(server) && !server.closeSpareConnection()) {
      const [oldest, second] = this.#open;
      this.#drop(this.#call.isUrgent ? second : (second ?? oldest));
    }
  }

  #drop(attempt: Attempt | undefined): void {
    if (attempt !== undefined && this.#open.delete(attempt)) attempt.drop();
  }

  #server(turn: number): Server {
    return this.#order[turn % this.#order.length] as Server;
  }

  #openAt(server: Server): Attempt[] {
    return Array.from(this.#open).filter((attempt) => attempt.server === server);
  }

  #describe(): string {
    const causes = Array.from(this.#causes, ([server, cause]) => `; ${server.url}: ${cause}`);
    const isRefused = (cause: string) => /connect (ECONNREFUSED|ENOENT)/.test(cause);
    if (causes.length > 0 && causes.every(isRefused)) {
      causes.push("; check that `lockd` runs there, with --http");
    }
    return causes.join("");
  }

  readonly #giveUp = (): void => {
    this.#servers.lastCauses = this.#describe();
    this.#end(unavailable(this.#servers.lastCauses));
  };

  #end(outcome: Reply | Error): void {
    clearTimeout(this.#retryTimer);
    clearTimeout(this.#hedgeTimer);
    this.#settle?.(outcome);
    this.#settle = undefined;
  }
}

export function unavailable(causes: string): LockError {
  return new LockError("unavailable", `no server took the request in time${causes}`);
}
