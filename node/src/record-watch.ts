/**
 * Asks again and again whether the job of a waiting caller is done.
 *
 * A caller may wait for longer than the servers keep the record of a success, and would then run
 * the job again. The servers read the record at each acquire, but most waiters send none.
 */

import { clearTimeout, setTimeout } from "./clock";
import type { JobTerms, Terms } from "./messages";
import type { Task } from "./task";

/** How often a waiter asks while a record is kept. Two requests in a row may fail. */
const READS_IN_RETENTION = 4;

/** Calls `onDone` if the job is done. Returns a function that ends the watch. */
export function watchRecord(
  terms: Terms,
  { keptMs }: JobTerms,
  start: (terms: Terms) => Task,
  onDone: () => void,
): () => void {
  let task: Task | undefined;
  let isEnded = false;
  const ask = () => {
    const attempt = start({ ...terms, waits: false });
    task = attempt;
    attempt.keepAlive(false);
    attempt.listener = (report) => {
      // The caller's own request is about to get the lock.
      if (report.type === "held") attempt.send("cancel");
      if (report.type !== "ended" || isEnded) return;
      task = undefined;
      if (report.outcome.type === "done") onDone();
      else timer.refresh();
    };
  };
  const timer = setTimeout(ask, keptMs / READS_IN_RETENTION);
  return () => {
    isEnded = true;
    clearTimeout(timer);
    task?.send("cancel");
  };
}
