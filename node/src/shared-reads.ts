/**
 * Lets callers that time out together share one read of their job's record.
 *
 * A read in flight may be older than the record. So a caller shares only a read that has not begun.
 */

export class SharedReads {
  readonly #running = new Map<string, Promise<boolean>>();
  readonly #next = new Map<string, Promise<boolean>>();

  /** Returns false only if a `read` that began after this call has returned that. */
  isDone(key: string, read: () => Promise<boolean>): Promise<boolean> {
    return this.#next.getOrInsertComputed(key, () => this.#readNext(key, read));
  }

  async #readNext(key: string, read: () => Promise<boolean>): Promise<boolean> {
    const wasDone = await this.#running.get(key)?.catch(() => false);
    this.#next.delete(key);
    if (wasDone) return true;
    const running = read().finally(() => this.#running.delete(key));
    this.#running.set(key, running);
    return running;
  }
}
