/** The life of one lock: open a session, acquire, renew, and close the session whatever happens. */

import { setTimeout as sleep } from "node:timers/promises";

import { LockError, messageOf } from "../errors";
import type { AcquireOrder, Command, Failure, Report } from "../messages";
import { CLEANUP_MS, now } from "../timing";
import type { Servers } from "./failover";
import { waitInQueue } from "./queue";
import { isLoss, Session } from "./session";

const SILENT: Failure = { type: "failed", code: "unavailable", message: "no server responded" };
const TOO_LATE: Failure = { ...SILENT, message: "it was free, but the time limit ended first" };

export function failure(error: unknown): Failure {
  const code = error instanceof LockError ? error.code : "unavailable";
  return { type: "failed", code, message: messageOf(error) };
}

export class Hold {
  readonly #servers: Servers;
  readonly #order: AcquireOrder;
  /** Aborts with a `Command`. */
  readonly #end: AbortSignal;
  /** Aborts a little later, so that even a short time limit learns whether the lock is held. */
  readonly #grace = new AbortController();
  readonly #report: (report: Report) => void;
  /** Whether a server has told the current session that others hold the lock. */
  #isContended = false;

  constructor(
    servers: Servers,
    order: AcquireOrder,
    end: AbortSignal,
    report: (it: Report) => void,
  ) {
    this.#servers = servers;
    this.#order = order;
    this.#end = end;
    this.#report = report;
    end.addEventListener("abort", () => {
      if (end.reason === "cancel")
        setTimeout(() => {
          this.#grace.abort();
        }, CLEANUP_MS);
    });
  }

  /** Reports each step, and returns once the session is closed. */
  async run(): Promise<void> {
    const { timeout, waiterTimeout } = this.#servers.timing;
    for (let deadline = now() + timeout; ;) {
      const limits = { deadline, signal: this.#grace.signal };
      const session = await Session.open(this.#servers, this.#order.settings.name, limits);
      let token;
      try {
        token = await this.#acquire(session, deadline);
      } catch (error) {
        if (this.#end.aborted && this.#isContended) return this.#withdraw(session);
        if (this.#end.aborted || !isLoss(error)) {
          this.#report(failure(error));
          return session.abandon();
        }
        // The application has not seen this loss, so another session can queue again.
        void session.abandon();
        if (this.#isContended) deadline = now() + waiterTimeout;
        continue;
      }
      return token === undefined ? this.#withdraw(session) : this.#keep(session, token);
    }
  }

  /** Tries before it waits, since only a try can tell a held lock from a silent server. */
  async #acquire(session: Session, deadline: number): Promise<bigint | undefined> {
    const [signal, { lease, waiterTimeout }] = [this.#end, this.#servers.timing];
    const request = session.acquireRequest(this.#order.parameters);
    this.#isContended = false;
    const { body, server } = await session.call(request, { deadline, signal: this.#grace.signal });
    this.#isContended = body.token === undefined;
    if (body.token === undefined && !this.#order.waits) return undefined;
    const token = BigInt(body.token ?? (await waitInQueue(session, request, server, signal)));
    // After a pause or an outage, the grant may be old.
    if (now() > session.renewedAt + lease / 2) {
      await session.confirm(token, { deadline: now() + waiterTimeout, signal });
    }
    return token;
  }

  async #keep(session: Session, token: bigint): Promise<void> {
    const [signal, { renewalInterval, lease }] = [this.#end, this.#servers.timing];
    try {
      for (;;) {
        this.#report({ type: "held", token, safeUntil: session.safeUntil });
        const pause = Math.max(session.renewedAt + renewalInterval - now(), 0);
        await sleep(pause, undefined, { signal });
        await session.confirm(token, { deadline: session.safeUntil, signal });
      }
    } catch (error) {
      const command = signal.reason as Command | undefined;
      if (command === "cancel") return this.#withdraw(session);
      if (command === "release") {
        return this.#reportWithin(
          this.#servers.timing.timeout,
          SILENT,
          this.#release(session, token),
        );
      }
      const why = isLoss(error) ? "" : "its lease was not renewed: ";
      this.#report({ type: "failed", code: "lost", message: why + messageOf(error) });
    }
    // The session may be alive. Closing it now would let in the next holder while the work stops.
    await sleep(lease, undefined, { signal }).catch(() => undefined);
    await session.abandon();
  }

  /**
   * Closing succeeds also after an expiry or a break, so a renewal checks for those first. Unlike a
   * release by token, it has the same result if it is repeated.
   */
  async #release(session: Session, token: bigint): Promise<Report> {
    const confirmed = session.confirm(token, { deadline: session.safeUntil });
    const outcome = await confirmed.then((): Report => ({ type: "released" }), failure);
    if (outcome.type === "failed" && outcome.code === "lost") this.#report(outcome);
    return session.close().then(() => outcome, failure);
  }

  /** Closes the session of a request that ends without its lock. */
  async #withdraw(session: Session): Promise<void> {
    const outcome: Report = this.#isContended ? { type: "busy" } : TOO_LATE;
    // If a wait cannot be withdrawn, its servers have failed since they said that the lock is held.
    const late = this.#order.waits ? SILENT : outcome;
    const closed = session.close().then(
      () => outcome,
      () => late,
    );
    await this.#reportWithin(CLEANUP_MS, late, closed);
  }

  /** Reports `outcome`, or `late` if that takes longer than `limit`. */
  async #reportWithin(limit: number, late: Report, outcome: Promise<Report>): Promise<void> {
    const timer = setTimeout(this.#report, limit, late);
    this.#report(await outcome);
    clearTimeout(timer);
  }
}
