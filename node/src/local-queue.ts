/**
 * The callers of one client for one lock, in the order of their calls.
 *
 * Only the first few have a place in the servers' queue, so a thousand cost what a few do. The rest
 * are the backlog. Under overload, the first caller is the next to reach its time limit. If its
 * place left with it, no place would last until its turn. So while there is a backlog, the places
 * stay, and the callers move up.
 *
 * That fails if the callers' terms differ, as a place has a mode and a value. Then the queue sheds
 * load: it passes over the callers that would time out too before their places are granted.
 */

import { clearTimeout, now, setTimeout, within } from "./clock";
import { hasTimedOut, warn } from "./errors";
import { HeldLock } from "./lock";
import type { Failure, Grant, Outcome, Report, Terms } from "./messages";
import type { Task } from "./task";
import { capacityOf, isAlike } from "./terms";
import { CLEANUP_MS, type Timing } from "./timing";

/** How many callers have a place, and so keep their order against other processes. */
const PLACES = 8;

/** The same for callers that can hold the lock together, and so get in together after a writer. */
const SHARED_PLACES = 64;

/** The same while the lock is granted at once. More would delay the requests for other locks. */
const UNCONTENDED_PLACES = 256;

/** The queue sheds load when it has lost this many more places than it was granted. */
const MAX_LOST_PLACES = 2 * PLACES;

/** Each holder of one lock needs a session, so this limits how many may share it. */
const MAX_RENEWALS_PER_SECOND = 400;

/** How long a request waits for a lock of its own client before a deadlock is suspected. */
const SELF_WAIT_MS = 5000;

const BUSY: Outcome = { type: "busy" };

const TOO_LATE: Failure = {
  type: "failed",
  code: "unavailable",
  message: "the time limit ended before a server granted it, or said that others hold it",
};

interface Caller {
  terms: Terms;
  /** Whether it has a signal, and has not been passed over before. */
  mayBeShed: boolean;
  since: number;
  settle: (result: HeldLock | Outcome | Promise<Outcome>) => void;
}

interface Place {
  task: Task;
  caller: Caller;
  since: number;
  isQueued: boolean;
}

export class LocalQueue {
  readonly #timing: Timing;
  readonly #start: (terms: Terms) => Task;
  readonly #onEmpty: () => void;
  readonly #holders = new Set<HeldLock>();
  /** The latest grant, while it is held and no waiter has warned of it. */
  #suspect: HeldLock | undefined;
  #places: Place[] = [];
  #lostPlaces = 0;
  #sharedPlaces = SHARED_PLACES;
  #backlog = new Set<Caller>();
  /** The callers of the backlog that do not wait. */
  readonly #tries = new Set<Caller>();
  /** The callers that were shed, each with the timer that queues it again if it is still there. */
  readonly #passedOver = new Map<Caller, NodeJS.Timeout>();
  /** When the lock was last known to be held. */
  #heldAt = -Infinity;
  /** The tasks of the places, also of cancelled ones, that no server has answered yet. */
  readonly #unanswered = new Set<Task>();
  readonly #onAnswer: (() => void)[] = [];

  constructor(timing: Timing, start: (terms: Terms) => Task, onEmpty: () => void) {
    this.#timing = timing;
    this.#start = start;
    this.#onEmpty = onEmpty;
  }

  acquire(terms: Terms, signal: AbortSignal | undefined): Promise<HeldLock | Outcome> {
    return new Promise((resolve) => {
      const suspicion = terms.waits ? this.#suspectSelfWait() : undefined;
      const giveUp = () => {
        const outcome = this.#withdraw(caller);
        settle(hasTimedOut(signal) ? this.#explainTimeout(terms, outcome) : outcome);
        this.#advance();
      };
      const settle: Caller["settle"] = (result) => {
        clearTimeout(suspicion);
        signal?.removeEventListener("abort", giveUp);
        this.#backlog.delete(caller);
        this.#tries.delete(caller);
        clearTimeout(this.#passedOver.get(caller));
        this.#passedOver.delete(caller);
        resolve(result);
      };
      const caller: Caller = { terms, mayBeShed: signal !== undefined, since: now(), settle };
      signal?.addEventListener("abort", giveUp);
      this.#backlog.add(caller);
      if (!terms.waits) this.#tries.add(caller);
      this.#advance();
    });
  }

  failAll(failure: Failure): void {
    for (const place of this.#places.splice(0)) {
      void this.#cancel(place);
      place.caller.settle(failure);
    }
    for (const caller of [...this.#backlog, ...this.#passedOver.keys()]) caller.settle(failure);
  }

  /** Gives the vacant places to the backlog. */
  #advance(): void {
    const maxHolders = (MAX_RENEWALS_PER_SECOND * this.#timing.renewalInterval) / 1000;
    const room = maxHolders - this.#holders.size;
    for (const caller of this.#backlog) {
      const fitting = Math.min(capacityOf(caller.terms) - this.#holders.size, this.#sharedPlaces);
      if (this.#places.length >= Math.min(Math.max(fitting, PLACES), room)) break;
      this.#backlog.delete(caller);
      this.#tries.delete(caller);
      this.#addPlace(caller);
    }
    if (room <= 0 || this.#places.some((place) => place.isQueued)) {
      for (const caller of this.#tries) caller.settle(BUSY);
    }
    if (this.#backlog.size === 0) this.#lostPlaces = 0;
    if (this.#places.length + this.#holders.size + this.#passedOver.size === 0) this.#onEmpty();
  }

  #addPlace(caller: Caller): void {
    const place = { task: this.#start(caller.terms), caller, since: now(), isQueued: false };
    this.#places.push(place);
    this.#unanswered.add(place.task);
    place.task.listener = (report) => {
      this.#receive(place, report);
    };
  }

  #receive(place: Place, report: Report): void {
    if (report.type === "queued") {
      place.isQueued = true;
      this.#heldAt = now();
    } else if (report.type === "held" || report.type === "ended") {
      if (report.type === "held") this.#serveInOrder(place);
      this.#places = this.#places.filter((it) => it !== place);
      if (report.type === "held") this.#grant(place, report);
      else this.#refuse(place, report.outcome);
    }
    const isUncontended = report.type === "held" && !place.isQueued;
    this.#sharedPlaces = isUncontended ? UNCONTENDED_PLACES : SHARED_PLACES;
    this.#noteAnswer(place.task);
    this.#advance();
  }

  /** Requests that are sent together may overtake each other, but their callers must not. */
  #serveInOrder(granted: Place): void {
    if (!granted.caller.terms.waits) return;
    for (const place of this.#places.slice(0, this.#places.indexOf(granted)).reverse()) {
      if (!isAlike(place.caller.terms, granted.caller.terms)) break;
      [place.caller, granted.caller] = [granted.caller, place.caller];
    }
  }

  #grant({ task, caller }: Place, grant: Grant): void {
    const lock = new HeldLock(task, caller.terms, grant, () => {
      if (this.#suspect === lock) this.#suspect = undefined;
      this.#holders.delete(lock);
      this.#advance();
    });
    this.#holders.add(lock);
    this.#lostPlaces = Math.max(this.#lostPlaces - 1, 0);
    this.#suspect = lock;
    if (lock.mode === "exclusive") this.#heldAt = now();
    caller.settle(lock);
  }

  /** Ends the caller of a place, and those of the backlog for which the outcome is true too. */
  #refuse(place: Place, outcome: Outcome): void {
    place.caller.settle(outcome);
    if (outcome.type === "busy") {
      for (const caller of this.#tries) {
        if (caller.since > place.since) break;
        if (isAlike(caller.terms, place.caller.terms)) caller.settle(outcome);
      }
    } else if (outcome.type === "failed" && outcome.code === "unavailable") {
      // A burst takes a moment to arrive, and fails as one.
      const latest = now() - this.#timing.timeout + this.#timing.hedgeDelay;
      for (const caller of this.#backlog) {
        if (caller.since > latest) break;
        caller.settle(outcome);
      }
    }
  }

  /** Takes a caller's place away, if it has one. */
  async #withdraw(caller: Caller): Promise<Outcome> {
    const index = this.#places.findIndex((place) => place.caller === caller);
    const place = this.#places[index];
    if (place !== undefined && this.#backlog.size === 0) {
      this.#places.splice(index, 1);
      return this.#cancel(place);
    }
    if (place !== undefined) this.#moveUp(index);
    if (index === 0 && this.#lostPlaces >= MAX_LOST_PLACES) this.#shed(now() - caller.since);
    return { type: "cancelled" };
  }

  /** Hands the places from `index` on to the callers behind it, and cancels those that misfit. */
  #moveUp(index: number): void {
    const places = this.#places.splice(index);
    const heirs = places.slice(1).map((place) => place.caller);
    for (const place of places) {
      const [heir] = heirs.length > 0 ? heirs : this.#backlog;
      if (heir !== undefined && isAlike(heir.terms, place.caller.terms)) {
        heirs.shift();
        this.#backlog.delete(heir);
        this.#tries.delete(heir);
        place.caller = heir;
        this.#places.push(place);
      } else {
        void this.#cancel(place);
        this.#lostPlaces++;
      }
    }
  }

  /** Passes over the callers that have used up half of `limit`, the time that the first one had. */
  #shed(limit: number): void {
    const backlog = Array.from(this.#backlog);
    const cutoff = now() - limit / 2;
    const firstKept = backlog.findIndex((it) => it.since > cutoff || !it.mayBeShed);
    this.#lostPlaces = 0;
    if (firstKept < 0) return;
    for (const caller of backlog.slice(0, firstKept).filter((it) => it.terms.waits)) {
      const queueAgain = () => {
        const callers = [...this.#backlog, caller].sort((a, b) => a.since - b.since);
        caller.mayBeShed = false;
        this.#passedOver.delete(caller);
        this.#backlog = new Set(callers);
        this.#advance();
      };
      this.#backlog.delete(caller);
      this.#passedOver.set(caller, setTimeout(queueAgain, limit));
    }
  }

  async #cancel({ task }: Place): Promise<Outcome> {
    task.listener = undefined;
    const outcome = await task.end("cancel");
    if (outcome.type === "busy") this.#heldAt = now();
    this.#noteAnswer(task);
    return outcome;
  }

  /** Decides whether a time limit has ended because the lock is held, or for lack of a server. */
  async #explainTimeout(terms: Terms, withdrawal: Promise<Outcome>): Promise<Outcome> {
    // A waiter hears of each renewal, so older news means that the servers have gone silent.
    const wasHeld = () => now() - this.#heldAt < 2 * this.#timing.renewalInterval;
    const [holder] = this.#holders;
    const hadHolder = holder !== undefined && [holder.mode, terms.mode].includes("exclusive");
    const deadline = now() + CLEANUP_MS;
    const outcome = await withdrawal;
    if (outcome.type !== "cancelled") return outcome;
    while (!hadHolder && !wasHeld()) {
      const timeLeft = deadline - now();
      if (this.#unanswered.size === 0 || timeLeft <= 0) return TOO_LATE;
      await within(timeLeft, new Promise<void>((resolve) => this.#onAnswer.push(resolve)));
    }
    return BUSY;
  }

  #noteAnswer(task: Task): void {
    this.#unanswered.delete(task);
    for (const resolve of this.#onAnswer.splice(0)) resolve();
  }

  /** Warns, once for each grant, if a request waits long for a grant that is older than itself. */
  #suspectSelfWait(): NodeJS.Timeout | undefined {
    const own = this.#suspect;
    if (own === undefined) return undefined;
    return setTimeout(() => {
      if (this.#suspect !== own) return;
      this.#suspect = undefined;
      warn(
        `a request has waited ${SELF_WAIT_MS / 1000} s for "${own.name}", which its client ` +
          "holds. Locks are not reentrant: if the holder awaits this request, it waits for itself.",
      );
    }, SELF_WAIT_MS);
  }
}
