/**
 * The grants of one lock to this process, until the application is told of their ends.
 *
 * The race: a release and the grant that it causes are answered at the same time, on different
 * connections. The application must see the first request settle before the second one begins.
 */

import type { Terms } from "../messages";
import { fitTogether } from "../terms";

export interface Grantee {
  readonly terms: Terms;
  readonly isLeaving: boolean;
}

export class Grants {
  /** In the order of the responses. */
  readonly #grantees = new Set<Grantee>();
  /** Each with the function that resumes it. */
  readonly #blocked = new Map<Grantee, () => void>();

  has(grantee: Grantee): boolean {
    return this.#grantees.has(grantee);
  }

  add(grantee: Grantee): void {
    this.#grantees.add(grantee);
  }

  remove(grantee: Grantee): void {
    if (!this.#grantees.delete(grantee)) return;
    this.#blocked.delete(grantee);
    for (const [blocked, resume] of this.#blocked) this.whenUnblocked(blocked, resume);
  }

  /** Calls `resume` as soon as `grantee` needs the room of no earlier grant that is being freed. */
  whenUnblocked(grantee: Grantee, resume: () => void): void {
    const all = Array.from(this.#grantees);
    const front = all.slice(0, all.indexOf(grantee) + 1);
    if (front.some((it) => it.isLeaving) && !fitTogether(front.map((it) => it.terms))) {
      this.#blocked.set(grantee, resume);
    } else {
      this.#blocked.delete(grantee);
      resume();
    }
  }
}
