/**
 * The requests of this process for one lock.
 *
 * They join the servers' queue one at a time, so that none overtakes another. That queue is fair,
 * so only the first waiter can be granted next, and only it has to ask.
 */

import { Semaphore } from "./semaphore";

export interface Contender {
  readonly isWaiting: boolean;
  readonly holdsExclusively: boolean;
  wake(): void;
}

export class Contenders {
  readonly joining = new Semaphore(1);
  /** How many there are, with those that have not joined yet. */
  requests = 0;
  /** In the order of the servers' queue. */
  readonly #joined = new Set<Contender>();

  /** The waiter that could be granted now. */
  get next(): Contender | undefined {
    for (const contender of this.#joined) {
      if (contender.isWaiting) return contender;
      if (contender.holdsExclusively) break;
    }
    return undefined;
  }

  get hasWaiter(): boolean {
    return Array.from(this.#joined).some((contender) => contender.isWaiting);
  }

  add(contender: Contender): void {
    this.#joined.add(contender);
  }

  remove(contender: Contender): void {
    if (this.#joined.delete(contender)) this.next?.wake();
  }
}
