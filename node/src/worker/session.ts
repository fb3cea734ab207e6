/**
 * The session of one lock. Sharing a session would let two tasks hold one grant. Closing it frees
 * exactly this lock, and voids every request of it that a slow server may still execute.
 */

import { LockError } from "../errors";
import type { Parameters } from "../messages";
import { now } from "../timing";
import type { Call, Reply, Servers } from "./failover";
import type { Body, Request } from "./server";

type Limits = Pick<Call, "deadline" | "signal" | "first" | "retriesDenied">;

export class Session {
  readonly servers: Servers;
  readonly #secret: string;
  /** When the last answered request was sent. The servers count the lease from a later time. */
  renewedAt: number;

  private constructor(servers: Servers, { body, sentAt }: Reply) {
    this.servers = servers;
    this.#secret = String(body.session);
    this.renewedAt = sentAt;
  }

  static async open(servers: Servers, name: string, limits: Limits): Promise<Session> {
    const parameters = { lease: `${servers.timing.lease}ms`, name };
    const request = { method: "POST", path: "/v1/sessions", expects: "session" } as const;
    // An unused session would count against the limits for its whole lease.
    const onLate = (reply: Reply) => void new Session(servers, reply).abandon();
    return new Session(servers, await servers.call({ ...request, ...limits, parameters, onLate }));
  }

  /** Until when no other session can get this one's lock, unless it is broken. */
  get safeUntil(): number {
    return this.renewedAt + this.servers.timing.safeFor;
  }

  acquireRequest(parameters: Parameters): Request {
    const path = "/v1/locks/acquire";
    return { method: "POST", path, session: this.#secret, parameters, expects: "token" };
  }

  /** Sends a request that renews the lease. Throws `lost` if the session has ended. */
  async call(request: Request, limits: Limits): Promise<Reply> {
    const reply = await this.servers.call({ ...request, ...limits });
    checkAlive(reply.body);
    this.renewedAt = Math.max(this.renewedAt, reply.sentAt);
    return reply;
  }

  renew(limits: Limits): Promise<Reply> {
    const path = "/v1/sessions/renew";
    return this.call({ method: "POST", path, session: this.#secret, expects: "tokens" }, limits);
  }

  /** Renews the lease. Throws `lost` unless the session still holds `token`. */
  async confirm(token: bigint, limits: Limits): Promise<void> {
    const { body } = await this.renew({ ...limits, retriesDenied: true });
    if (!body.tokens?.includes(String(token))) throw new LockError("lost", "it was broken");
  }

  /** Tries for a lease, after which the session has ended anyway. */
  async close(): Promise<void> {
    const deadline = now() + this.servers.timing.lease;
    const request = { method: "DELETE", path: "/v1/sessions", session: this.#secret } as const;
    await this.servers.call({ ...request, deadline, retriesDenied: true });
  }

  /** Closes the session when nobody asks whether that has worked. */
  async abandon(): Promise<void> {
    await this.close().catch(() => undefined);
  }
}

export function checkAlive(body: Body): void {
  if (body.error === "session_ended") throw new LockError("lost", "its session has ended");
}

export function isLoss(error: unknown): boolean {
  return error instanceof LockError && error.code === "lost";
}
