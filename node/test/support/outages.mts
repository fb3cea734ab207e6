/** A proxy that stands for servers which are away when a job fires, and again when it ends. */

import { once } from "node:events";
import { type AddressInfo, connect, createServer } from "node:net";
import { pipeline, Transform } from "node:stream";
import type { TestContext } from "node:test";

/** How long an outage lasts from the first request with this text. One exceeds `timeoutMs`. */
const OUTAGES_MS = { "POST /v1/sessions": 11_000, "POST /v1/locks/record": 1000 };

/** Returns the URL of a proxy for `url`, which cuts each connection that is used in an outage. */
export async function withOutages(t: TestContext, url: string): Promise<string> {
  const { hostname, port } = new URL(url);
  const coming = new Map(Object.entries(OUTAGES_MS));
  let endsAt = 0;
  const listener = createServer((client) => {
    const gate = new Transform({
      transform(chunk: Buffer, _, done) {
        for (const [text, time] of coming) {
          if (chunk.includes(text) && coming.delete(text)) endsAt = Date.now() + time;
        }
        done(Date.now() < endsAt ? new Error("an outage") : null, chunk);
      },
    });
    pipeline(client, gate, connect(Number(port), hostname), client, () => undefined);
  });
  await once(listener.listen(0, "127.0.0.1"), "listening");
  t.after(() => listener.close());
  return `http://127.0.0.1:${(listener.address() as AddressInfo).port}`;
}
