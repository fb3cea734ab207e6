import { checkCredentials } from "./credentials";
import { LockError, warn } from "./errors";
import { HeldLock, type Lock } from "./lock";
import type { Holder, Parameters, Report } from "./messages";
import { checkOptions, invalid, settingsOf, text } from "./settings";
import type { ClientOptions, Settings } from "./settings";
import { Task } from "./task";

export interface LockOptions {
  /** Any number of `shared` holders may hold a lock together. Default: `exclusive`. */
  mode?: "exclusive" | "shared" | undefined;
  /** Does not wait: the lock is `null` if others hold it. */
  ifAvailable?: boolean | undefined;
  /** Gives up the wait, as `AbortSignal.timeout(ms)` does. It does not affect a held lock. */
  signal?: AbortSignal | undefined;
  /** Makes the lock a semaphore with this many permits. Conflicts with `mode`. */
  permits?: number | undefined;
  /** How many of the `permits` to take. Default: 1. */
  weight?: number | undefined;
  /** Up to 1,024 bytes that observers see while the lock is held. */
  value?: string | undefined;
}

/** The options of a request that waits, and so never yields `null`. */
export type WaitingLockOptions = LockOptions & { ifAvailable?: false | undefined };

export interface ObserveOptions {
  /** Ends the iteration, which rejects with the signal's reason. */
  signal?: AbortSignal | undefined;
}

type Callback<L, T> = (lock: L) => T | PromiseLike<T>;

/** How long a request waits for a lock of its own client before a deadlock is suspected. */
const SELF_WAIT_MS = 5000;

/**
 * A client of the lock servers. Each request is a holder of its own, so handlers that share a
 * client exclude each other. It connects at its first request, and needs no closing.
 */
export class Client {
  readonly #settings: Settings;
  /** The latest grant of each lock that is held, unless a waiter has warned of it. */
  readonly #held = new Map<string, Lock>();

  /** Throws `invalid` if an option, a variable or a file cannot be used. */
  constructor(options: ClientOptions = {}) {
    this.#settings = settingsOf(options, process.env);
    checkCredentials(this.#settings.files);
  }

  /**
   * Waits for a lock, calls `callback`, and releases the lock once its result has settled.
   *
   * Settles as the callback does, unless the lock was lost: then it rejects with `lost`, whose
   * `cause` is any error of the callback. Fails as `acquire` does, without calling the callback.
   */
  request<T>(name: string, callback: Callback<Lock, T>): Promise<T>;
  request<T>(name: string, options: WaitingLockOptions, callback: Callback<Lock, T>): Promise<T>;
  request<T>(name: string, options: LockOptions, callback: Callback<Lock | null, T>): Promise<T>;
  async request<T>(name: string, ...rest: unknown[]): Promise<T> {
    const [options, last] = rest.length > 1 ? rest : [{}, rest[0]];
    if (typeof last !== "function") throw invalid("the last argument must be a function");
    const callback = last as Callback<Lock | null, T>;
    const lock = await this.acquire(name, options as LockOptions);
    if (lock === null) return callback(null);
    let result: T;
    try {
      result = await callback(lock);
    } catch (cause) {
      await lock[Symbol.asyncDispose]().then(undefined, (loss: unknown) => {
        const { code, message, mayHaveHappened } = loss as LockError;
        throw cause === loss ? loss : new LockError(code, message, { mayHaveHappened, cause });
      });
      throw cause;
    }
    await lock[Symbol.asyncDispose]();
    return result;
  }

  /**
   * Waits for a lock, which is then held until `release`, the end of `await using`, or the exit.
   *
   * Rejects with `unavailable`, `denied` or `invalid`, or with the reason of `options.signal`. If
   * that is a timeout, and no server has said that others hold the lock, it is `unavailable`.
   */
  acquire(name: string, options?: WaitingLockOptions): Promise<Lock>;
  acquire(name: string, options: LockOptions): Promise<Lock | null>;
  async acquire(name: string, options: LockOptions = {}): Promise<Lock | null> {
    const parameters = parametersOf(name, options);
    const { signal, ifAvailable = false } = options;
    const mode = options.permits === undefined ? (options.mode ?? "exclusive") : "permits";
    checkSignal(signal);
    const settings = this.#settings;
    const task = new Task({ type: "acquire", settings, parameters, waits: !ifAvailable });
    const suspicion = ifAvailable ? undefined : this.#suspectSelfWait(name);
    const accept = (report: Report) => {
      if (report.type === "held") return this.#hold(task, name, mode, report);
      throwIfFailed(`cannot acquire "${name}"`, report, signal);
      return null;
    };
    const lock = await task.first(signal, accept).finally(() => {
      clearTimeout(suspicion);
    });
    // The grant is old if the event loop was blocked.
    if (lock?.signal.aborted) {
      task.send("cancel");
      throw new LockError("lost", (lock.signal.reason as LockError).message);
    }
    return lock;
  }

  /**
   * Yields the holders of a lock: as they are now, and after each change. A slow consumer gets the
   * latest state. Rejects with `unavailable` if the last item may be out of date.
   */
  async *observe(name: string, options: ObserveOptions = {}): AsyncGenerator<Holder[], void> {
    checkOptions(options, ["signal"]);
    const order = { type: "observe", settings: this.#settings, name: text("name", name) } as const;
    for (let version = ""; ;) {
      checkSignal(options.signal);
      const report = await new Task({ ...order, version }).first(options.signal, (it) => it);
      options.signal?.throwIfAborted();
      throwIfFailed(`cannot observe "${name}"`, report, undefined);
      if (report.type === "observed") {
        version = report.version;
        yield report.holders;
      }
    }
  }

  #hold(task: Task, name: string, mode: Lock["mode"], grant: Report & { type: "held" }): Lock {
    const lock: Lock = new HeldLock(task, name, mode, grant, () => {
      if (this.#held.get(name) === lock) this.#held.delete(name);
    });
    this.#held.set(name, lock);
    return lock;
  }

  /** Warns, once for each grant, if a request waits long for a grant that is older than itself. */
  #suspectSelfWait(name: string): NodeJS.Timeout | undefined {
    const own = this.#held.get(name);
    if (own === undefined) return undefined;
    return setTimeout(() => {
      if (this.#held.get(name) !== own) return;
      this.#held.delete(name);
      warn(
        `a request has waited ${SELF_WAIT_MS / 1000} s for "${name}", which its client holds. ` +
          "Locks are not reentrant: if the holder awaits this request, it waits for itself.",
      );
    }, SELF_WAIT_MS);
  }
}

/** The servers check the values. */
function parametersOf(name: string, options: LockOptions): Parameters {
  checkOptions(options, ["mode", "ifAvailable", "signal", "permits", "weight", "value"]);
  const parameters: Parameters = { name: text("name", name) };
  if (options.value !== undefined) parameters.value = text("value", options.value);
  for (const key of ["mode", "permits", "weight"] as const) {
    if (options[key] !== undefined) parameters[key] = String(options[key]);
  }
  return parameters;
}

function checkSignal(signal: AbortSignal | undefined): void {
  if (signal !== undefined && !(signal instanceof AbortSignal)) {
    throw invalid("`signal` must be an AbortSignal");
  }
  signal?.throwIfAborted();
}

function throwIfFailed(what: string, report: Report, signal: AbortSignal | undefined): void {
  const cause: unknown = signal?.reason;
  // A timeout would say that others hold the lock, and hide an outage.
  const isTimeout = cause instanceof DOMException && cause.name === "TimeoutError";
  if (report.type === "failed" && (isTimeout || !signal?.aborted)) {
    throw new LockError(report.code, `${what}: ${report.message}`, isTimeout ? { cause } : {});
  }
  signal?.throwIfAborted();
}
