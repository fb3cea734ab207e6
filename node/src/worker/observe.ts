import { now } from "../clock";
import type { Outcome } from "../messages";
import type { Servers } from "./failover";

/** Repeats a blocking read until the holders differ from the version that the observer knows. */
export async function observe(
  servers: Servers,
  name: string,
  version: string,
  signal: AbortSignal,
): Promise<Outcome> {
  const wait = version === "" ? 0 : servers.timing.observeWait;
  const request = { method: "GET", path: "/v1/locks/observe", expects: ["version"], wait } as const;
  for (;;) {
    // The deadline allows for a full wait at a server that hangs, and another at the next server.
    const deadline = now() + 2 * wait + servers.timing.timeout;
    const parameters = { name, version };
    const { body } = await servers.call({ ...request, parameters, deadline, signal });
    if (body.version === version) continue;
    const holders = (body.holders ?? []).map((holder) => ({
      token: BigInt(holder.token),
      value: holder.value,
      sessionName: holder.session_name,
    }));
    return { type: "observed", version: String(body.version), holders };
  }
}
