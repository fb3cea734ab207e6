/**
 * - `lost`: the lock ended before its release, so others may have held it during the work.
 * - `unavailable`: no server responded in time, or the servers are at a limit or a quota.
 * - `denied`: the access policy denies the request.
 * - `invalid`: an argument or a variable must be corrected.
 */
export type LockErrorCode = "lost" | "unavailable" | "denied" | "invalid";

/** Why an operation failed. */
export class LockError extends Error {
  override readonly name = "LockError";
  readonly code: LockErrorCode;
  /**
   * Whether the operation may have taken effect: the work under a lost lock, or a release that no
   * server confirmed. After a failed acquisition it is false, as the client withdraws the request.
   */
  readonly mayHaveHappened: boolean;

  constructor(
    code: LockErrorCode,
    message: string,
    options: { mayHaveHappened?: boolean; cause?: unknown } = {},
  ) {
    super(message, options);
    this.code = code;
    this.mayHaveHappened = options.mayHaveHappened ?? false;
  }
}

export function messageOf(error: unknown): string {
  // A connection to a name with several addresses fails with all their errors, and no message.
  if (error instanceof AggregateError) return error.errors.map(messageOf).join(", ");
  return error instanceof Error ? error.message.trim() : String(error);
}

/** Reports what has no caller to reject. */
export function warn(message: string): void {
  process.emitWarning(message, "LockWarning");
}
