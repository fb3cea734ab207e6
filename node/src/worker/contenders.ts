/**
 * The requests of this process for one lock.
 *
 * They join the servers' queue in order, so each waits for the response to the one before it. Only
 * requests that can hold the lock together are sent together. That queue is fair, so only the first
 * waiter can be granted next. It has to ask, and so do those that may have overtaken it.
 */

import type { Terms } from "../messages";
import { capacityOf, isAlike } from "../terms";
import type { Signal } from "./aborter";
import { Grants } from "./grants";
import { Semaphore } from "./semaphore";

export interface Contender {
  readonly terms: Terms;
  readonly isWaiting: boolean;
  readonly holdsExclusively: boolean;
  wake(): void;
  dropPoll(): void;
}

/** The earliest and the latest position in which a request can have reached the servers. */
interface Position {
  earliest: number;
  latest: number;
}

export class Contenders {
  /** The requests that lack a session at a limit take turns, and so cannot fill the lane. */
  readonly atLimit = new Semaphore(1);
  readonly grants = new Grants();
  /** How many there are, with those that have not joined yet. */
  requests = 0;
  /** How many have ever joined. */
  joins = 0;
  /** How many are being released. */
  releases = 0;
  /** Each with the function that admits it. */
  readonly #pending = new Map<Contender, () => void>();
  readonly #joining = new Set<Contender>();
  /** In the order of the responses. */
  readonly #joined = new Map<Contender, Position>();

  get hasWaiter(): boolean {
    for (const contender of this.#joined.keys()) if (contender.isWaiting) return true;
    return false;
  }

  /** Calls `join` in its turn. Rejects with the reason of `signal` if that aborts before. */
  async inTurn<T>(contender: Contender, join: () => Promise<T>, signal: Signal): Promise<T> {
    try {
      if (this.#pending.size === 0 && this.#admits(contender)) this.#joining.add(contender);
      else await this.#wait(contender, signal);
      return await join();
    } finally {
      this.#pending.delete(contender);
      this.#joining.delete(contender);
      this.#admit();
    }
  }

  /** `earliest` is what `joins` was when its request was sent. */
  add(contender: Contender, earliest: number): void {
    this.#joined.set(contender, { earliest, latest: this.joins++ });
  }

  remove(contender: Contender): void {
    if (this.#joined.delete(contender)) this.wakeNext();
  }

  /** Whether it is sent together with an earlier request. */
  isFollower(contender: Contender): boolean {
    const [first] = this.#joining;
    return first !== contender;
  }

  /** Whether it is a waiter that could be granted now. */
  isNext(contender: Contender): boolean {
    const earliest = this.#joined.get(contender)?.earliest ?? Infinity;
    return contender.isWaiting && earliest <= this.#front();
  }

  /** A grant to a reader is one to all readers behind it, up to the next writer. */
  wakeNext(granted?: Contender): void {
    const front = this.#front();
    let admitsReaders = granted?.terms.mode === "shared";
    for (const [contender, { earliest }] of this.#joined) {
      if (!contender.isWaiting) continue;
      admitsReaders &&= contender.terms.mode === "shared";
      if (admitsReaders || earliest <= front) contender.wake();
    }
  }

  dropPolls(): void {
    for (const contender of this.#joined.keys()) contender.dropPoll();
  }

  /** The latest position of the first waiter, unless a holder of this process keeps that out. */
  #front(): number {
    for (const [contender, { latest }] of this.#joined) {
      if (contender.isWaiting) return latest;
      if (contender.holdsExclusively) break;
    }
    return -Infinity;
  }

  #admits({ terms }: Contender): boolean {
    const [other] = this.#joining;
    if (other === undefined) return true;
    if (terms.mode === "shared") return other.terms.mode === "shared";
    const fits = this.#joined.size + this.#joining.size < capacityOf(terms);
    return fits && isAlike(terms, other.terms);
  }

  #admit(): void {
    for (const [contender, resume] of this.#pending) {
      if (!this.#admits(contender)) break;
      this.#pending.delete(contender);
      this.#joining.add(contender);
      resume();
    }
  }

  async #wait(contender: Contender, signal: Signal): Promise<void> {
    signal.throwIfAborted();
    await new Promise<void>((resolve) => {
      const resume = () => {
        signal.removeEventListener("abort", resume);
        resolve();
      };
      signal.addEventListener("abort", resume);
      this.#pending.set(contender, resume);
    });
    signal.throwIfAborted();
  }
}
