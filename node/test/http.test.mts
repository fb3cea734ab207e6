/** The HTTP parser against `node:http`. `HTTP_SEED` and `HTTP_CASES` choose other responses. */

import assert from "node:assert/strict";
import { get } from "node:http";
import type { Socket } from "node:net";
import { Duplex } from "node:stream";
import { test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";

import { Connection } from "../src/worker/connection";
import { parseResponse } from "../src/worker/response";

const SEED = Number(process.env.HTTP_SEED ?? 1);
const CASES = Number(process.env.HTTP_CASES ?? 400);

type Verdict = { status: number | undefined; content: string } | "error" | "incomplete";

/** Draws responses, in which each part is now and then malformed. */
class Generator {
  #state = SEED;

  below(bound: number): number {
    this.#state = (Math.imul(this.#state, 1664525) + 1013904223) >>> 0;
    return Math.floor((this.#state / 2 ** 32) * bound);
  }

  response(): Buffer {
    const interim = this.#some(
      () => `HTTP/1.1 10${this.#pick(["0", "3"])} A\r\n${this.#fields()}\r\n`,
    );
    const status = this.#pick(["200", "200", "404", "503", "204", "304"], ["20", "2000", "200-"]);
    const version = this.#pick(["HTTP/1.1"], ["HTTP/1.x", "http/1.1", "HTTP/1.11"]);
    const [framing, body] = ["204", "304"].includes(status)
      ? [this.#pick(["", "Content-Length: 5\r\n"]), ""]
      : this.#framed();
    const line = `${version} ${status}${this.#pick(["", " ", " OK", " Not ök"])}\r\n`;
    return Buffer.from(`${interim}${line}${this.#fields()}${framing}\r\n${body}`);
  }

  #framed(): [string, string] {
    const content = this.#content();
    const size = Buffer.byteLength(content);
    const kind = this.#pick(["close", "length", "chunked", "chunked"]);
    if (kind === "close") return ["", content];
    if (kind === "length") {
      const wrong = ["-1", "+1", "1 1", "0x1", "1, 2", "9".repeat(30), "1\r\nContent-Length: 2"];
      return [`content-LENGTH:${this.#pick([`${size}`, ` 0${size} `], wrong)}\r\n`, content];
    }
    const coding = this.#pick(["chunked", "Chunked"], ["chunked\r\nContent-Length: 1"]);
    const chunks = `${this.#some(() => this.#chunk())}${this.#size(0)}${this.#fields()}\r\n`;
    return [`Transfer-Encoding: ${coding}\r\n`, chunks];
  }

  #chunk(): string {
    const data = `${this.#content()}.`;
    return this.#size(Buffer.byteLength(data)) + data + this.#pick(["\r\n"], ["", "xx", "\rx"]);
  }

  #size(size: number): string {
    const extension = this.#pick(["", "", ";a", ";a=b;c", ';a="b;c"'], [" junk", "-", "g", ";\0"]);
    return `${this.#pick(["", "000000000"], ["-", "0x"])}${size.toString(16)}${extension}\r\n`;
  }

  #fields(): string {
    const valid = ["A: b", "Empty:", "X-Content-Length: 9", "B:\tä: chunked "];
    return this.#some(() => `${this.#pick(valid, ["A", "A : b", ": b", "A: \0", "A: b\rc"])}\r\n`);
  }

  #content(): string {
    return this.#some(() => this.#pick(['{"token": 7}', "ä😀", "\r\n", "0\r\n\r\n", "HTTP/1.1 "]));
  }

  #some(part: () => string): string {
    return Array.from({ length: this.below(3) }, part).join("");
  }

  #pick(valid: string[], malformed = valid): string {
    const choices = this.below(16) === 0 ? malformed : valid;
    return String(choices[this.below(choices.length)]);
  }
}

type Parser = (socket: Socket) => Promise<Verdict>;

const ours: Parser = async (socket) => {
  const { status, content } = await new Connection(socket, () => undefined).send("");
  return { status, content };
};

const nodes: Parser = (socket) =>
  new Promise((resolve, reject) => {
    get({ createConnection: () => socket }, (response) => {
      response.toArray().then((chunks: Buffer[]) => {
        resolve({ status: response.statusCode, content: Buffer.concat(chunks).toString() });
      }, reject);
    }).on("error", reject);
  });

/** The socket is in memory, so the pieces stay apart, and a hang shows at once. `null` ends it. */
async function verdictOf(parse: Parser, pieces: (Buffer | null)[]): Promise<Verdict> {
  const stream = new Duplex({
    read: () => undefined,
    write: (_, __, done) => {
      done();
    },
  });
  const socket = Object.assign(stream, { setNoDelay: () => stream }) as unknown as Socket;
  const verdict = parse(socket).catch(() => "error" as const);
  await nextTurn();
  for (const piece of pieces) stream.push(piece);
  await nextTurn();
  return Promise.race([verdict, nextTurn("incomplete" as const)]);
}

test("a response is read as by node:http, wherever it is split or cut off", async () => {
  const generator = new Generator();
  for (let count = 0; count < CASES; count++) {
    const bytes = generator.response();
    const at = generator.below(bytes.length);
    const [start, rest] = [bytes.subarray(0, at), bytes.subarray(at)];
    const agree = async (whole: (Buffer | null)[], pieces: (Buffer | null)[]) => {
      const input = { seed: SEED, response: String(bytes), at };
      assert.deepEqual(
        [input, await verdictOf(ours, pieces)],
        [input, await verdictOf(nodes, whole)],
      );
    };
    await agree(
      [bytes],
      Array.from(bytes, (byte) => Buffer.of(byte)),
    );
    await agree([bytes, null], [start, rest, null]);
    await agree([start, null], [start, null]);
  }
});

test("RFC 9112 decides where node:http differs from it, or between its versions", () => {
  const contentOf = (text: string) => parseResponse(Buffer.from(`HTTP/1.${text}`), false)?.content;
  for (const text of [
    "1 200 OK\r\nContent-Length:\r\n 1\r\n\r\na",
    "1 200 OK\r\nContent-Length: 1\r\nContent-Length: 1, 1\r\n\r\na",
    '1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1 ; b = "\\""\r\na\r\n0\r\n\r\n',
  ]) {
    assert.equal(contentOf(text), "a");
  }
  for (const text of [
    "1 200 OK\n\n",
    "1 200 OK\r\n A: b\r\n\r\n",
    "1 101 Switching Protocols\r\n\r\n",
    "0 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n",
    "1 200 OK\r\nTransfer-Encoding: chunked, gzip\r\n\r\n",
    "1 100 Continue\r\n\r\nHTTP/1.".repeat(1000),
  ]) {
    assert.throws(() => contentOf(text), /not an HTTP response/);
  }
});

// Copying all bytes for each piece would take many minutes.
test("a large response in small pieces is read in one pass", async () => {
  const pieces = Array.from({ length: 60_000 }, (_, index) => String(index).padEnd(500));
  const content = pieces.join("");
  const head = `HTTP/1.1 200 OK\r\ncontent-length: ${content.length}\r\n\r\n`;
  const bytes = [head, ...pieces].map((it) => Buffer.from(it));
  assert.deepEqual(await verdictOf(ours, bytes), { status: 200, content });
});
