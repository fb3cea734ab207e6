/** Jobs that succeed once: their types, and the parameters that name them to the servers. */

import { inspect, types } from "node:util";

import type { Lock } from "./lock";
import type { JobTerms, Parameters } from "./messages";
import { checkDuration, invalid, text } from "./settings";
import { DAY_MS } from "./timing";

export interface OnceOptions {
  /** Gives up the wait. It does not affect a running job. */
  signal?: AbortSignal | undefined;
  /**
   * Limits the wait, as it does for `request`. Within this time, the job also outlasts an
   * outage of up to half of `rememberMs`, less `timeoutMs`. Default: no limit, but an outage ends
   * the wait.
   */
  waitMs?: number | undefined;
  /**
   * Limits how long the job holds its lock. A job that takes longer records no success. If the
   * process dies, `leaseMs` applies instead: see "A holder that hangs" in docs/contract.md.
   */
  atMostMs?: number | undefined;
  /**
   * How long the servers remember a success: whole seconds, up to 3,660 days, or `Infinity`. After
   * this time the job runs again, so no default suits both a version and an event id.
   */
  rememberMs: number;
}

export interface OncePerOptions extends Omit<OnceOptions, "rememberMs"> {
  /** As for `once`, and at least one period. Default: two periods, or a period and a minute. */
  rememberMs?: number | undefined;
  /** A time within the period, such as the one that a scheduler has planned. Default: now. */
  at?: Date | number | undefined;
}

/** A job that is due, and holds its lock. */
export type Job = Pick<Lock, "name" | "token" | "signal">;

export interface PeriodicJob extends Job {
  /** The beginning of the period. */
  readonly period: Date;
}

/** Whether this call has run the job. If not, the job had succeeded before. */
export type JobOutcome<T> = { ran: true; value: T } | { ran: false };

export const ONCE_OPTIONS = ["signal", "waitMs", "atMostMs", "rememberMs"];

/** By default, a record outlasts its period by one more period, and at least by this. */
const LEAST_SKEW_MS = 60_000;

/** The servers check the range of a period and of a record's lifetime. */
const SECONDS = { step: 1000 };

/** A smaller number for `at`, before 2001, is probably in seconds. */
const LEAST_TIME_MS = 1e12;

export function termsOfKey(key: string, { rememberMs }: Partial<OnceOptions>): JobTerms {
  if (rememberMs === undefined) {
    throw invalid(
      "a job with a key must set `rememberMs`: `Infinity` to remember its success forever, as " +
        "for a version, or `86_400_000` for a day, as for an event id",
    );
  }
  return remembered({ once: text("key", key) }, rememberMs);
}

export function termsOfPeriod(periodMs: number, start: Date, options: OncePerOptions): JobTerms {
  const parameters = { once_per: `${periodMs}ms`, at: `@${start.getTime() / 1000}` };
  if (options.rememberMs !== undefined) return remembered(parameters, options.rememberMs);
  const usual = periodMs + Math.max(periodMs, LEAST_SKEW_MS);
  return { parameters, lifetimeMs: usual, keptMs: Math.min(usual, DAY_MS) };
}

/** Returns the beginning of the period that contains `at`. Periods count from the Unix epoch. */
export function periodAt(periodMs: number, at: Date | number = new Date()): Date {
  checkDuration("periodMs", periodMs, SECONDS);
  const time = types.isDate(at) ? at.getTime() : at;
  const least = typeof at === "number" ? LEAST_TIME_MS : 0;
  if (typeof time !== "number" || !(new Date(time).getTime() >= least)) {
    throw invalid(`\`at\` must be a Date or milliseconds since 1970, not ${inspect(at)}`);
  }
  return new Date(time - (time % periodMs));
}

/** Leaves out `release`, as a job without its lock could not record its success. */
export function jobOf<E extends object>(lock: Lock, extra: E): Job & E {
  return {
    ...extra,
    name: lock.name,
    token: lock.token,
    get signal() {
      return lock.signal;
    },
  };
}

function remembered(parameters: Parameters, time: number): JobTerms {
  if (time !== Infinity) checkDuration("rememberMs", time, SECONDS);
  const remember = time === Infinity ? "forever" : `${time}ms`;
  return {
    parameters: { ...parameters, remember },
    lifetimeMs: time,
    keptMs: Math.min(time, DAY_MS),
  };
}
