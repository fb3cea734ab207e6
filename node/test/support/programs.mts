/** Child processes and directories that end with their test. */

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { after, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

export type Env = Record<string, string>;

/** Far longer than anything here takes, even on a busy machine. */
export const PATIENCE = { timeout: 400_000 };

/** The directory of package.json. The tests run compiled, in its `build/`. */
export const PACKAGE = join(import.meta.dirname, "..");

// The caller's settings must not reach the clients of a test.
for (const name of Object.keys(process.env).filter((it) => it.startsWith("LOCK_"))) {
  Reflect.deleteProperty(process.env, name);
}

const root = mkdtempSync(join(tmpdir(), "lockservice-"));
after(() => {
  rmSync(root, { recursive: true, force: true, maxRetries: 5 });
});

export function temporaryDirectory(): string {
  return mkdtempSync(join(root, "t"));
}

/** Returns the first truthy result of `condition`. */
export async function until<T>(condition: () => T | Promise<T>) {
  const deadline = Date.now() + PATIENCE.timeout / 2;
  for (;;) {
    const result = await condition();
    if (result) return result as Exclude<T, false | undefined>;
    assert.ok(Date.now() < deadline, `still false: ${String(condition)}`);
    await sleep(100);
  }
}

export class Program {
  readonly child;
  stderr = "";
  readonly #lines;
  readonly #closed;

  constructor(t: TestContext, path: string, args: string[], options: { env?: Env; cwd?: string }) {
    // With the runner's variable, a child would take itself for a test.
    const env = { ...process.env, NODE_TEST_CONTEXT: undefined, ...options.env };
    this.child = spawn(path, args, { env, cwd: options.cwd ?? PACKAGE });
    this.#closed = once(this.child, "close");
    this.#lines = createInterface(this.child.stdout)[Symbol.asyncIterator]();
    this.child.stderr.setEncoding("utf8").on("data", (text: string) => (this.stderr += text));
    t.after(async () => {
      this.child.kill("SIGKILL");
      await this.#closed;
    });
  }

  /** Runs a module that has `locks`, a client of `urls`. */
  static script(t: TestContext, urls: string[], leaseMs: number, source: string): Program {
    const module = `import { Client } from "lockservice";
      const locks = new Client({ leaseMs: ${leaseMs}, timeoutMs: 60_000 }); ${source}`;
    const args = ["--input-type=module", "--eval", module];
    return new Program(t, process.execPath, args, { env: { LOCK_URLS: urls.join() } });
  }

  async line(): Promise<string> {
    const next = await this.#lines.next();
    if (!next.done) return next.value;
    await this.#closed;
    assert.fail(`the program has ended: ${this.stderr}`);
  }

  /** Waits for the exit with `code`, and returns the rest of the output. */
  async finish(code = 0): Promise<string> {
    const lines = await Array.fromAsync(this.#lines);
    await this.#closed;
    assert.equal(this.child.exitCode, code, lines.join("\n") + this.stderr);
    return lines.join("\n");
  }
}
