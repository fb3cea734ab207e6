import type { Terms } from "./messages";

const PARAMETERS = ["permits", "weight", "value", "mode", "once", "once_per", "at", "remember"];

/** Whether two requests for one lock can stand in for each other. */
export function isAlike(one: Terms, other: Terms): boolean {
  return (
    one.mode === other.mode &&
    one.waits === other.waits &&
    one.atMostMs === other.atMostMs &&
    PARAMETERS.every((key) => one.parameters[key] === other.parameters[key])
  );
}

/** Whether all these requests can hold the lock together. */
export function fitTogether(all: Terms[]): boolean {
  const used = all.reduce((sum, it) => sum + Number(it.parameters.weight ?? 1), 0);
  return all.every((it) => it.mode === "shared" || used <= Number(it.parameters.permits ?? 1));
}

/** How many such requests can hold the lock together. The servers refuse invalid numbers. */
export function capacityOf({ mode, parameters: { permits = "1", weight = "1" } }: Terms): number {
  return mode === "shared" ? Infinity : Math.floor(Number(permits) / Number(weight)) || 1;
}
