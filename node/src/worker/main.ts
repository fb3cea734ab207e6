/** The worker thread: runs each task until its session is closed, and then closes its port. */

import { type MessagePort, parentPort } from "node:worker_threads";

import type { Command, Order, Report } from "../messages";
import type { Settings } from "../settings";
import { Servers } from "./failover";
import { failure, Hold } from "./hold";
import { observe } from "./observe";

/** Clients with equal settings share their connections. */
const serversBySettings = new Map<string, Servers>();

/** The tasks that run, by what ends them. The reason of an abort is the `Command`. */
const tasks = new Map<AbortController, Promise<void>>();

parentPort?.on("message", (message: { order: Order; port: MessagePort } | Int32Array) => {
  if (message instanceof Int32Array) void cancelAll(message);
  else start(message.order, message.port);
});

function start(order: Order, port: MessagePort): void {
  const ending = new AbortController();
  const report = (report: Report) => {
    port.postMessage(report);
  };
  port.on("message", (command: Command) => {
    ending.abort(command);
  });
  const task = run(order, ending.signal, report)
    .catch((error: unknown) => {
      report(failure(error));
    })
    .finally(() => {
      tasks.delete(ending);
      port.close();
    });
  tasks.set(ending, task);
}

async function run(order: Order, end: AbortSignal, report: (it: Report) => void): Promise<void> {
  const servers = serversOf(order.settings);
  if (order.type === "acquire") await new Hold(servers, order, end, report).run();
  else report(await observe(servers, order, end));
}

function serversOf(settings: Settings): Servers {
  const key = JSON.stringify({ ...settings, name: undefined });
  const servers = serversBySettings.get(key) ?? new Servers(settings);
  serversBySettings.set(key, servers);
  return servers;
}

/** Frees all locks of a process that exits, whose thread waits on `done`. */
async function cancelAll(done: Int32Array): Promise<void> {
  for (const ending of tasks.keys()) ending.abort("cancel" satisfies Command);
  await Promise.all(tasks.values());
  Atomics.store(done, 0, 1);
  Atomics.notify(done, 0);
}
