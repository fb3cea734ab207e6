/**
 * The sessions of the clients that have equal settings.
 *
 * While requests are few, each has a session to itself: the servers drop a dead waiter after 10 s
 * only if its session holds nothing. More requests share the sessions, which bounds the renewals.
 */

import type { Call, Reply, Servers } from "./failover";
import { type Entry, Session } from "./session";

/** More are opened only for a name that all of these have already. */
const SESSIONS = 48;

/** The same at servers that are slow, where the renewals of more could be all that they manage. */
const SESSIONS_IF_SLOW = 12;

/** Servers are slow if a response takes this share of the hedge delay: by default 250 ms. */
const SLOW_SHARE = 1 / 4;

export class SessionPool {
  readonly servers: Servers;
  readonly #name: string;
  readonly #sessions = new Set<Session>();
  readonly #closing = new Set<Promise<void>>();
  /** The requests to close the sessions under whose lost locks work may still run. */
  readonly #spared: Omit<Call, "deadline">[] = [];
  #opening = 0;

  constructor(servers: Servers, name: string) {
    this.servers = servers;
    this.#name = name;
  }

  get isEmpty(): boolean {
    return this.#sessions.size + this.#closing.size + this.#opening === 0;
  }

  /**
   * Adds `entry` to a session that has no other entry for `name`, and returns the session. If a
   * limit refuses the one that it needs, it asks again, or throws a `LimitError` if it `yields`.
   */
  async assign(
    name: string,
    entry: Entry,
    limits: Pick<Call, "deadline" | "signal">,
    yields: boolean,
  ) {
    let session = this.#leastUsed(name);
    if (session === undefined || (session.size > 0 && this.#hasRoom())) {
      const yieldsToLimit = () => {
        if (this.#leastUsed(name) !== undefined) return true;
        for (const reclaim of this.servers.reclaimers) reclaim();
        return yields;
      };
      this.#opening++;
      try {
        session = this.#adopt(await this.#open({ ...limits, yieldsToLimit }));
      } catch (error) {
        session = this.#leastUsed(name);
        if (session === undefined) throw error;
      } finally {
        this.#opening--;
      }
    }
    session.add(name, entry);
    return session;
  }

  /** Closes the sessions, which frees their locks, except those that outlast the worker's stop. */
  async close(): Promise<void> {
    for (const session of this.#sessions) if (!session.outlastsStop) void session.close();
    await Promise.all(this.#closing);
  }

  /** Lets the sessions be closed that were left open for work, which has now ended. */
  deferSpared(): void {
    for (const request of this.#spared.splice(0)) this.servers.defer(request);
  }

  #hasRoom(): boolean {
    const count = this.#sessions.size + this.#opening;
    if (count >= SESSIONS) return false;
    const slow = SLOW_SHARE * this.servers.timing.hedgeDelay;
    return count < SESSIONS_IF_SLOW || this.#sessions.values().every((it) => it.roundTrip < slow);
  }

  /** Sessions beyond the limit are the last resort, as other locks would keep them open. */
  #leastUsed(name: string): Session | undefined {
    let best: Session | undefined;
    let count = 0;
    for (const session of this.#sessions) {
      if (count++ === SESSIONS && best !== undefined) break;
      if (session.size < (best?.size ?? Infinity) && session.accepts(name)) best = session;
      if (best?.size === 0) break;
    }
    return best;
  }

  #open(limits: Omit<Call, "method" | "path">): Promise<Reply> {
    const parameters = { lease: `${this.servers.timing.lease}ms`, name: this.#name };
    const request = { method: "POST", path: "/v1/sessions", expects: ["session"] } as const;
    // An unused session would count against the limits for its whole lease.
    const onLate = (reply: Reply) => void this.#adopt(reply).close();
    return this.servers.call({ ...request, ...limits, parameters, onLate });
  }

  #adopt(opened: Reply): Session {
    const reclaim = (): void => {
      if (session.size === 0) void session.close();
    };
    const session = new Session(this.servers, opened, (closing) => {
      this.#sessions.delete(session);
      this.servers.reclaimers.delete(reclaim);
      this.#closing.add(closing);
      void closing.then(() => {
        this.#closing.delete(closing);
        if (session.spared !== undefined) this.#spared.push(session.spared);
      });
    });
    this.#sessions.add(session);
    this.servers.reclaimers.add(reclaim);
    return session;
  }
}
