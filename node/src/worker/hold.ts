/** The life of one request: join the queue, wait, hold, and free the lock whatever happens. */

import { now, setAlarm, within } from "../clock";
import { hasCode, heldTooLong, LockError, messageOf } from "../errors";
import type {
  Command,
  Ending,
  Failure,
  JobTerms,
  Outcome,
  Report,
  RunOutcome,
  Terms,
} from "../messages";
import { AT_MOST_MARGIN_MS, CLEANUP_MS } from "../timing";
import { Aborter } from "./aborter";
import { DONE, join, WITHDRAWN } from "./acquire";
import type { Contender, Contenders } from "./contenders";
import { unavailable } from "./failover";
import type { Grantee } from "./grants";
import type { SessionPool } from "./pool";
import { record } from "./record";
import { LimitError } from "./server";
import type { Entry, Session } from "./session";
import { CONCLUDED, Waiter } from "./waiter";

const SILENT: Failure = { type: "failed", code: "unavailable", message: "no server responded" };
const CANCELLED = new Error("the request was cancelled");

/** It has no token if others hold the lock. */
interface Joined {
  session: Session;
  token: bigint | undefined;
}

export function failure(error: unknown): Failure {
  const code = error instanceof LockError ? error.code : "unavailable";
  const isTransient = hasCode(error, "unavailable");
  return { type: "failed", code, message: messageOf(error), isTransient };
}

export class Hold implements Entry, Contender, Grantee {
  readonly terms: Terms;
  token: bigint | undefined;
  readonly #pool: SessionPool;
  readonly #contenders: Contenders;
  readonly #name: string;
  readonly #report: (report: Report) => void;
  /** Ends the steps before the wait in the queue. */
  readonly #aborter = new Aborter();
  #state: "pending" | "joining" | "waiting" | "holding" | "recording" | "leaving" = "pending";
  #session: Session | undefined;
  #waiter: Waiter | undefined;
  /** Whether a server has told the current session that others hold the lock. */
  #isContended = false;
  #pendingTimer: NodeJS.Timeout | undefined;
  #isCancelled = false;
  #isAbandoned = false;
  /** Whether the wait has reached its limit. */
  #isConcluding = false;
  #isReleasing = false;
  #cancelStepLimit: (() => void) | undefined;
  /** What the holder was last told of a late renewal. */
  #stall: string | undefined;
  #loss: Failure | undefined;
  /** What the release of a job reports, from the call of its callback on. */
  #runOutcome: RunOutcome | undefined;
  /** Ends the state `holding`. */
  #leave: ((command: Ending) => void) | undefined;
  readonly #alarms: (() => void)[] = [];

  constructor(
    pool: SessionPool,
    contenders: Contenders,
    terms: Terms,
    report: (report: Report) => void,
  ) {
    this.#pool = pool;
    this.#contenders = contenders;
    this.terms = terms;
    this.#name = terms.parameters.name;
    this.#report = report;
  }

  get isWaiting(): boolean {
    return this.#state === "waiting";
  }

  get isLeaving(): boolean {
    return this.#state === "leaving";
  }

  get isNext(): boolean {
    return !this.#contenders.grants.has(this) && this.#contenders.isNext(this);
  }

  get holdsExclusively(): boolean {
    return this.token !== undefined && this.terms.mode === "exclusive" && !this.#isReleasing;
  }

  get needsLease(): boolean {
    return this.#loss === undefined;
  }

  get isAbandoned(): boolean {
    return this.#isAbandoned;
  }

  get outlastsStop(): boolean {
    return this.#isAbandoned || this.#state === "recording";
  }

  /** Reports each step, and returns when nothing is left to free. */
  async run(waited: number): Promise<void> {
    try {
      const { session, token } = await this.#acquire(waited);
      if (token === undefined) await this.#endAsBusy();
      else await this.#finish(session, token, await this.#hold(session, token));
    } catch (error) {
      if (error === CANCELLED) {
        await this.#withdraw();
      } else if (error === DONE) {
        this.#pool.servers.acquiredAt = now();
        this.#end({ type: "done" });
      } else {
        this.#end(failure(error));
        await this.#free();
      }
    } finally {
      for (const cancel of this.#alarms) cancel();
      this.#detach();
    }
  }

  command(command: Command): void {
    if (command === "expire") this.#lose("its lease was not renewed in time");
    else if (command === "begin") this.#runOutcome ??= "failed";
    else if (command === "conclude") this.#conclude();
    else if (command === "abandon") this.#isAbandoned = true;
    else if (command === "probe") this.#session?.renewNow();
    else if (this.#leave !== undefined) this.#leave(command);
    else this.#cancel();
  }

  wake(): void {
    this.#waiter?.wake();
  }

  dropPoll(): void {
    this.#waiter?.dropPoll();
  }

  onRenewed(safeUntil: number): void {
    this.#stall = undefined;
    if (this.#state === "waiting") this.#report({ type: "queued" });
    if (this.#state === "holding") this.#report({ type: "renewed", safeUntil });
  }

  onStall(message: string): void {
    if (this.#state !== "holding" || message === this.#stall) return;
    this.#stall = message;
    this.#report({ type: "stalled", message });
  }

  onEnd(error: LockError): void {
    this.#waiter?.abort(error);
    this.#lose(`${error.code === "lost" ? "" : "its lease was not renewed: "}${error.message}`);
  }

  /** Has no token if a try has failed, or a wait has reached its limit. */
  async #acquire(waited: number): Promise<Joined> {
    const { timeout, waiterTimeout } = this.#pool.servers.timing;
    const { grants } = this.#contenders;
    // Behind a waiter, it is one too, and may have waited in the local queue for hours.
    const isWaiter = this.terms.waits && this.#contenders.hasWaiter;
    for (let deadline = now() - waited + (isWaiter ? waiterTimeout : timeout); ;) {
      try {
        const { session, token: immediate } = await this.#join(deadline);
        if (immediate === undefined && !this.terms.waits) return { session, token: undefined };
        const token = immediate ?? (await this.#wait(session));
        if (token === undefined) return { session, token };
        grants.add(this);
        if (immediate === undefined) await this.#awaitPredecessors();
        await this.#confirmIfOld(session, token);
        return { session, token };
      } catch (error) {
        if (this.#isCancelled || !hasCode(error, "lost")) throw error;
        if (this.#isConcluding) throw CANCELLED;
        // The application has not seen this loss, so another session can queue again.
        if (this.#isContended) deadline = now() + waiterTimeout;
        this.#session?.retire();
        this.#detach();
        this.#state = "pending";
        this.#isContended = false;
      }
    }
  }

  async #join(deadline: number): Promise<Joined> {
    const signal = this.#aborter;
    const send = (yieldsToLimit: boolean) =>
      this.#pool.servers.lanes.acquire.run(
        () => this.#send(deadline, yieldsToLimit),
        signal,
        this.#contenders.isFollower(this),
      );
    const retryAtLimit = (error: unknown) => {
      if (!(error instanceof LimitError) || this.#isCancelled || this.#isConcluding) throw error;
      this.#state = "pending";
      this.#report({ type: "limited" });
      this.#pool.servers.lastCauses = `; ${error.message}`;
      this.#limitPending(deadline);
      return this.#contenders.atLimit.run(() => send(false), signal);
    };
    const hasCompany = this.terms.mode !== "exclusive";
    const joined = this.#contenders.inTurn(
      this,
      () => send(hasCompany).catch(retryAtLimit),
      signal,
    );
    this.#limitPending(deadline);
    try {
      return await joined;
    } finally {
      clearTimeout(this.#pendingTimer);
    }
  }

  /** Ends the wait behind other requests at the deadline, as theirs may be much later. */
  #limitPending(deadline: number): void {
    clearTimeout(this.#pendingTimer);
    if (this.#state !== "pending") return;
    const timeLeft = Math.ceil(this.#extend(deadline) - now());
    if (timeLeft <= 0) this.#aborter.abort(unavailable(this.#pool.servers.lastCauses));
    else
      this.#pendingTimer = setTimeout(() => {
        this.#limitPending(deadline);
      }, timeLeft);
  }

  /** The time behind other requests does not count while the servers are answering those. */
  #extend(deadline: number): number {
    const { acquiredAt, timing } = this.#pool.servers;
    return Math.max(deadline, acquiredAt + timing.timeout);
  }

  async #send(deadline: number, yieldsToLimit: boolean): Promise<Joined> {
    const { servers } = this.#pool;
    const limits = { deadline: this.#extend(deadline), signal: this.#aborter };
    this.#state = "joining";
    const session = await this.#pool.assign(this.#name, this, limits, yieldsToLimit);
    this.#session = session;
    // A proxy may repeat the acquire of a job. If that copy comes late and finds the job done, it
    // ends the session's next wait for the lock.
    if (this.terms.job !== undefined) session.taint(this.#name);
    const position = this.#contenders.joins;
    const token = await join(session, this.terms, limits);
    servers.acquiredAt = now();
    this.#isContended = token === undefined;
    this.#contenders.add(this, position);
    return { session, token };
  }

  #wait(session: Session): Promise<bigint | undefined> {
    if (this.#isCancelled) throw CANCELLED;
    session.checkAlive();
    this.#state = "waiting";
    this.#report({ type: "queued" });
    if (this.#isConcluding) return this.#takeOrLeave(session);
    this.#waiter = new Waiter(session, this.terms);
    return this.#waiter
      .run(() => this.isNext)
      .catch((error: unknown) => {
        if (error === WITHDRAWN) return undefined;
        if (error !== CONCLUDED) throw error;
        return this.#takeOrLeave(session);
      });
  }

  /**
   * An acquire whose wait is over returns the session's grant, or else takes it out of the queue. A
   * release could cross the grant on the wire, and under overload nearly every one would.
   */
  async #takeOrLeave(session: Session): Promise<bigint | undefined> {
    const { servers } = session;
    const limits = { deadline: Infinity, signal: this.#aborter };
    const send = () => join(session, { ...this.terms, waits: false }, limits);
    this.#limitStep();
    try {
      const token = await servers.lanes.release.run(send, this.#aborter);
      servers.releasedAt = now();
      return token;
    } catch (error) {
      if (this.#isCancelled) throw CANCELLED;
      if (this.#aborter.aborted && this.#isBehindOthers) return undefined;
      throw error;
    }
  }

  /** Whether a late withdrawal is only behind others, which the servers are confirming. */
  get #isBehindOthers(): boolean {
    return now() - this.#pool.servers.releasedAt < CLEANUP_MS / 2;
  }

  /**
   * Holds a grant back until the application has seen the requests settle that made room for it. A
   * release that gets no response delays the grant by one renewal interval at most.
   */
  async #awaitPredecessors(): Promise<void> {
    if (this.#aborter.aborted) return;
    const { grants } = this.#contenders;
    const settled = new Promise<void>((resolve) => {
      this.#aborter.addEventListener("abort", resolve);
      grants.whenUnblocked(this, resolve);
    });
    await within(this.#pool.servers.timing.renewalInterval, settled);
  }

  /** After a pause or an outage, little may be left of the lease of a grant. */
  async #confirmIfOld(session: Session, token: bigint): Promise<void> {
    const { lanes, timing } = session.servers;
    const signal = this.#aborter;
    if (now() > session.renewedAt + timing.lease / 2) {
      const deadline = now() + timing.waiterTimeout;
      await lanes.check.run(() => session.confirm(token, { deadline, signal }), signal);
    }
    session.checkAlive();
  }

  /** Reports the grant, and returns how to end it. */
  async #hold(session: Session, token: bigint): Promise<Ending> {
    if (this.#isCancelled) return "cancel";
    const { atMostMs } = this.terms;
    const endsAt = now() + atMostMs;
    this.token = token;
    this.#state = "holding";
    this.#report({ type: "held", token, safeUntil: session.safeUntil, endsAt });
    this.#contenders.wakeNext(this);
    if (endsAt < Infinity) {
      const end = () => {
        this.#tell(heldTooLong(atMostMs));
        this.#leave?.("cancel");
      };
      this.#alarms.push(setAlarm(endsAt + AT_MOST_MARGIN_MS, end));
    }
    const command = await new Promise<Ending>((resolve) => (this.#leave = resolve));
    const ending = this.#loss === undefined ? command : "cancel";
    if (ending === "cancel") this.#runOutcome &&= this.#whyCutShort(endsAt);
    return ending;
  }

  #whyCutShort(endsAt: number): RunOutcome {
    if (now() >= endsAt) return "at_most";
    return this.#loss === undefined ? "stopped" : "lost";
  }

  /** The session may be alive. Freeing the lock now would let in a rival while the work stops. */
  #lose(message: string): void {
    if (!this.#tell(message)) return;
    this.#session?.retire();
    this.#contenders.remove(this);
    const freeAt = now() + this.#pool.servers.timing.lease;
    const giveUp = () => {
      if (this.#state === "holding" && this.#session) this.#session.mayHaveWork = true;
      this.#leave?.("cancel");
    };
    this.#alarms.push(setAlarm(freeAt, giveUp));
  }

  /** Tells a holder of its loss, and returns whether that is news. */
  #tell(message: string): boolean {
    if (this.#state !== "holding" || this.#loss !== undefined) return false;
    this.#loss = { type: "failed", code: "lost", message };
    this.#report({ type: "lost", message });
    return true;
  }

  #conclude(): void {
    if (this.#state === "pending") this.#cancel();
    this.#isConcluding = true;
    this.#limitStep();
    this.#waiter?.conclude();
  }

  /** Past the limit, joining the queue and leaving it each get as long as after a cancellation. */
  #limitStep(): void {
    this.#cancelStepLimit?.();
    this.#cancelStepLimit = setAlarm(now() + CLEANUP_MS, () => {
      if (this.token === undefined) this.#aborter.abort(CANCELLED);
    });
    this.#alarms.push(this.#cancelStepLimit);
  }

  async #endAsBusy(): Promise<void> {
    this.#end({ type: "busy" });
    this.#contenders.remove(this);
    // A poll that was dropped may have queued the session again.
    if (this.terms.waits && this.#session?.isTainted(this.#name)) await this.#free();
  }

  #cancel(): void {
    const abort = () => {
      this.#aborter.abort(CANCELLED);
      this.#waiter?.abort(CANCELLED);
    };
    this.#isCancelled = true;
    // Even a short time limit should learn whether the lock is held.
    if (this.#state === "joining") this.#alarms.push(setAlarm(now() + CLEANUP_MS, abort));
    else abort();
  }

  async #finish(session: Session, token: bigint, ending: Ending): Promise<void> {
    const { job } = this.terms;
    if (ending === "cancel") return this.#withdraw();
    if (ending === "succeed" && job !== undefined) return this.#succeed(session, token, job);
    return this.#release(session, token);
  }

  async #succeed(session: Session, token: bigint, job: JobTerms): Promise<void> {
    this.#state = "recording";
    // From here on, a cancellation ends the recording.
    this.#leave = undefined;
    const grant = { name: this.#name, token: String(token) };
    await record(session, grant, job, this.#aborter).catch((error: unknown) => {
      throw this.#aborter.aborted ? new LockError("unavailable", "the client is closed") : error;
    });
    this.#runOutcome = "succeeded";
    // The success stands, whatever becomes of the lock.
    const freed = this.#free();
    await within(CLEANUP_MS, freed);
    this.#end({ type: "released" });
    await freed;
  }

  async #release(session: Session, token: bigint): Promise<void> {
    this.#state = "leaving";
    const isFollower = this.#contenders.releases++ > 0;
    let isHedged = false as boolean;
    const released = session
      .release(this.#name, token, this.#runOutcome, isFollower, () => (isHedged = true))
      .finally(() => this.#contenders.releases--)
      .then((): Outcome => ({ type: "released" }), failure);
    const { servers } = session;
    // The next waiter's poll travels with the release, which saves a round trip.
    const wakesNext = this.holdsExclusively;
    this.#isReleasing = true;
    if (wakesNext) this.#contenders.wakeNext();
    let outcome: Outcome | undefined;
    for (let timeLeft = servers.timing.timeout; outcome === undefined && timeLeft > 0;) {
      outcome = await within(timeLeft, released);
      // The time behind other releases does not count while the servers are confirming those.
      timeLeft = servers.releasedAt + servers.timing.timeout - now();
    }
    if (outcome?.type === "released") servers.releasedAt = now();
    // The release has stalled, so the next waiter's poll may be at a server that hangs. A poll is
    // hedged only after its wait, which would delay that waiter.
    if (wakesNext && isHedged) this.#contenders.dropPolls();
    this.#end(outcome ?? SILENT);
    if ((await released).type === "failed") await this.#free();
  }

  /** Ends a request that was cancelled, or whose lock was lost. */
  async #withdraw(): Promise<void> {
    const outcome = this.#explainCancel();
    const freed = this.#free();
    // If a wait cannot be withdrawn, its servers have failed since they said that the lock is held.
    const isAnswered = (await within(CLEANUP_MS, freed)) ?? this.#isBehindOthers;
    this.#end(this.#loss ?? (isAnswered ? outcome : SILENT));
    await freed;
  }

  #explainCancel(): Outcome {
    if (this.#isContended) return { type: "busy" };
    if (this.#state !== "pending") return { type: "cancelled" };
    const { acquiredAt, timing } = this.#pool.servers;
    const isAnswering = now() - acquiredAt < timing.hedgeDelay;
    const others = isAnswering ? "the servers are answering" : "no server has taken";
    return {
      type: "cancelled",
      cause: `it waited behind other requests of this process, which ${others}`,
    };
  }

  /** Returns whether the servers have confirmed it. */
  async #free(): Promise<boolean> {
    this.#state = "leaving";
    try {
      await this.#session?.withdraw(this.#name, this.#runOutcome);
      if (this.#session) this.#pool.servers.releasedAt = now();
      return true;
    } catch {
      return false;
    }
  }

  #detach(): void {
    this.#session?.remove(this.#name);
    this.#session = undefined;
    this.#contenders.grants.remove(this);
    this.#contenders.remove(this);
  }

  #end(outcome: Outcome): void {
    this.#report({ type: "ended", outcome });
    this.#contenders.grants.remove(this);
  }
}
