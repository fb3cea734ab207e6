/** What the application's thread and the worker tell each other. Each task has its own port. */

import type { LockErrorCode } from "./errors";
import type { Settings } from "./settings";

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

export interface AcquireOrder {
  type: "acquire";
  settings: Settings;
  parameters: Parameters;
  waits: boolean;
}

export interface ObserveOrder {
  type: "observe";
  settings: Settings;
  name: string;
  /** The version that the observer knows. Empty at first. */
  version: string;
}

/** Starts a task. */
export type Order = AcquireOrder | ObserveOrder;

/** Ends a task. Both free its lock, but `release` first checks that it is still held. */
export type Command = "release" | "cancel";

export type Report =
  /** The lock was granted or renewed. `safeUntil` is a time of `now()`. */
  | { type: "held"; token: bigint; safeUntil: number }
  /** Others held the lock: at a try, or when the wait was cancelled. */
  | { type: "busy" }
  | { type: "released" }
  | { type: "observed"; version: string; holders: Holder[] }
  | Failure;

export interface Failure {
  type: "failed";
  code: LockErrorCode;
  message: string;
}
