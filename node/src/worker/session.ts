/**
 * A session, which has at most one entry for each name, and renews them all with one request.
 *
 * The race: a request that was hedged or dropped may still be executed, by a server that was
 * paused. It could take a lock again after its release, or release a later grant. So its name is
 * tainted: the session never uses it again, releases it if a renewal shows an unknown token, and is
 * closed as soon as it is empty, which voids the request.
 */

import { now } from "../clock";
import { LockError } from "../errors";
import type { Parameters, RunOutcome } from "../messages";
import type { Call, Reply, Servers } from "./failover";

/** A request for a lock, as its session sees it. */
export interface Entry {
  /** Set from the grant on. */
  readonly token: bigint | undefined;
  /** False for a lost lock, which alone is no reason to renew. */
  readonly needsLease: boolean;
  /** Whether the worker's stop must leave the session open, for work or for a job's record. */
  readonly outlastsStop: boolean;
  /** Whether it is a waiter that could be granted now. */
  readonly isNext: boolean;
  onRenewed(safeUntil: number): void;
  onStall(message: string): void;
  /** A waiter must ask for its lock: it may have been granted, or have lost its place. */
  wake(): void;
  /** The lock was broken, or the session has ended. */
  onEnd(error: LockError): void;
}

/** How long an empty session waits for another request. It counts against the servers' limits. */
const LINGER_MS = 1000;

/** The servers take a waiter out of the queue after 10 s of silence. This has a margin. */
const LONGEST_SILENCE_MS = 8000;

/** A renewal can overtake the response with a grant. After this time, its token is unknown. */
const OVERTAKING_MS = 100;

/** An unknown token is most likely that of a recent waiter, so this many of them ask first. */
const LIKELY_WAITERS = 4;

/** A session with this many tainted names takes no more entries, so that it ends some day. */
const MAX_TAINTED = 256;

const BROKEN = "it was broken";
const CLOSED = new LockError("unavailable", "its session is closed");

export class Session {
  readonly servers: Servers;
  /** When the last answered request was sent. The servers count the lease from a later time. */
  renewedAt: number;
  /** How long the last renewal took, or the opening. */
  roundTrip: number;
  /** The servers let a session have one poll at a time. */
  isPolling = false;
  /** Whether a plain wait takes the place of that poll. It ends only at a grant of its own lock. */
  isWaitingOut = false;
  /** Whether an entry has left without its holder's release, so that its work may still run. */
  mayHaveWork = false;
  /** The request to close, if it has failed and is not deferred, for the sake of that work. */
  spared: Omit<Call, "deadline"> | undefined;
  readonly #secret: string;
  readonly #onClose: (closing: Promise<void>) => void;
  readonly #entries = new Map<string, Entry>();
  readonly #tainted = new Set<string>();
  /** The tokens of the entries that have left since the last renewal was sent. */
  readonly #released = new Set<bigint | undefined>();
  /** The tokens of the last renewal, without those that an entry was found to know. */
  #unknown = new Set<bigint | undefined>();
  readonly #ended = new AbortController();
  readonly #lingerTimer: NodeJS.Timeout;
  #renewalTimer: NodeJS.Timeout;
  #renewal: "scheduled" | "running" | "due again" = "scheduled";
  /** When the tainted names were last released. Early renewals must not multiply that. */
  #sweptAt = -Infinity;
  #isRetired = false;
  #closing: Promise<void> | undefined;

  constructor(servers: Servers, opened: Reply, onClose: (closing: Promise<void>) => void) {
    this.servers = servers;
    this.renewedAt = opened.sentAt;
    this.roundTrip = now() - opened.sentAt;
    this.#secret = String(opened.body.session);
    this.#onClose = onClose;
    this.#renewalTimer = this.#renewAfter(opened.sentAt);
    const linger = Math.min(LINGER_MS, servers.timing.renewalInterval);
    this.#lingerTimer = setTimeout(() => {
      if (this.size === 0) void this.close();
    }, linger);
  }

  /** Until when no other session can get this one's locks, unless they are broken. */
  get safeUntil(): number {
    return this.renewedAt + this.servers.timing.safeFor;
  }

  get size(): number {
    return this.#entries.size;
  }

  get outlastsStop(): boolean {
    return this.#entries.values().some((entry) => entry.outlastsStop);
  }

  /** The waiters that could be granted now, the newest first. */
  get candidates(): Entry[] {
    return Array.from(this.#entries.values())
      .filter((entry) => entry.isNext)
      .reverse();
  }

  accepts(name: string): boolean {
    return !this.#isRetired && !this.#entries.has(name) && !this.#tainted.has(name);
  }

  add(name: string, entry: Entry): void {
    this.#entries.set(name, entry);
  }

  remove(name: string): void {
    const token = this.#entries.get(name)?.token;
    this.#released.add(token);
    this.#unknown.delete(token);
    this.#entries.delete(name);
    if (this.size > 0 || this.#closing) return;
    if (this.#isRetired || this.#tainted.size > 0) void this.close();
    else this.#lingerTimer.refresh();
  }

  taint(name: string): void {
    this.#tainted.add(name);
    if (this.#tainted.size >= MAX_TAINTED) this.retire();
  }

  isTainted(name: string): boolean {
    return this.#tainted.has(name);
  }

  /** Takes no more entries. */
  retire(): void {
    this.#isRetired = true;
  }

  /** Sends a request that renews the lease. Throws `lost` if the session has ended. */
  async call(call: Call): Promise<Reply> {
    // V8 is slow to add a field after a spread.
    const reply = await this.servers.call({ session: this.#secret, ...call });
    if (reply.body.error === "session_ended") {
      throw this.#end(new LockError("lost", "its session has ended"));
    }
    const wasCutOff = now() - this.renewedAt > LONGEST_SILENCE_MS;
    this.renewedAt = Math.max(this.renewedAt, reply.sentAt);
    if (wasCutOff) for (const entry of this.#entries.values()) entry.wake();
    return reply;
  }

  /** Brings the next renewal forward, for its news: which waiters are granted, and which not. */
  renewNow(): void {
    if (this.#renewal !== "scheduled") this.#renewal = "due again";
    else if (!this.#ended.signal.aborted) void this.#keepAlive();
  }

  /** Throws why the session has ended, if it has. */
  checkAlive(): void {
    this.#ended.signal.throwIfAborted();
  }

  /** Renews the lease. Throws `lost` unless the session still holds `token`. */
  async confirm(token: bigint, limits: Pick<Call, "deadline" | "signal">): Promise<void> {
    if (!(await this.#tokens(limits)).has(token)) throw this.#broken();
  }

  /** Renews the lease, and returns the tokens that the session holds. */
  async #tokens(limits: Omit<Call, "method" | "path">): Promise<Set<bigint>> {
    const request = { method: "POST", path: "/v1/sessions/renew", expects: ["tokens"] } as const;
    const { body, sentAt } = await this.call({ ...request, ...limits, retriesDenied: true });
    this.roundTrip = now() - sentAt;
    return new Set(body.tokens?.map(BigInt));
  }

  /** Releases a grant. Throws `lost` unless it was held to the end. Calls `onStall` at a hedge. */
  async release(
    name: string,
    token: bigint,
    outcome: RunOutcome | undefined,
    isFollower: boolean,
    onStall?: () => void,
  ): Promise<void> {
    const grant = { name, token: String(token) };
    const { body, isRepeated } = await this.#release(grant, outcome, isFollower, onStall);
    if (body.error === undefined) return;
    // A proxy may have repeated the request, so the response counts for more than `isRepeated`.
    if (body.broken === false) return;
    if (body.broken || !isRepeated) throw this.#broken();
    throw new LockError("unavailable", "the lock is not held, but a response was lost");
  }

  /** Frees whatever the session has of `name`: a grant, a place in the queue, or nothing. */
  async withdraw(name: string, outcome?: RunOutcome): Promise<void> {
    // The outcome of a close applies to each lock of the session, also to another tainted one.
    const isOnlyName = this.#tainted.values().every((it) => it === name);
    const mayClose = outcome === undefined || isOnlyName || this.#ended.signal.aborted;
    if ((this.size === 1 && mayClose) || this.#closing) return this.close(outcome);
    this.taint(name);
    await this.#release({ name }, outcome);
  }

  /**
   * Retries the DELETE for up to one lease. Need not be awaited. Servers that come back later give
   * the session a whole new lease, and the next request for its locks would wait that out, so they
   * are told then.
   */
  close(outcome?: RunOutcome): Promise<void> {
    if (this.#closing !== undefined) return this.#closing;
    const deadline = now() + this.servers.timing.lease;
    const session = this.#secret;
    const request = { method: "DELETE", path: "/v1/sessions", session, outcome } as const;
    this.#stop(CLOSED);
    this.#closing = this.servers.lanes.release.run(async () => {
      try {
        await this.servers.call({ ...request, deadline, retriesDenied: true });
      } catch (error) {
        if (this.mayHaveWork) this.spared = request;
        else this.servers.defer(request);
        throw error;
      }
    });
    this.#onClose(this.#closing.catch(() => undefined));
    return this.#closing;
  }

  /** Retries the release for up to one lease from its turn, unless the session has ended. */
  #release(
    parameters: Parameters,
    outcome?: RunOutcome,
    isFollower = false,
    onStall?: () => void,
  ): Promise<Reply> {
    const request = { method: "POST", path: "/v1/locks/release", parameters, outcome } as const;
    const send = () => {
      this.checkAlive();
      const deadline = now() + this.servers.timing.lease;
      return this.call({ deadline, retriesDenied: true, onStall, ...request });
    };
    return this.servers.lanes.release.run(send, undefined, isFollower);
  }

  #renewAfter(last: number): NodeJS.Timeout {
    const interval = this.#renewal === "due again" ? 0 : this.servers.timing.renewalInterval;
    const delay = Math.max(last + interval - now(), 0);
    this.#renewal = "scheduled";
    return setTimeout(() => void this.#keepAlive(), delay);
  }

  async #keepAlive(): Promise<void> {
    const { signal } = this.#ended;
    const start = now();
    clearTimeout(this.#renewalTimer);
    this.#renewal = "running";
    this.#released.clear();
    try {
      if (this.#entries.values().some((entry) => entry.needsLease)) {
        await this.servers.lanes.renew.run(() => this.#renew(start), signal);
      }
      if (!signal.aborted) this.#renewalTimer = this.#renewAfter(start);
    } catch (error) {
      if (!signal.aborted) this.#end(error as LockError);
    }
  }

  async #renew(start: number): Promise<void> {
    // The response need not have a token that is granted after this moment.
    const before = Array.from(this.#entries.values(), (entry) => ({ entry, token: entry.token }));
    const tokens = await this.#tokens({
      deadline: start + this.servers.timing.waiterTimeout,
      signal: this.#ended.signal,
      isUrgent: true,
      onStall: (message) => {
        // The servers may be slow because of this client's other requests.
        this.servers.lanes.acquire.throttle(this.servers.timing.renewalInterval);
        for (const entry of this.#entries.values()) entry.onStall(message);
      },
    });
    for (const { entry, token } of before) {
      if (token !== undefined && !tokens.has(token)) entry.onEnd(new LockError("lost", BROKEN));
    }
    for (const entry of this.#entries.values()) entry.onRenewed(this.safeUntil);
    this.#reconcile(tokens);
  }

  /** A token that no entry knows belongs to a waiter, or to a tainted name. */
  #reconcile(tokens: Set<bigint | undefined>): void {
    for (const token of this.#released) tokens.delete(token);
    this.#unknown = tokens;
    if (!this.#hasUnknown(tokens)) return;
    for (const entry of this.candidates.slice(0, LIKELY_WAITERS)) entry.wake();
    setTimeout(() => {
      if (this.#hasUnknown(tokens)) this.#askAll();
    }, OVERTAKING_MS + this.roundTrip);
  }

  #hasUnknown(tokens: Set<bigint | undefined>): boolean {
    for (const entry of this.#entries.values()) this.#unknown.delete(entry.token);
    return !tokens.isDisjointFrom(this.#unknown);
  }

  #askAll(): void {
    for (const entry of this.#entries.values()) entry.wake();
    if (now() < this.#sweptAt + this.servers.timing.renewalInterval / 2) return;
    this.#sweptAt = now();
    for (const name of this.#tainted) {
      // A later renewal repeats a release that fails.
      if (!this.#entries.has(name)) this.#release({ name }).catch(() => undefined);
    }
  }

  /** The servers remember a broken lock until its session is closed, and limit their number. */
  #broken(): LockError {
    this.retire();
    return new LockError("lost", BROKEN);
  }

  /** The session is closed when the last entry has left, as holders may still be stopping. */
  #end(error: LockError): LockError {
    if (this.#ended.signal.aborted) return error;
    this.#stop(error);
    for (const entry of this.#entries.values()) entry.onEnd(error);
    if (this.size === 0) void this.close();
    return error;
  }

  #stop(reason: LockError): void {
    this.retire();
    this.#ended.abort(reason);
    clearTimeout(this.#renewalTimer);
    clearTimeout(this.#lingerTimer);
  }
}
