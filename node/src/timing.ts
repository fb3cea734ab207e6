/** The client's timers, in milliseconds. */

/** How long a cancelled request, or a process that exits, waits for the servers to free locks. */
export const CLEANUP_MS = 1000;

/** How long after `atMostMs` a lock is freed. The work has this time to stop. */
export const AT_MOST_MARGIN_MS = 1000;

/** The longest time between renewals, whatever the lease, since they tell a holder of a break. */
const MAX_RENEWAL_INTERVAL_MS = 2500;

export const DAY_MS = 86_400_000;

export interface Timing {
  lease: number;
  /** How long a call waits for the servers. */
  timeout: number;
  /** How long a waiter waits for the servers: a failover must not end a wait of hours. */
  waiterTimeout: number;
  /** How long a job that has succeeded waits for the servers to record that. */
  recordTimeout: number;
  /** A holder's share of the lease. The rest is for clock drift and late timers. */
  safeFor: number;
  renewalInterval: number;
  /** How long a server may be silent before the next one is asked too. */
  hedgeDelay: number;
  /**
   * How long a dial waits for one of several addresses of a name. With Node's default of 500 ms, a
   * silent first address costs a short lease its lock. Other leases keep that default, because a
   * dial gives up an address whose round trip is longer than this.
   */
  addressWait: number | undefined;
  /** The `wait` of a blocking read. A hung server is noticed only after it. */
  observeWait: number;
}

export function timing(lease: number, timeout: number, isTimeoutSet = false): Timing {
  return {
    lease,
    timeout,
    waiterTimeout: Math.max(lease, timeout),
    recordTimeout: isTimeoutSet ? Math.max(lease, timeout) : DAY_MS,
    safeFor: (lease * 15) / 16,
    renewalInterval: Math.min(lease / 4, MAX_RENEWAL_INTERVAL_MS),
    hedgeDelay: Math.min(lease / 10, timeout / 4, 1000),
    addressWait: lease < 8000 ? 250 : undefined,
    observeWait: 5000,
  };
}
