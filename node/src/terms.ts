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

/** How many such requests can hold the lock together. The servers refuse invalid numbers. */
export function capacityOf({ mode, parameters: { permits = "1", weight = "1" } }: Terms): number {
  return mode === "shared" ? Infinity : Math.floor(Number(permits) / Number(weight)) || 1;
}
