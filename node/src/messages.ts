/** What the application's thread and the worker tell each other. */

import type { LockErrorCode } from "./errors";

/** A holder of a lock, as an observer sees it. */
export interface Holder {
  readonly token: bigint;
  /** The `value` that it has published. */
  readonly value: string | undefined;
  /** The `name` of its client. */
  readonly sessionName: string | undefined;
}

/** The parameters of an HTTP request. */
export type Parameters = Record<string, string>;

/** What a request asks for. */
export interface Terms {
  parameters: Parameters & { name: string };
  mode: "exclusive" | "shared" | "permits";
  waits: boolean;
  atMostMs: number;
  /** When `waitMs` ends. */
  limitAt?: number;
  /** Whether no other caller inherits the place, so that a server may end it at `limitAt`. */
  endsAtLimit?: boolean;
  /** Only for a job that succeeds once. */
  job?: JobTerms;
}

export interface JobTerms {
  /** Those of `Terms.parameters` that name the record of a success. */
  parameters: Parameters;
  /** How long the servers keep that record. */
  lifetimeMs: number;
  /** The same, but no more than a day. */
  keptMs: number;
}

/** Starts a task. `settings` are the client's `Settings` as JSON, which is cheap to send. */
export type Order =
  /** `waited` is how long the caller has already waited for a response, behind other requests. */
  | { type: "acquire"; settings: string; terms: Terms; waited: number }
  /** `version` is the one that the observer knows, and is empty at first. */
  | { type: "observe"; settings: string; name: string; version: string };

/**
 * - `release`: frees the lock, and reports whether it was held to the end.
 * - `succeed`: records the success of a job, and then frees its lock.
 * - `cancel`: ends the task, and frees whatever it has.
 * - `begin`: the callback of a job is called, so its end has an outcome.
 * - `conclude`: ends a wait at its limit. The request takes its grant if it has one by then.
 * - `expire`: the holder was told that its lease has ended, and may still be stopping its work.
 * - `abandon`: the process exits while work may be under way, so only its lease may end the lock.
 * - `probe`: makes a waiter report `queued` again, as soon as a server responds.
 */
export type Command = Ending | "begin" | "conclude" | "expire" | "abandon" | "probe";

export type Ending = "release" | "succeed" | "cancel";

/** How the run of a job has ended, for the servers' history. */
export type RunOutcome = "succeeded" | "failed" | "at_most" | "stopped" | "lost";

/** A client is being closed, so the sessions that an outage has left open get one more attempt. */
export interface Cleanup {
  settings: string;
  /** Whether work may still run under a lost lock of a client with these settings. */
  mayHaveWork: boolean;
}

/**
 * - `closed`: the last client with these settings is closed or garbage.
 * - `stop`: frees all locks that are not abandoned, and ends the worker.
 */
export type ToWorker =
  [task: number, message: Order | Command] | { cleanup: Cleanup } | { closed: string } | "stop";

export type FromWorker = [task: number, report: Report][];

/** The times are those of `now()`. */
export interface Grant {
  type: "held";
  token: bigint;
  safeUntil: number;
  /** The end of `atMostMs`. */
  endsAt: number;
}

export type Progress =
  /** The request is in the servers' queue. Each renewal repeats this. */
  | { type: "queued" }
  /** A limit of the servers has refused the request a session. It keeps asking. */
  | { type: "limited" }
  | Grant
  | { type: "renewed"; safeUntil: number }
  /** A renewal is late, and the message says what each server did. */
  | { type: "stalled"; message: string }
  | { type: "lost"; message: string };

/** The last report of a task. */
export type Outcome =
  /** Others held the lock: at a try, or when the wait was cancelled. */
  | { type: "busy" }
  /** The request was cancelled, and no server had said that others hold the lock. */
  | { type: "cancelled"; cause?: string }
  | { type: "released" }
  /** The job has succeeded before. */
  | { type: "done" }
  | { type: "observed"; version: string; holders: Holder[] }
  | Failure;

export type Report = Progress | { type: "ended"; outcome: Outcome };

export interface Failure {
  type: "failed";
  code: LockErrorCode;
  message: string;
  /** Whether no server has taken the request in time, so that a later one may succeed. */
  isTransient?: boolean;
  /** When a server last said that a request of this client awaits or has got the lock. */
  contactAt?: number;
}
