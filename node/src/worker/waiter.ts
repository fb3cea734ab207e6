/**
 * Waits in the servers' queue, on a bounded number of connections.
 *
 * A waiter that could be granted keeps a poll open, if its session and the lane have room for one.
 * Otherwise it asks at doubling intervals. All others send nothing: the renewals of their session
 * keep their places, and show a grant.
 */

import { now } from "../clock";
import type { Terms } from "../messages";
import { poll } from "./acquire";
import type { Session } from "./session";

/** The first interval of a waiter without a poll, and the pause after polls that end at once. */
const SHORTEST_INTERVAL_MS = 20;

export class Waiter {
  readonly #session: Session;
  readonly #terms: Terms;
  readonly #aborter = new AbortController();
  #mustAsk = false;
  #resume: (() => void) | undefined;

  constructor(session: Session, terms: Terms) {
    this.#session = session;
    this.#terms = terms;
  }

  /** Returns the token. Throws `lost` if the session has ended, or the error of `abort`. */
  async run(isNext: () => boolean): Promise<bigint> {
    const { lanes, timing } = this.#session.servers;
    const { signal } = this.#aborter;
    let interval = SHORTEST_INTERVAL_MS;
    // A server of 0.4.0 confirms no place, so the first poll is sent in any case.
    const isUnconfirmed = this.#session.servers.areLegacy;
    for (let mustPoll = isUnconfirmed; ; mustPoll = false) {
      signal.throwIfAborted();
      let token: bigint | undefined;
      if ((mustPoll || isNext()) && !this.#session.isPolling && lanes.poll.hasPermit) {
        token = await lanes.poll.run(() => this.#poll());
      } else if (this.#mustAsk) {
        token = await lanes.check.run(() => this.#ask(0), signal);
      } else if (isNext() && interval < timing.renewalInterval) {
        await this.#sleep(interval);
        interval *= 2;
        this.#mustAsk = true;
      } else {
        await this.#sleep(timing.renewalInterval);
        if (isUnconfirmed && isNext()) this.#mustAsk = true;
      }
      if (token !== undefined) return token;
    }
  }

  /** Makes the waiter ask for its lock. */
  wake(): void {
    this.#mustAsk = true;
    this.#resume?.();
  }

  abort(error: Error): void {
    this.#aborter.abort(error);
    this.#resume?.();
  }

  /** A poll ends without the token when the lock is granted. The next one confirms the grant. */
  async #poll(): Promise<bigint | undefined> {
    const wait = this.#session.servers.timing.renewalInterval;
    this.#session.isPolling = true;
    try {
      const start = now();
      const token = (await this.#ask(wait)) ?? (await this.#ask(wait));
      const isSpinning = token === undefined && now() - start < SHORTEST_INTERVAL_MS;
      if (isSpinning) await this.#sleep(SHORTEST_INTERVAL_MS);
      return token;
    } finally {
      this.#session.isPolling = false;
    }
  }

  #ask(wait: number): Promise<bigint | undefined> {
    const { signal } = this.#aborter;
    signal.throwIfAborted();
    const deadline = now() + wait + this.#session.servers.timing.timeout;
    this.#mustAsk = false;
    return poll(this.#session, this.#terms, { deadline, wait, signal });
  }

  async #sleep(time: number): Promise<void> {
    let timer: NodeJS.Timeout | undefined;
    await new Promise<void>((resolve) => {
      this.#resume = resolve;
      timer = setTimeout(resolve, time);
    });
    clearTimeout(timer);
  }
}
