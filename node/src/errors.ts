/**
 * - `lost`: the lock ended before its release, so others may have held it during the work.
 * - `unavailable`: no server responded in time, or the servers are at a limit or a quota.
 * - `denied`: the access policy denies the request.
 * - `invalid`: an argument or a variable must be corrected.
 */
export type LockErrorCode = "lost" | "unavailable" | "denied" | "invalid";

/** Marks the errors of every copy of the package: `import` and `require` each load their own. */
const BRAND = Symbol.for("lockservice.LockError");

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

Object.defineProperty(LockError.prototype, BRAND, { value: true });
Object.defineProperty(LockError, Symbol.hasInstance, {
  value(this: unknown, value: unknown): boolean {
    // A subclass inherits this method, and must not claim all errors.
    if (this !== LockError) return Function.prototype[Symbol.hasInstance].call(this, value);
    return typeof value === "object" && value !== null && BRAND in value;
  },
});

export function hasCode(error: unknown, code: LockErrorCode): error is LockError {
  return error instanceof LockError && error.code === code;
}

export function hasTimedOut(signal: AbortSignal | undefined): boolean {
  return signal?.reason instanceof DOMException && signal.reason.name === "TimeoutError";
}

/** The reason of a loss by `atMostMs`. */
export function heldTooLong(atMostMs: number): string {
  return `it was held for longer than its \`atMostMs\` of ${atMostMs}`;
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
