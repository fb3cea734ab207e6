/** The credits at the start, and the most that time alone refills. */
const BURST = 8;

/** The most that prompt responses add up to: enough to move all renewals in flight at once. */
const MAX_CREDITS = 32;

/** Behind a load balancer, half of the hedges meet the hung server. The credits must still grow. */
const REWARD = 4;

/**
 * A token bucket for hedges. If one server hangs, hedges get prompt responses, which pay for more.
 * If all servers are overloaded, they get none, and their TLS handshakes would keep it that way.
 */
export class HedgeBudget {
  readonly #refillMs: number;
  #credits = BURST;
  #refilledAt = -Infinity;

  /** `refillMs` is the time in which it gains one credit. */
  constructor(refillMs: number) {
    this.#refillMs = refillMs;
  }

  /** Takes a credit, if there is one. */
  spend(now: number): boolean {
    const refilled = Math.min(this.#credits + (now - this.#refilledAt) / this.#refillMs, BURST);
    this.#credits = Math.max(this.#credits, refilled);
    this.#refilledAt = now;
    if (this.#credits < 1) return false;
    this.#credits--;
    return true;
  }

  reward(): void {
    this.#credits = Math.min(this.#credits + REWARD, MAX_CREDITS);
  }
}
