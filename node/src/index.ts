/**
 * Distributed locks with leases, fair queues and fencing tokens, over the HTTP API of lockservice.
 *
 * The application's thread only starts tasks and receives their reports. A worker thread, in
 * `worker/`, sends all requests, so a blocked event loop delays no renewal and no release.
 */

export { Client } from "./client";
export type { LockOptions, ObserveOptions, WaitingLockOptions } from "./client";
export { LockError } from "./errors";
export type { LockErrorCode } from "./errors";
export type { Lock } from "./lock";
export type { Holder } from "./messages";
export type { ClientOptions, TlsOptions } from "./settings";
