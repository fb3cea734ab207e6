/**
 * Records the success of a job.
 *
 * Without a record the job runs again, so the recording outlasts the lease. The lease matters only
 * until the job has ended. After that, the servers alone know whether the job still has its lock.
 */

import { now } from "../clock";
import { LockError } from "../errors";
import type { JobTerms } from "../messages";
import type { Signal } from "./aborter";
import type { Call, Reply } from "./failover";
import type { Session } from "./session";

/** Throws `lost` if the servers say that the job no longer holds its lock. */
export async function record(
  session: Session,
  grant: { name: string; token: string },
  job: JobTerms,
  signal: Signal,
): Promise<void> {
  const { lanes, timing } = session.servers;
  const start = now();
  const call: Call = {
    method: "POST",
    path: "/v1/locks/record",
    parameters: { ...grant, ...job.parameters },
    // A record is of no use once it would have ended.
    deadline: start + Math.min(timing.recordTimeout, Math.max(job.keptMs, timing.waiterTimeout)),
    yieldsToLimit: () => now() > start + timing.waiterTimeout,
    signal,
  };
  let reply: Reply | undefined;
  try {
    reply = await lanes.release.run(() => session.call(call), signal);
  } finally {
    // An attempt that is cut short may leave the session holding the record.
    if (reply === undefined || reply.isRepeated || reply.body.error !== undefined) session.retire();
  }
  const { body } = reply;
  if (body.error === "not_held") throw new LockError("lost", "it was broken");
  if (body.error !== undefined) throw new LockError("invalid", String(body.message));
}
