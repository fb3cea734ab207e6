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
import type { Failure, Grant, JobTerms, Outcome, Report, Terms } from "./messages";
import { RecordWatch } from "./record-watch";
import type { Task } from "./task";
import { capacityOf, isAlike } from "./terms";
import { CLEANUP_MS, type Timing } from "./timing";

/** How many callers have a place, and so keep their order against other processes. */
const PLACES = 8;

/**
 * The same for callers that can hold the lock together, and so get in together after a writer. Each
 * place takes a session, so they fall back to `PLACES` if sessions run out.
 */
const SHARED_PLACES = 64;

/** The queue sheds load when it has lost this many more places than it was granted. */
const MAX_LOST_PLACES = 2 * PLACES;

/** Each holder of one lock needs a session, so this limits how many may share it. */
const MAX_RENEWALS_PER_SECOND = 400;

/** How long a request waits for a lock of its own client before a deadlock is suspected. */
const SELF_WAIT_MS = 5000;

/** Older news that the lock is held does not show that the servers are still there. */
const FRESH_MS = 250;

const BUSY: Outcome = { type: "busy" };

const TOO_LATE = "the time limit ended before a server granted it, or said that others hold it";
const SILENT = "no server responded";

interface Caller {
  terms: Terms;
  /** Whether it has a signal or a limit, and has not been passed over before. */
  mayBeShed: boolean;
  since: number;
  settle: (result: HeldLock | Outcome | Promise<Outcome>) => void;
}

interface Place {
  task: Task;
  caller: Caller;
  since: number;
  isQueued: boolean;
  /**
   * Whether a server may end this queue entry at its caller's time limit. No other caller can then
   * inherit the entry.
   */
  endsAtLimit: boolean;
  /** Whether a limit of the servers has refused it a session. */
  wasLimited?: boolean;
}

export class LocalQueue {
  readonly #timing: Timing;
  readonly #start: (terms: Terms, waited: number) => Task;
  readonly #onEmpty: () => void;
  /** Each with the number of its grant. */
  readonly #holders = new Map<HeldLock, number>();
  #grants = 0;
  /** The number of the last grant that a warning has covered. */
  #warnedOf = 0;
  #places: Place[] = [];
  /** The places whose callers have reached `waitMs`. The servers grant or withdraw each. */
  readonly #concluding = new Map<Caller, Place>();
  #sharedPlaces = SHARED_PLACES;
  #lostPlaces = 0;
  #backlog = new Set<Caller>();
  /** The callers of the backlog that do not wait. */
  readonly #tries = new Set<Caller>();
  /** The callers that were shed, each with the timer that queues it again if it is still there. */
  readonly #passedOver = new Map<Caller, NodeJS.Timeout>();
  /** When the lock was last known to be held. */
  #heldAt = -Infinity;
  /** When a place was last reported as queued or granted. */
  #contactAt = -Infinity;
  /** The tasks of the places, also of cancelled ones, that await a response or were probed. */
  readonly #unanswered = new Set<Task>();
  /** Since when those have had no response. */
  #silentSince: number | undefined;
  readonly #onAnswer: (() => void)[] = [];
  #records: RecordWatch | undefined;

  constructor(timing: Timing, start: (terms: Terms, waited: number) => Task, onEmpty: () => void) {
    this.#timing = timing;
    this.#start = start;
    this.#onEmpty = onEmpty;
  }

  /** `limit` aborts at the end of `waitMs`. */
  acquire(
    terms: Terms,
    signal: AbortSignal | undefined,
    limit?: AbortSignal,
  ): Promise<HeldLock | Outcome> {
    return new Promise((resolve) => {
      let endWatch: (() => void) | undefined;
      let timer = terms.waits ? this.#suspectSelfWait(terms) : undefined;
      const giveUp = () => {
        const outcome = this.#withdraw(caller);
        settle(hasTimedOut(signal) ? this.#explainTimeout(caller, outcome) : outcome);
        this.#advance();
      };
      const conclude = () => {
        this.#conclude(caller);
        this.#advance();
      };
      const settle: Caller["settle"] = (result) => {
        clearTimeout(timer);
        endWatch?.();
        signal?.removeEventListener("abort", giveUp);
        limit?.removeEventListener("abort", conclude);
        this.#concluding.delete(caller);
        this.#backlog.delete(caller);
        this.#tries.delete(caller);
        clearTimeout(this.#passedOver.get(caller));
        this.#passedOver.delete(caller);
        resolve(result);
      };
      const mayBeShed = signal !== undefined || limit !== undefined;
      const caller: Caller = { terms, mayBeShed, since: now(), settle };
      signal?.addEventListener("abort", giveUp);
      limit?.addEventListener("abort", conclude);
      this.#backlog.add(caller);
      if (!terms.waits) this.#tries.add(caller);
      this.#advance();
      if (this.#tries.has(caller)) timer = this.#limitTry(caller);
      if (terms.job !== undefined) endWatch = this.#watchRecord(caller, terms.job);
    });
  }

  failAll(failure: Failure): void {
    for (const place of [...this.#places.splice(0), ...this.#concluding.values()]) {
      void this.#cancel(place);
      place.caller.settle(failure);
    }
    for (const caller of [...this.#backlog, ...this.#passedOver.keys()]) caller.settle(failure);
  }

  /** A caller without a place asks at once, as it would otherwise wait for the runs of others. */
  #watchRecord(caller: Caller, job: JobTerms): () => void {
    this.#records ??= new RecordWatch((terms) => this.#start(terms, 0));
    return this.#records.add(caller.terms, job, this.#backlog.has(caller), () => {
      caller.settle(this.#withdraw(caller).then(() => ({ type: "done" })));
      this.#advance();
    });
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
    if (room <= 0 || (this.#tries.size > 0 && this.#isStillQueued())) {
      for (const caller of this.#tries) caller.settle(BUSY);
    }
    if (this.#backlog.size === 0) this.#lostPlaces = 0;
    const places = this.#places.length + this.#concluding.size;
    if (places + this.#holders.size + this.#passedOver.size === 0) this.#onEmpty();
  }

  /** Returns whether a server has just said that a place is queued. Asks if that is longer ago. */
  #isStillQueued(): boolean {
    if (now() - this.#heldAt < FRESH_MS) return this.#places.some((place) => place.isQueued);
    this.#probe();
    return false;
  }

  #probe(): void {
    const task = this.#places.find((place) => place.isQueued)?.task;
    if (task === undefined || this.#unanswered.has(task)) return;
    task.send("probe");
    this.#expectAnswer(task);
  }

  /** The waiters in front of a try outlast a longer outage than it may. */
  #limitTry(caller: Caller): NodeJS.Timeout {
    return setTimeout(() => {
      const waiter = this.#places.find((place) => place.isQueued);
      // The event loop may have been blocked.
      waiter?.task.drain();
      if (waiter && this.#tries.has(caller)) caller.settle(unavailable(SILENT));
    }, this.#timing.timeout);
  }

  #addPlace(caller: Caller): void {
    const since = now();
    const waited = since - Math.max(caller.since, this.#silentSince ?? since);
    const isAlone = this.#places.length + this.#backlog.size === 0;
    const endsAtLimit = isAlone && caller.terms.limitAt !== undefined;
    const task = this.#start(endsAtLimit ? { endsAtLimit, ...caller.terms } : caller.terms, waited);
    const place = { task, caller, since, isQueued: false, endsAtLimit };
    this.#places.push(place);
    this.#expectAnswer(place.task);
    place.task.listener = (report) => {
      this.#receive(place, report);
    };
  }

  #receive(place: Place, report: Report): void {
    if (report.type === "limited") {
      place.wasLimited = true;
      if (this.#places.some((it) => it.isQueued)) this.#shrink();
      return;
    }
    if (report.type === "queued" || report.type === "held") this.#contactAt = now();
    if (report.type === "queued") {
      place.isQueued = true;
      if (this.#places.some((it) => it.wasLimited)) this.#shrink();
      this.#heldAt = now();
    } else if (report.type === "held" || report.type === "ended") {
      if (report.type === "held") this.#serveInOrder(place);
      this.#places = this.#places.filter((it) => it !== place);
      if (report.type === "held") this.#grant(place, report);
      else this.#refuse(place, report.outcome);
    }
    this.#noteAnswer(place.task, report.type === "ended" ? report.outcome : undefined);
    this.#advance();
  }

  /** Returns the waiters beyond `PLACES` to the backlog, which frees their sessions. */
  #shrink(): void {
    this.#sharedPlaces = PLACES;
    const surplus = this.#places.slice(PLACES).filter((place) => place.caller.terms.waits);
    if (surplus.length === 0) return;
    this.#places = this.#places.filter((place) => !surplus.includes(place));
    this.#backlog = new Set([...surplus.map((place) => place.caller), ...this.#backlog]);
    for (const place of surplus) void this.#cancel(place);
  }

  /** Requests that are sent together may overtake each other, but their callers must not. */
  #serveInOrder(granted: Place): void {
    if (!granted.caller.terms.waits) return;
    for (const place of this.#places.slice(0, this.#places.indexOf(granted)).reverse()) {
      if (!suits(place, granted.caller)) break;
      [place.caller, granted.caller] = [granted.caller, place.caller];
    }
  }

  #grant({ task, caller, isQueued }: Place, grant: Grant): void {
    const lock = new HeldLock(task, caller.terms, grant, () => {
      if (this.#holders.delete(lock) && lock.mode === "exclusive") this.#heldAt = now();
      this.#advance();
    });
    this.#holders.set(lock, ++this.#grants);
    this.#lostPlaces = Math.max(this.#lostPlaces - 1, 0);
    if (isQueued) this.#heldAt = now();
    if (!this.#places.some((place) => place.isQueued)) this.#sharedPlaces = SHARED_PLACES;
    caller.settle(lock);
  }

  /** Ends the caller of a place, and those of the backlog for which the outcome is true too. */
  #refuse(place: Place, outcome: Outcome): void {
    if (outcome.type === "busy") {
      for (const caller of this.#tries) {
        if (caller.since > place.since) break;
        if (isAlike(caller.terms, place.caller.terms)) caller.settle(outcome);
      }
    } else if (outcome.type === "failed" && outcome.code === "unavailable") {
      outcome.contactAt = this.#contactAt;
      // A burst takes a moment to arrive, and fails as one.
      const latest = now() - this.#timing.timeout + this.#timing.hedgeDelay;
      for (const caller of this.#backlog) {
        if (caller.since > latest) break;
        caller.settle(outcome);
      }
      // The timeout was that of the caller from which this one has inherited the place.
      if (place.caller.since > Math.max(latest, place.since)) {
        this.#addPlace(place.caller);
        return;
      }
    }
    place.caller.settle(outcome);
    const { job } = place.caller.terms;
    if (outcome.type === "done" && job !== undefined) this.#records?.noteDone(job);
  }

  /** Ends a wait at its limit. Any grant goes to the heir of the place, or else to the caller. */
  #conclude(caller: Caller): void {
    const index = this.#places.findIndex((place) => place.caller === caller);
    const place = this.#places[index];
    if (place === undefined || this.#hasHeir(place, index)) {
      caller.settle(this.#explainTimeout(caller, this.#withdraw(caller)));
      return;
    }
    const { task } = place;
    const timeout = this.#explainTimeout(caller, task.outcome);
    this.#places.splice(index, 1);
    this.#concluding.set(caller, place);
    task.listener = (report) => {
      if (report.type === "held") this.#grant(place, report);
      else if (report.type === "ended") caller.settle(timeout);
      else return;
      const outcome = report.type === "ended" ? report.outcome : undefined;
      if (outcome?.type === "busy") this.#heldAt = now();
      this.#noteAnswer(task, outcome);
      this.#advance();
    };
    task.send("conclude");
  }

  #hasHeir(place: Place, index: number): boolean {
    const [first] = this.#backlog;
    if (first === undefined) return false;
    const heir = this.#places[index + 1]?.caller ?? first;
    return suits(place, heir);
  }

  /** Takes a caller's place away, if it has one. */
  async #withdraw(caller: Caller): Promise<Outcome> {
    const concluding = this.#concluding.get(caller);
    if (concluding !== undefined) return this.#cancel(concluding);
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
      if (heir !== undefined && suits(place, heir)) {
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
    this.#noteAnswer(task, outcome);
    return outcome;
  }

  /** Decides whether a time limit has ended because the lock is held, or for lack of a server. */
  async #explainTimeout({ terms, since }: Caller, withdrawal: Promise<Outcome>): Promise<Outcome> {
    const freshFrom = Math.max(since, now() - FRESH_MS);
    const isKeptOut = () => {
      const [holder] = this.#holders.keys();
      return holder !== undefined && excludes(holder, terms);
    };
    const hadHolder = isKeptOut();
    const deadline = now() + CLEANUP_MS;
    const outcome = await withdrawal;
    if (outcome.type !== "cancelled") return outcome;
    while (!hadHolder && !isKeptOut() && this.#heldAt < freshFrom) {
      this.#probe();
      const timeLeft = deadline - now();
      if (this.#unanswered.size === 0 || timeLeft <= 0) {
        const isSilent = now() - (this.#silentSince ?? Infinity) > CLEANUP_MS / 2;
        const cause =
          outcome.cause ?? (isSilent ? "the requests before it have had no response" : undefined);
        return unavailable(cause === undefined ? TOO_LATE : `${TOO_LATE}: ${cause}`);
      }
      await within(timeLeft, new Promise<void>((resolve) => this.#onAnswer.push(resolve)));
    }
    return BUSY;
  }

  #expectAnswer(task: Task): void {
    this.#unanswered.add(task);
    this.#silentSince ??= now();
  }

  #noteAnswer(task: Task, outcome: Outcome | undefined): void {
    this.#unanswered.delete(task);
    const isFromServer =
      outcome?.type === "failed" ? outcome.code !== "unavailable" : outcome?.type !== "cancelled";
    if (isFromServer || this.#backlog.size === 0) {
      this.#silentSince = this.#unanswered.size > 0 ? now() : undefined;
    }
    for (const resolve of this.#onAnswer.splice(0)) resolve();
  }

  /** Warns, once for each grant, if a request waits long for a grant that is older than itself. */
  #suspectSelfWait(terms: Terms): NodeJS.Timeout | undefined {
    if (this.#holders.size === 0) return undefined;
    const grants = this.#grants;
    return setTimeout(() => {
      const [own] =
        this.#holders.entries().find(([, it]) => it > this.#warnedOf && it <= grants) ?? [];
      // A pool whose other permits change hands is only busy.
      if (own === undefined || (this.#grants > grants && !excludes(own, terms))) return;
      this.#warnedOf = grants;
      warn(
        `a request has waited ${SELF_WAIT_MS / 1000} s for "${own.name}", which its client ` +
          "holds. Locks are not reentrant: if the holder awaits this request, it waits for itself.",
      );
    }, SELF_WAIT_MS);
  }
}

function suits(place: Place, heir: Caller): boolean {
  return !place.endsAtLimit && isAlike(heir.terms, place.caller.terms);
}

function excludes(holder: HeldLock, terms: Terms): boolean {
  return holder.mode === "exclusive" || terms.mode === "exclusive";
}

function unavailable(message: string): Failure {
  return { type: "failed", code: "unavailable", message };
}
