/**
 * Waits in the servers' queue, on a bounded number of connections.
 *
 * A waiter that could be granted keeps a poll open, if its session and the lane have room for one.
 * Any grant to the session ends that poll, and a renewal then shows it, so one poll serves all
 * waiters of a session. Those without a poll also ask at growing intervals. Waiters that cannot be
 * granted yet send nothing: the renewals of their session keep their places.
 */

import { now } from "../clock";
import type { Terms } from "../messages";
import { Aborter } from "./aborter";
import { poll, waitOut } from "./acquire";
import type { Session } from "./session";

/** The first interval of a waiter without a poll, and the pause after polls that end at once. */
const SHORTEST_INTERVAL_MS = 20;

/** If no poll watches its session, a waiter learns of a grant this share of its wait late. */
const UNWATCHED_DELAY = 1 / 10;

/** How long after the limit a poll that is due may take. Its server may hang, or refuse it. */
const LAST_POLL_MS = 250;

/**
 * How long a dead waiter may delay the queue. Unlike a poll, a plain wait takes a grant for a whole
 * lease even if the process has frozen, so longer leases use only polls.
 */
const WAITER_LEASE_MS = 10_000;

export const CONCLUDED = new Error("the wait has reached its limit");

const DROPPED = new Error("the poll was dropped");

export class Waiter {
  readonly #session: Session;
  readonly #terms: Terms;
  readonly #aborter = new Aborter();
  /** Ends only the request in flight. */
  #request: Aborter | undefined;
  #mustAsk = false;
  #isConcluding = false;
  #pollEndsAt = -Infinity;
  #resume: (() => void) | undefined;

  constructor(session: Session, terms: Terms) {
    this.#session = session;
    this.#terms = terms;
  }

  /** Returns the token. Throws `lost` if the session has ended, or the error of `abort`. */
  async run(isNext: () => boolean): Promise<bigint> {
    try {
      return await this.#wait(isNext);
    } finally {
      // Another waiter takes the poll over, once this one has left the queue.
      if (this.#session.size > 1) {
        setImmediate(() => {
          if (!this.#session.isPolling) this.#session.candidates[0]?.wake();
        });
      }
    }
  }

  async #wait(isNext: () => boolean): Promise<bigint> {
    const { lanes, timing } = this.#session.servers;
    const signal = this.#aborter;
    let nextSince: number | undefined;
    for (;;) {
      this.#throwIfEnded();
      let token: bigint | undefined;
      if (isNext()) nextSince ??= now();
      const interval = this.#intervalAfter(now() - (nextSince ?? -Infinity));
      if (isNext() && !this.#session.isPolling && lanes.poll.hasPermit) {
        token = await lanes.poll.run(() => this.#poll());
      } else if (this.#mustAsk) {
        token = await lanes.check.run(() => this.#ask(0), signal);
      } else if (isNext() && interval < timing.renewalInterval) {
        await this.#sleep(interval);
        // A guess must not delay the waiters that have a reason to ask.
        if (lanes.check.hasPermit) this.#mustAsk = true;
      } else {
        await this.#sleep(timing.renewalInterval);
      }
      if (token !== undefined) return token;
    }
  }

  /** Makes the waiter ask for its lock. */
  wake(): void {
    this.#mustAsk = true;
    this.#resume?.();
  }

  /** Gives up the request in flight, so that the next one goes to the server that now responds. */
  dropPoll(): void {
    this.#request?.abort(DROPPED);
  }

  abort(error: Error): void {
    this.#aborter.abort(error);
    this.#request?.abort(error);
    this.#resume?.();
  }

  /** Makes `run` throw `CONCLUDED`. Dropping a poll would cost its connection and its session. */
  conclude(): void {
    const isDue = this.#pollEndsAt < now() + SHORTEST_INTERVAL_MS;
    this.#isConcluding = true;
    this.#resume?.();
    setTimeout(this.abort.bind(this), isDue ? LAST_POLL_MS : 0, CONCLUDED);
  }

  #throwIfEnded(): void {
    this.#aborter.throwIfAborted();
    if (this.#isConcluding) throw CONCLUDED;
  }

  /** Keeps checking during a poll of the session, because its server may hang or refuse it. */
  #intervalAfter(waited: number): number {
    const { isPolling, isWaitingOut } = this.#session;
    const isWatched = isPolling && !isWaitingOut;
    return Math.max(isWatched ? waited : waited * UNWATCHED_DELAY, SHORTEST_INTERVAL_MS);
  }

  /** With a long lease, a grant only ends a poll. The next one has the token. */
  async #poll(): Promise<bigint | undefined> {
    this.#session.isPolling = true;
    try {
      const start = now();
      const token = (await this.#watch()) ?? (await this.#watch());
      const isSpinning = token === undefined && now() - start < SHORTEST_INTERVAL_MS;
      if (isSpinning && !this.#isConcluding) await this.#sleep(SHORTEST_INTERVAL_MS);
      return token;
    } finally {
      this.#session.isPolling = false;
      this.#session.isWaitingOut = false;
    }
  }

  /**
   * Polls for the grant. A poll misses earlier grants to the session's other waiters, so a renewal
   * follows to find those.
   */
  #watch(): Promise<bigint | undefined> {
    const session = this.#session;
    if (session.size > 1) {
      setTimeout(
        () => {
          if (session.candidates.length > (session.isPolling ? 1 : 0)) session.renewNow();
        },
        SHORTEST_INTERVAL_MS + session.roundTrip / 2,
      );
    }
    const { lease, renewalInterval } = session.servers.timing;
    const { limitAt = Infinity, endsAtLimit } = this.#terms;
    const timeLeft = Math.ceil(limitAt - now());
    const isLast = endsAtLimit && timeLeft > 0 && timeLeft <= renewalInterval;
    session.isWaitingOut = Boolean(isLast) && session.size === 1 && lease <= WAITER_LEASE_MS;
    if (session.isWaitingOut) return this.#ask(timeLeft, waitOut);
    // After the time limit, the wait is about to end, unless another caller has taken over its
    // place in the queue. So each poll lasts as long as the limit is overdue, and thus twice as
    // long as the poll before it.
    return this.#ask(Math.min(Math.abs(timeLeft), renewalInterval));
  }

  #ask(wait: number, send = poll): Promise<bigint | undefined> {
    this.#throwIfEnded();
    const signal = (this.#request = new Aborter());
    this.#pollEndsAt = now() + wait;
    const deadline = now() + wait + this.#session.servers.timing.timeout;
    this.#mustAsk = false;
    return send(this.#session, this.#terms, { deadline, wait, signal });
  }

  async #sleep(time: number): Promise<void> {
    const { promise, resolve }: PromiseWithResolvers<void> = Promise.withResolvers();
    this.#resume = resolve;
    const timer = setTimeout(resolve, time);
    await promise;
    clearTimeout(timer);
  }
}
