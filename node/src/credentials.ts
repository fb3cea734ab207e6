/** Reads certificates and access tokens, which may be rotated while the client runs. */

import { X509Certificate } from "node:crypto";
import { readFileSync } from "node:fs";
import { createSecureContext, type SecureContext } from "node:tls";

import { LockError, messageOf } from "./errors";

/** Absolute paths. */
export type CredentialFiles = Record<"ca" | "cert" | "key" | "token", string | undefined>;

/** Throws `invalid` unless all files can be used. */
export function checkCredentials(files: CredentialFiles): void {
  if (files.ca !== undefined || files.cert !== undefined) tlsLoader(files)();
  loadToken(files);
}

/** Returns a function that reads the files, and parses them only if they have changed. */
export function tlsLoader(files: CredentialFiles): () => SecureContext {
  const paths = [files.ca, files.cert, files.key];
  let last: { contents: string; context: SecureContext } | undefined;
  return () => {
    const texts = paths.map((path) => path && readText(path, path));
    const contents = texts.join();
    if (last?.contents !== contents) last = { contents, context: parseTls(paths, texts) };
    return last.context;
  };
}

function parseTls(paths: (string | undefined)[], texts: (string | undefined)[]): SecureContext {
  const [ca, cert, key] = texts;
  try {
    // `createSecureContext` takes an empty file for none, and ignores a CA that it cannot parse.
    if ([ca, cert, key].includes("")) throw new Error("a file is empty");
    if (ca !== undefined) new X509Certificate(ca);
    return createSecureContext({ ca, cert, key });
  } catch (error) {
    const names = paths.filter(Boolean).join(", ");
    const expected = "expected PEM certificates and the matching unencrypted key";
    throw new LockError("invalid", `cannot load ${names}: ${expected}: ${messageOf(error)}`);
  }
}

export function loadToken({ token: path }: CredentialFiles): string | undefined {
  if (path === undefined) return undefined;
  // The error omits the path, which may be a token that was given in place of its file.
  const token = readText(path, "the file of the access token");
  if (/^[!-~]{16,255}$/.test(token)) return token;
  const expected = "one line of 16 to 255 printable ASCII characters";
  throw new LockError("invalid", `the access token in ${path} must be ${expected}`);
}

/** Calls `load` each time, and falls back on its last result while a rotation is half done. */
export function reloading<T>(load: () => T): () => T {
  let last: { value: T } | undefined;
  return () => {
    try {
      last = { value: load() };
    } catch (error) {
      if (last === undefined) throw error;
    }
    return last.value;
  };
}

/** Reads UTF-8, or the UTF-16 that PowerShell writes. */
function readText(path: string, what: string): string {
  try {
    const bytes = readFileSync(path);
    if (bytes[0] === 0xfe || bytes[0] === 0) bytes.swap16();
    return bytes.toString(bytes[0] === 0xff || bytes[1] === 0 ? "utf16le" : "utf8").trim();
  } catch (error) {
    const { code = messageOf(error) } = error as NodeJS.ErrnoException;
    // Docker's `--env-file` keeps the quotes that a shell would remove.
    const hint = /["']$/.test(path) ? "; the value has literal quotes: remove them" : "";
    throw new LockError("invalid", `cannot read ${what}: ${code}${hint}`);
  }
}
