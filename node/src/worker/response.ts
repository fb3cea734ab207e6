/** Parses an HTTP/1.1 response (RFC 9112), as `lockd` or a proxy sends it. */

export interface Response {
  status: number;
  content: string;
  /** Whether the connection can take another request. */
  isReusable: boolean;
}

/** As in `node:http`. */
const MAX_HEAD_BYTES = 16 * 1024;

const TOKEN = "[!#$%&'*+.^_`|~\\w-]+";
const TEXT = "[\\t -~\\x80-\\xff]";
const QUOTED = `"(?:(?!["\\\\])${TEXT}|\\\\${TEXT})*"`;
const EXTENSION = `[ \\t]*;[ \\t]*${TOKEN}(?:[ \\t]*=[ \\t]*(?:${TOKEN}|${QUOTED}))?`;

const STATUS_LINE = new RegExp(`^HTTP/1\\.\\d [1-9]\\d\\d(?: ${TEXT}*)?$`);
const FIELD_LINE = new RegExp(`^${TOKEN}:${TEXT}*$`);
const FOLDED_LINE = new RegExp(`^[ \\t]${TEXT}*$`);
const CHUNK_LINE = new RegExp(`^[\\da-fA-F]+(?:${EXTENSION})*$`);

const CR = 0x0d;
const LF = 0x0a;

/** By their names in lower case. The values of a repeated field are joined by commas. */
type Fields = Map<string, string>;

/**
 * Returns the response in `bytes`, or `undefined` if it is incomplete. `hasEnded` says that the
 * peer sends no more. Throws if the bytes are not HTTP.
 */
export function parseResponse(bytes: Buffer, hasEnded: boolean): Response | undefined {
  const reader = new Reader(bytes);
  const head = readHead(reader);
  const content = head && readContent(reader, head, hasEnded);
  if (head === undefined || content === undefined) return undefined;
  const closes = hasEnded || head.isHttp10 || listOf(head, "connection")?.includes("close");
  return { status: head.status, content, isReusable: !closes && reader.remaining === 0 };
}

interface Head {
  status: number;
  isHttp10: boolean;
  fields: Fields;
}

/** Skips interim responses. */
function readHead(reader: Reader): Head | undefined {
  for (;;) {
    reader.expect("HTTP/1.", "status line");
    const line = reader.line();
    if (line === undefined) return undefined;
    const status = Number(line.slice(9, 12));
    // No request asks to switch protocols.
    if (!STATUS_LINE.test(line) || status === 101) throw malformed("status line");
    const fields = readFields(reader);
    if (fields === undefined) return undefined;
    if (status >= 200) return { status, isHttp10: line.startsWith("HTTP/1.0"), fields };
  }
}

function readFields(reader: Reader): Fields | undefined {
  const fields: Fields = new Map();
  let name: string | undefined;
  for (let line; (line = reader.line()) !== "";) {
    if (line === undefined) return undefined;
    if (FIELD_LINE.test(line)) {
      name = line.slice(0, line.indexOf(":")).toLowerCase();
      const [earlier, value] = [fields.get(name), line.slice(name.length + 1)];
      fields.set(name, earlier === undefined ? value : `${earlier},${value}`);
    } else if (name !== undefined && FOLDED_LINE.test(line)) {
      fields.set(name, `${fields.get(name) ?? ""}${line}`);
    } else {
      throw malformed("header");
    }
  }
  return fields;
}

function listOf({ fields }: Head, name: string): string[] | undefined {
  const elements = fields.get(name)?.toLowerCase().split(",");
  return elements?.map((it) => it.replace(/^[ \t]+|[ \t]+$/g, ""));
}

/** The rules are those of section 6.3. */
function readContent(reader: Reader, head: Head, hasEnded: boolean): string | undefined {
  if (head.status === 204 || head.status === 304) return "";
  const codings = listOf(head, "transfer-encoding");
  const lengths = listOf(head, "content-length");
  if (codings !== undefined) {
    // No request accepts another coding.
    const isChunked = codings.filter(Boolean).join() === "chunked";
    if (!isChunked || head.isHttp10 || lengths) throw malformed("transfer encoding");
    return readChunks(reader);
  }
  if (lengths === undefined)
    return hasEnded ? reader.take(reader.remaining)?.toString() : undefined;
  if (lengths.some((it) => it !== lengths[0] || !/^\d+$/.test(it)))
    throw malformed("content length");
  return reader.take(Number(lengths[0]))?.toString();
}

function readChunks(reader: Reader): string | undefined {
  const chunks: Buffer[] = [];
  for (;;) {
    const line = reader.line();
    if (line === undefined) return undefined;
    if (!CHUNK_LINE.test(line)) throw malformed("chunk size");
    const size = parseInt(line, 16);
    if (size === 0) return readFields(reader) && Buffer.concat(chunks).toString();
    const chunk = reader.take(size);
    if (chunk === undefined) return undefined;
    reader.expect("\r\n", "end of a chunk");
    if (reader.line() === undefined) return undefined;
    chunks.push(chunk);
  }
}

/** Each read returns `undefined` if its bytes have not arrived yet. */
class Reader {
  readonly #bytes: Buffer;
  #offset = 0;
  /** Where the lines since the last content must end. */
  #limit = MAX_HEAD_BYTES;

  constructor(bytes: Buffer) {
    this.#bytes = bytes;
  }

  get remaining(): number {
    return this.#bytes.length - this.#offset;
  }

  /** Throws as soon as the next bytes cannot be `prefix`, as a line end may never come. */
  expect(prefix: string, part: string): void {
    const next = this.#bytes.toString("latin1", this.#offset, this.#offset + prefix.length);
    if (!prefix.startsWith(next)) throw malformed(part);
  }

  line(): string | undefined {
    const start = this.#offset;
    const end = this.#bytes.indexOf(LF, start);
    if ((end < 0 ? this.#bytes.length : end) > this.#limit) throw malformed("header");
    if (end < 0) return undefined;
    if (end === start || this.#bytes[end - 1] !== CR) throw malformed("line end");
    this.#offset = end + 1;
    return this.#bytes.toString("latin1", start, end - 1);
  }

  take(length: number): Buffer | undefined {
    if (!Number.isSafeInteger(length)) throw malformed("length");
    if (length > this.remaining) return undefined;
    this.#offset += length;
    this.#limit = this.#offset + MAX_HEAD_BYTES;
    return this.#bytes.subarray(this.#offset - length, this.#offset);
  }
}

function malformed(part: string): Error {
  return new Error(`not an HTTP response: invalid ${part}`);
}
