import { now } from "../clock";

/** How long a semaphore counts as overloaded after a waiter has given up. */
const OVERLOAD_MS = 1000;

/** Under overload, one of this many permits still goes to the oldest waiter, so none starves. */
const FIFO_SHARE = 8;

interface Waiter {
  /** Unset if it has given up. */
  admit: (() => void) | undefined;
}

/**
 * Limits how many operations run at once. The rest wait in order.
 *
 * With `adaptive-lifo`, the newest goes first while waiters are giving up. The oldest is then about
 * to reach its time limit too, and serving it would waste the permit.
 */
export class Semaphore {
  readonly #isAdaptive: boolean;
  readonly #waiters: Waiter[] = [];
  #permits: number;
  #overloadedUntil = -Infinity;
  #handovers = 0;

  constructor(permits: number, order: "fifo" | "adaptive-lifo" = "fifo") {
    this.#permits = permits;
    this.#isAdaptive = order === "adaptive-lifo";
  }

  get hasPermit(): boolean {
    return this.#permits > 0;
  }

  /** Rejects with the reason of `signal` if that aborts before `operation` has begun. */
  async run<T>(operation: () => Promise<T>, signal?: AbortSignal): Promise<T> {
    signal?.throwIfAborted();
    if (this.hasPermit) this.#permits--;
    else await this.#wait(signal);
    try {
      return await operation();
    } finally {
      this.#handOver();
    }
  }

  #wait(signal: AbortSignal | undefined): Promise<void> {
    return new Promise((resolve, reject) => {
      const giveUp = () => {
        waiter.admit = undefined;
        if (this.#isAdaptive) this.#overloadedUntil = now() + OVERLOAD_MS;
        reject(signal?.reason as Error);
      };
      const waiter: Waiter = {
        admit() {
          signal?.removeEventListener("abort", giveUp);
          resolve();
        },
      };
      signal?.addEventListener("abort", giveUp);
      this.#waiters.push(waiter);
    });
  }

  #handOver(): void {
    const isLifo = ++this.#handovers % FIFO_SHARE !== 0 && now() < this.#overloadedUntil;
    while (this.#waiters.length > 0) {
      const waiter = isLifo ? this.#waiters.pop() : this.#waiters.shift();
      if (waiter?.admit === undefined) continue;
      waiter.admit();
      return;
    }
    this.#permits++;
  }
}
