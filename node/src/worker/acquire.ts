/**
 * The requests that acquire a lock. Each returns the token, or `undefined` if others hold it.
 * Each throws `DONE` for a job that has succeeded.
 */

import { now, within } from "../clock";
import { hasCode } from "../errors";
import type { Terms } from "../messages";
import { CLEANUP_MS } from "../timing";
import type { Call } from "./failover";
import type { Session } from "./session";

type Limits = Pick<Call, "deadline" | "signal" | "wait">;
type Parameters = Terms["parameters"];

/** The servers have then taken the request out of the queue. */
export const DONE = new Error("the job has succeeded already");

export const WITHDRAWN = new Error("the wait has ended without a grant");

/** Tries the lock. A request that waits is in the queue when this returns without a token. */
export async function join(session: Session, { parameters, waits }: Terms, limits: Limits) {
  return send(session, waits ? { poll: "true", ...parameters } : parameters, limits);
}

/** Asks whether a waiter has its lock, and queues it again if its place is gone. */
export async function poll(session: Session, { parameters }: Terms, limits: Limits) {
  return send(session, { poll: "true", ...parameters }, limits).catch(ignoreSilence);
}

/** Like `poll`, but after `wait` the server withdraws the request, and this throws `WITHDRAWN`. */
export async function waitOut(session: Session, { parameters }: Terms, limits: Limits) {
  const endsAt = now() + (limits.wait ?? 0);
  const check = (token: bigint | undefined) => {
    // After an earlier refusal, the waiter queues again.
    if (token === undefined && now() >= endsAt) throw WITHDRAWN;
    return token;
  };
  return send(session, parameters, limits).then(check, ignoreSilence);
}

/** The renewals of a waiter's session decide when the servers have been silent for too long. */
function ignoreSilence(error: unknown): undefined {
  if (!hasCode(error, "unavailable")) throw error;
}

async function send(session: Session, parameters: Parameters, limits: Limits) {
  const request: Call = {
    method: "POST",
    path: "/v1/locks/acquire",
    parameters,
    expects: ["token", "queued", "done"],
    ...limits,
  };
  try {
    const reply = await session.call(request);
    if (reply.isRepeated) session.taint(parameters.name);
    if (reply.body.held_token !== undefined) {
      // The job is done, but a new leader keeps its grant. Later renewals make up for a failure.
      await within(CLEANUP_MS, session.withdraw(parameters.name)).catch(() => undefined);
    }
    if (reply.body.done) throw DONE;
    return reply.body.token === undefined ? undefined : BigInt(reply.body.token);
  } catch (error) {
    session.taint(parameters.name);
    throw error;
  }
}
