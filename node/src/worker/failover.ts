/**
 * Sends a request until a server responds. The API lets every request be repeated at any server,
 * so a slow server is not given up: the next one is asked too, and the first response counts.
 */

import { loadTls, loadToken, reloading } from "../credentials";
import { LockError, messageOf } from "../errors";
import type { Settings } from "../settings";
import { now, type Timing } from "../timing";
import { type Body, type Request, Server } from "./server";

export interface Call extends Request {
  /** When to give up, as a time of `now()`. */
  deadline: number;
  /** Gives up earlier. */
  signal?: AbortSignal | undefined;
  /** The server to ask first. Default: the last one that responded. */
  first?: Server | undefined;
  /** Asks on after a denial, as one server may not have reloaded its access policy yet. */
  retriesDenied?: boolean;
  /** Gets the replies that come after the call has ended. Without it, attempts are dropped. */
  onLate?: (reply: Reply) => void;
}

export interface Reply {
  body: Body;
  server: Server;
  /** When the attempt was sent that got this reply. */
  sentAt: number;
}

/** The pause after all servers have failed once. It doubles, up to the hedge delay. */
const FIRST_BACKOFF_MS = 25;

export class Servers {
  readonly timing: Timing;
  readonly #all: Server[];
  #last: Server | undefined;

  constructor({ urls, files, timing }: Settings) {
    const credentials = {
      tls: reloading(() => loadTls(files)),
      token: reloading(() => loadToken(files)),
    };
    this.timing = timing;
    this.#all = urls.map((url) => new Server(url, credentials, timing));
  }

  after(server: Server): Server {
    return this.#all[this.#all.indexOf(server) + 1] ?? this.#all[0] ?? server;
  }

  /** The pause after `failures` failed attempts, with jitter. None until all servers had one. */
  backoff(failures: number): number {
    const rounds = Math.floor(failures / this.#all.length);
    const longest = Math.min(FIRST_BACKOFF_MS * 2 ** (rounds - 1), this.timing.hedgeDelay);
    return rounds === 0 ? 0 : longest * (0.5 + Math.random() / 2);
  }

  /** Rejects with a `LockError`. That is `unavailable` at the deadline, or if the signal aborts. */
  call(call: Call): Promise<Reply> {
    const open = new Map<Server, AbortController>();
    const causes = new Map<Server, string>();
    let last = call.first ?? this.#last;
    let failures = 0;
    let isOver = false;
    let timer: NodeJS.Timeout | undefined;

    return new Promise((resolve, reject) => {
      const finish = (outcome: Reply | LockError) => {
        isOver = true;
        clearTimeout(timer);
        clearTimeout(deadline);
        call.signal?.removeEventListener("abort", giveUp);
        if (!call.onLate) for (const attempt of open.values()) attempt.abort();
        if (outcome instanceof LockError) reject(outcome);
        else resolve(outcome);
      };
      const giveUp = () => {
        const list = Array.from(causes, ([server, cause]) => `; ${server.url}: ${cause}`);
        finish(new LockError("unavailable", `no server took the request in time${list.join("")}`));
      };
      const askNextIn = (delay: number) => {
        clearTimeout(timer);
        timer = setTimeout(ask, delay, 1);
      };
      const ask = (offset: number) => {
        const server = this.#from(last, offset).find((it) => !open.has(it));
        if (server === undefined) return;
        const [attempt, sentAt] = [new AbortController(), now()];
        last = server;
        open.set(server, attempt);
        if (!causes.has(server)) causes.set(server, "no response");
        askNextIn(this.timing.hedgeDelay + (call.wait ?? 0));
        const onReply = (body: Body) => {
          if (isOver) return call.onLate?.({ body, server, sentAt });
          open.delete(server);
          this.#last = server;
          finish({ body, server, sentAt });
        };
        const onError = (error: unknown) => {
          if (isOver) return;
          open.delete(server);
          causes.set(server, messageOf(error));
          if (error instanceof LockError && !call.retriesDenied) finish(error);
          else askNextIn(this.backoff(++failures));
        };
        server.send(call, attempt.signal).then(onReply, onError);
      };
      const deadline = setTimeout(giveUp, Math.max(call.deadline - now(), 0));
      call.signal?.addEventListener("abort", giveUp);
      if (call.signal?.aborted || now() >= call.deadline) giveUp();
      else ask(0);
    });
  }

  /** All servers in turn, beginning `offset` places after `server`. */
  #from(server: Server | undefined, offset: number): Server[] {
    const start = (server === undefined ? 0 : this.#all.indexOf(server)) + offset;
    return [...this.#all.slice(start), ...this.#all.slice(0, start)];
  }
}
