/**
 * Distributed locks with leases, fair queues and fencing tokens, over the HTTP API of lockservice.
 *
 * The application's thread queues the callers of each lock, and tells holders of a loss. A worker
 * thread, in `worker/`, sends all requests, so a blocked event loop delays no renewal or release.
 */

export { Client } from "./client";
export type { LockOptions, ObserveOptions, WaitingLockOptions } from "./client";
export { LockError } from "./errors";
export type { LockErrorCode } from "./errors";
export type { Job, JobOutcome, OnceOptions, OncePerOptions, PeriodicJob } from "./job";
export type { Lock } from "./lock";
export type { Holder } from "./messages";
export type { ClientOptions, TlsOptions } from "./settings";
