import { now } from "../clock";
import type { Signal } from "./aborter";

/** How long a semaphore counts as overloaded after a waiter has given up. */
const OVERLOAD_MS = 1000;

/** Under overload, one of this many permits still goes to the oldest waiter, so none starves. */
const FIFO_SHARE = 8;

/** While others wait too, followers get one of this many permits. */
const FOLLOWER_SHARE = 3;

/** Followers leave this many permits: one for the request that they follow, and one for others. */
const RESERVED_PERMITS = 2;

/** The permits of a semaphore that is throttled. */
const THROTTLED_PERMITS = 4;

/** The permits with which an adaptive semaphore starts. Each may cost a TLS handshake. */
const INITIAL_PERMITS = 8;

/** What it gains for each operation that ends while others wait: 25 % for each round trip. */
const GROWTH = 1 / 4;

interface Waiter {
  /** Unset if it has given up. */
  admit: (() => void) | undefined;
}

/**
 * Limits how many operations run at once. The rest wait in order.
 *
 * An adaptive one has a slow start, as in TCP. It also serves the newest first while waiters are
 * giving up: the oldest is then about to reach its time limit too, and would waste the permit.
 *
 * Followers, such as further readers of one lock, have a line of their own. So a crowd at one lock
 * and a batch of many locks never wait for the end of each other. Followers also never hold all
 * permits, as a request for another lock would then wait up to a round trip for one.
 */
export class Semaphore {
  readonly #isAdaptive: boolean;
  readonly #waiters: Waiter[] = [];
  readonly #followers: Waiter[] = [];
  readonly #maxPermits: number;
  #permits: number;
  #running = 0;
  #runningFollowers = 0;
  #throttledUntil = -Infinity;
  #overloadedUntil = -Infinity;
  #handovers = 0;
  #admissions = 0;

  constructor(permits: number, kind: "fixed" | "adaptive" = "fixed") {
    this.#isAdaptive = kind === "adaptive";
    this.#maxPermits = permits;
    this.#permits = this.#isAdaptive ? Math.min(permits, INITIAL_PERMITS) : permits;
  }

  get hasPermit(): boolean {
    return this.#running + 1 <= this.#permits;
  }

  /** Admits only a few operations at once for `duration`, and then slowly more. */
  throttle(duration: number): void {
    this.#permits = THROTTLED_PERMITS;
    this.#throttledUntil = now() + duration;
  }

  /** Rejects with the reason of `signal` if that aborts before `operation` has begun. */
  async run<T>(operation: () => Promise<T>, signal?: Signal, isFollower = false): Promise<T> {
    signal?.throwIfAborted();
    if (this.hasPermit && (!isFollower || this.#admitsFollower)) this.#take(isFollower);
    else await this.#wait(isFollower ? this.#followers : this.#waiters, signal);
    try {
      return await operation();
    } finally {
      if (isFollower) this.#runningFollowers--;
      this.#handOver();
    }
  }

  get #admitsFollower(): boolean {
    return this.#runningFollowers + 1 <= Math.max(this.#permits - RESERVED_PERMITS, 1);
  }

  #take(isFollower: boolean): void {
    this.#running++;
    if (isFollower) this.#runningFollowers++;
  }

  #wait(line: Waiter[], signal: Signal | undefined): Promise<void> {
    return new Promise((resolve, reject) => {
      const giveUp = () => {
        waiter.admit = undefined;
        if (this.#isAdaptive) this.#overloadedUntil = now() + OVERLOAD_MS;
        if (signal?.reason) reject(signal.reason);
      };
      const waiter: Waiter = {
        admit() {
          signal?.removeEventListener("abort", giveUp);
          resolve();
        },
      };
      signal?.addEventListener("abort", giveUp);
      line.push(waiter);
    });
  }

  get #nextLine(): Waiter[] {
    const isDue = this.#admissions % FOLLOWER_SHARE === 0 || this.#waiters.length === 0;
    const isReady = this.#followers.length > 0 && this.#admitsFollower;
    return isDue && isReady ? this.#followers : this.#waiters;
  }

  #handOver(): void {
    this.#running--;
    if (this.#waiters.length + this.#followers.length === 0) return;
    const time = now();
    const isLifo = ++this.#handovers % FIFO_SHARE !== 0 && time < this.#overloadedUntil;
    if (time >= this.#throttledUntil) {
      this.#permits = Math.min(this.#permits + GROWTH, this.#maxPermits);
    }
    while (this.#nextLine.length > 0 && this.hasPermit) {
      const line = this.#nextLine;
      const waiter = isLifo ? line.pop() : line.shift();
      if (waiter?.admit === undefined) continue;
      this.#take(line === this.#followers);
      this.#admissions++;
      waiter.admit();
    }
  }
}
