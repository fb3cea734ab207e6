/** Parses an HTTP/1.1 response (RFC 9112), as `lockd` or a proxy sends it. */

export interface Response {
  status: number;
  content: string;
  /** Whether the connection can take another request. */
  isReusable: boolean;
}

/** As in `node:http`. */
const MAX_HEAD_BYTES = 16 * 1024;

/** A body, and the offset at which its message ends. */
interface Framed {
  body: Buffer;
  end: number;
}

/**
 * Returns the response in `bytes`, or `undefined` if it is incomplete. `hasEnded` says that the
 * peer sends no more. Throws if the bytes are not HTTP.
 */
export function parseResponse(bytes: Buffer, hasEnded: boolean): Response | undefined {
  if (!"HTTP/1.".startsWith(bytes.toString("latin1", 0, 7))) throw malformed("status line");
  const headEnd = bytes.indexOf("\r\n\r\n");
  if ((headEnd < 0 ? bytes.length : headEnd) > MAX_HEAD_BYTES) throw malformed("header");
  if (headEnd < 0) return undefined;
  const head = bytes.toString("latin1", 0, headEnd).toLowerCase();
  const status = Number(/^http\/1\.[01] (\d{3})\b/.exec(head)?.[1]);
  if (Number.isNaN(status)) throw malformed("status line");
  const rest = bytes.subarray(headEnd + 4);
  if (status < 200) return parseResponse(rest, hasEnded);
  const framed = status === 204 ? sized(rest, 0) : frame(head, rest, hasEnded);
  if (framed === undefined) return undefined;
  const closes = hasEnded || head.startsWith("http/1.0") || /^connection:.*\bclose\b/m.test(head);
  const isReusable = !closes && framed.end === rest.length;
  return { status, content: framed.body.toString(), isReusable };
}

function frame(head: string, bytes: Buffer, hasEnded: boolean): Framed | undefined {
  if (/^transfer-encoding:.*\bchunked\b/m.test(head)) return chunked(bytes);
  const length = /^content-length:(.*)/m.exec(head)?.[1]?.trim();
  if (length === undefined) return hasEnded ? sized(bytes, bytes.length) : undefined;
  if (!/^\d+$/.test(length)) throw malformed("content length");
  return sized(bytes, Number(length));
}

function sized(bytes: Buffer, length: number): Framed | undefined {
  return bytes.length < length ? undefined : { body: bytes.subarray(0, length), end: length };
}

function chunked(bytes: Buffer): Framed | undefined {
  const chunks: Buffer[] = [];
  for (let start = 0; ;) {
    const lineEnd = bytes.indexOf("\r\n", start);
    if (lineEnd < 0) return undefined;
    const line = bytes.toString("latin1", start, lineEnd);
    if (!/^[\da-f]{1,8}\b/i.test(line)) throw malformed("chunk size");
    const size = parseInt(line, 16);
    if (size === 0) {
      const trailersEnd = bytes.indexOf("\r\n\r\n", lineEnd);
      return trailersEnd < 0 ? undefined : { body: Buffer.concat(chunks), end: trailersEnd + 4 };
    }
    const chunkEnd = lineEnd + 2 + size;
    chunks.push(bytes.subarray(lineEnd + 2, chunkEnd));
    start = chunkEnd + 2;
  }
}

function malformed(part: string): Error {
  return new Error(`not an HTTP response: invalid ${part}`);
}
