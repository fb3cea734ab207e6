/**
 * A keep-alive connection with one request at a time. It replaces `node:http`, whose streams and
 * agent are most of the cost of so small a request.
 */

import type { Socket } from "node:net";

import { parseResponse, type Response } from "./response";

/** Far above the largest response, which lists all holders of a lock with their values. */
const MAX_RESPONSE_BYTES = 64 * 1024 * 1024;

const NOTHING = Buffer.alloc(0);

export class Connection {
  readonly #socket: Socket;
  readonly #onClose: () => void;
  #received: Buffer = NOTHING;
  /** Begins with the received bytes. Its size doubles, so a large response is rarely copied. */
  #storage: Buffer = NOTHING;
  #pending: { resolve: (it: Response) => void; reject: (error: unknown) => void } | undefined;

  constructor(socket: Socket, onClose: () => void) {
    this.#socket = socket;
    this.#onClose = onClose;
    socket.setNoDelay(true);
    socket.on("data", (bytes: Buffer) => {
      this.#append(bytes);
      this.#parse(false);
    });
    socket.on("end", () => {
      this.#parse(true);
      this.close();
    });
    socket.on("error", (error) => {
      this.close(error);
    });
  }

  send(request: string): Promise<Response> {
    return new Promise((resolve, reject) => {
      this.#pending = { resolve, reject };
      this.#socket.write(request, "latin1");
    });
  }

  close(error: unknown = new Error("the connection was closed")): void {
    this.#socket.destroy();
    this.#onClose();
    this.#pending?.reject(error);
    this.#pending = undefined;
  }

  #append(bytes: Buffer): void {
    const start = this.#received.length;
    if (start === 0) {
      this.#received = bytes;
      return;
    }
    const end = start + bytes.length;
    if (end > this.#storage.length) this.#storage = Buffer.concat([this.#received], 2 * end);
    bytes.copy(this.#storage, start);
    this.#received = this.#storage.subarray(0, end);
  }

  #parse(hasEnded: boolean): void {
    try {
      // Such bytes, as of a proxy's 408, would be taken for the response to the next request.
      if (this.#pending === undefined) throw new Error("a response without a request");
      if (this.#received.length > MAX_RESPONSE_BYTES) throw new Error("the response is too large");
      const response = parseResponse(this.#received, hasEnded);
      if (response === undefined) return;
      this.#pending.resolve(response);
      this.#pending = undefined;
      this.#received = NOTHING;
      this.#storage = NOTHING;
      if (!response.isReusable) this.close();
    } catch (error) {
      this.close(error);
    }
  }
}
