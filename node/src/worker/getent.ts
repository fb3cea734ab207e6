/** The system's resolver in another process, which needs no thread and does not delay the exit. */

import { execFile } from "node:child_process";
import { getDefaultResultOrder, type LookupAddress } from "node:dns";
import fs from "node:fs";
import { isIP } from "node:net";
import { promisify } from "node:util";

const GETENT = "/usr/bin/getent";

/** Node's permission model may forbid both to look for the program and to run it. */
export function hasGetent(): boolean {
  return !("permission" in process) && fs.existsSync(GETENT);
}

export async function resolveByGetent(name: string): Promise<LookupAddress[]> {
  const { stdout } = await promisify(execFile)(GETENT, ["ahosts", name]);
  return parseAddresses(stdout, getDefaultResultOrder());
}

/** Each line begins with an address, which is repeated for each type of socket. */
export function parseAddresses(output: string, order: string): LookupAddress[] {
  const unique = new Set(output.match(/^\S+/gm));
  const all = Array.from(unique, (address) => ({ address, family: isIP(address) }));
  const addresses = all.filter((it) => it.family !== 0);
  if (addresses.length === 0) throw new Error("getent has printed no address");
  if (order === "ipv4first") addresses.sort((a, b) => a.family - b.family);
  if (order === "ipv6first") addresses.sort((a, b) => b.family - a.family);
  return addresses;
}
