/**
 * Waits in the queue of a lock.
 *
 * A request whose `wait` ends gives up its place, but one that the client drops does not. So the
 * request is dropped and repeated long before that. A hung server looks like a long wait, so
 * renewals run beside the request, and it moves to whichever server answers them.
 */

import { setTimeout as sleep } from "node:timers/promises";

import { LockError, messageOf } from "../errors";
import { MAX_RENEWAL_INTERVAL_MS, now } from "../timing";
import type { Request, Server } from "./server";
import { checkAlive, type Session } from "./session";

/** The servers take a waiter out of the queue after 10 s of silence. This has a margin. */
const LONGEST_SILENCE_MS = 8000;

/** Returns the token. Throws `lost` if the session has ended. */
export async function waitInQueue(
  session: Session,
  request: Request,
  server: Server,
  signal: AbortSignal,
): Promise<bigint> {
  const { servers } = session;
  let refusals = { count: 0, since: now() };
  for (;;) {
    const start = now();
    try {
      const outcome = await waitAt(session, request, server, signal);
      if (typeof outcome === "bigint") return outcome;
      server = outcome;
    } catch (error) {
      if (error instanceof LockError || signal.aborted) throw error;
      const cause = `${server.url}: ${messageOf(error)}`;
      await sleep(servers.backoff(++refusals.count), undefined, { signal });
      ({ server } = await renew(session, servers.from(server)[1] ?? server, signal));
      // A long wait or an outage is no refusal. What is left is a limit or a quota.
      if (now() - start > MAX_RENEWAL_INTERVAL_MS) refusals = { count: 0, since: now() };
      if (now() - refusals.since > servers.timing.timeout && refusals.count > 1) {
        throw new LockError("unavailable", `no server lets the request wait; ${cause}`);
      }
    }
  }
}

/** Returns the token, or the server at which to repeat the request. */
async function waitAt(session: Session, request: Request, server: Server, signal: AbortSignal) {
  signal.throwIfAborted();
  const round = new AbortController();
  const endRound = () => {
    round.abort();
  };
  const send = async () => {
    const wait = session.servers.timing.queueWait;
    const body = await server.send({ ...request, wait }, round.signal);
    checkAlive(body);
    if (body.token === undefined) throw new Error(body.message);
    return BigInt(body.token);
  };
  signal.addEventListener("abort", endRound);
  try {
    return await Promise.race([send(), watch(session, server, round.signal)]);
  } finally {
    signal.removeEventListener("abort", endRound);
    endRound();
  }
}

/** Renews the session until the request at `server` must be repeated, and returns where. */
async function watch(session: Session, server: Server, signal: AbortSignal): Promise<Server> {
  const { renewalInterval, queueWait } = session.servers.timing;
  const repeatAt = now() + queueWait / 2;
  for (;;) {
    const heardAt = session.renewedAt;
    await sleep(renewalInterval, undefined, { signal });
    const reply = await renew(session, server, signal);
    // A token here means that the response with the grant may have been lost.
    const isGranted = Boolean(reply.body.tokens?.length);
    const wasCutOff = now() - heardAt > LONGEST_SILENCE_MS;
    if (reply.server !== server || isGranted || wasCutOff || now() >= repeatAt) return reply.server;
  }
}

function renew(session: Session, first: Server, signal: AbortSignal) {
  return session.renew({ deadline: now() + session.servers.timing.waiterTimeout, first, signal });
}
