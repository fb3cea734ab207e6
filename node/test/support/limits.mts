/** Time limits for the drivers, which also run with the packages of earlier releases. */

import { Client, type LockOptions } from "lockservice";

/** An unknown option is refused before the signal is read, and neither reaches a server. */
async function knowsWaitMs(): Promise<boolean> {
  const signal = AbortSignal.abort();
  await using client = new Client();
  const outcome = await client.acquire("probe", { waitMs: 1, signal }).catch((it: unknown) => it);
  return outcome === signal.reason;
}

const hasWaitMs = await knowsWaitMs();

export function limitOf(
  time: number,
  prefersWaitMs: boolean,
): Pick<LockOptions, "waitMs" | "signal"> {
  return prefersWaitMs && hasWaitMs ? { waitMs: time } : { signal: AbortSignal.timeout(time) };
}
