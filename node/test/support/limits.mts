/** The two ways in which the drivers limit a wait. */

import type { LockOptions } from "lockservice";

export function limitOf(time: number, usesWaitMs: boolean): Pick<LockOptions, "waitMs" | "signal"> {
  return usesWaitMs ? { waitMs: time } : { signal: AbortSignal.timeout(time) };
}
