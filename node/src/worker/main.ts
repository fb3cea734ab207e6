/** The worker thread: runs the tasks, and sends their reports in one batch for each turn. */

import tls from "node:tls";
import { workerData } from "node:worker_threads";

import { adoptClock } from "../clock";
import type { Cleanup, Command, FromWorker, Order, Report, ToWorker } from "../messages";
import type { Settings } from "../settings";
import type { WorkerData } from "../thread";
import { CLEANUP_MS } from "../timing";
import { Contenders } from "./contenders";
import { Servers } from "./failover";
import { failure, Hold } from "./hold";
import { observe } from "./observe";
import { SessionPool } from "./pool";

/** How often the worker frees what its clients no longer need. */
const SWEEP_MS = 10_000;

interface Task {
  /** The pool is kept while a task has it. */
  pool: SessionPool;
  /** Unset for an observer. */
  hold?: Hold;
  command: (command: Command) => void;
  done: Promise<void>;
}

/** What the clients share whose settings are equal but for their names. */
interface Service {
  servers: Servers;
  locks: Map<string, Contenders>;
  /** Whether it has had a task or a session since the last sweep. */
  wasUsed: boolean;
}

/** What the clients share whose settings are equal. */
interface Client {
  service: Service;
  pool: SessionPool;
  isOpen: boolean;
}

const { port, clock, stopped, minTlsVersion } = workerData as WorkerData;
const services = new Map<string, Service>();
const clients = new Map<string, Client>();
const tasks = new Map<number, Task>();
const reports: FromWorker = [];
const cleanups = new Set<Promise<void>>();

adoptClock(clock);
tls.DEFAULT_MIN_VERSION = minTlsVersion;
setInterval(sweep, SWEEP_MS);

port.on("message", (message: ToWorker) => {
  if (message === "stop") return void stop();
  if ("cleanup" in message) return void cleanUp(message.cleanup);
  if ("closed" in message) {
    const client = clients.get(message.closed);
    if (client !== undefined) client.isOpen = false;
    return;
  }
  const [number, content] = message;
  if (typeof content === "string") tasks.get(number)?.command(content);
  else start(number, content);
});

function flush(): void {
  port.postMessage(reports.splice(0));
}

function start(number: number, order: Order): void {
  const report = (report: Report) => {
    if (reports.length === 0) setImmediate(flush);
    reports.push([number, report]);
  };
  const client = clientOf(order.settings);
  client.isOpen = true;
  client.service.wasUsed = true;
  const task =
    order.type === "acquire"
      ? startHold(client, order, report)
      : startObserver(client, order, report);
  tasks.set(number, task);
  void task.done.then(() => tasks.delete(number));
}

function startHold(
  { service, pool }: Client,
  { terms, waited }: Order & { type: "acquire" },
  report: (it: Report) => void,
): Task {
  const { name } = terms.parameters;
  const contenders = service.locks.getOrInsertComputed(name, () => new Contenders());
  contenders.requests++;
  const hold = new Hold(pool, contenders, terms, report);
  const done = hold.run(waited).then(() => {
    if (--contenders.requests === 0) service.locks.delete(name);
  });
  return { pool, hold, command: hold.command.bind(hold), done };
}

function startObserver(
  { pool }: Client,
  { name, version }: Order & { type: "observe" },
  report: (it: Report) => void,
): Task {
  const aborter = new AbortController();
  const done = observe(pool.servers, name, version, aborter.signal)
    .catch(failure)
    .then((outcome) => {
      report({ type: "ended", outcome });
    });
  return { pool, command: aborter.abort.bind(aborter), done };
}

function clientOf(json: string): Client {
  const known = clients.get(json);
  if (known !== undefined) return known;
  const settings = JSON.parse(json) as Settings;
  const key = JSON.stringify({ ...settings, name: undefined });
  const service = services.getOrInsertComputed(key, () => ({
    servers: new Servers(settings),
    locks: new Map(),
    wasUsed: true,
  }));
  const client = { service, pool: new SessionPool(service.servers, settings.name), isOpen: true };
  clients.set(json, client);
  return client;
}

async function cleanUp({ settings, mayHaveWork }: Cleanup): Promise<void> {
  const pool = clients.get(settings)?.pool;
  if (pool === undefined) return;
  if (!mayHaveWork) pool.deferSpared();
  const cleanup = pool.servers.tryDeferred(CLEANUP_MS);
  cleanups.add(cleanup);
  await cleanup;
  cleanups.delete(cleanup);
}

/** A program may give each of its jobs a client with a name or a timeout of its own. */
function sweep(): void {
  forgetClients();
  const needed = new Set(clients.values().map((client) => client.service));
  for (const [key, service] of services) {
    if (service.wasUsed) {
      service.wasUsed = false;
    } else if (needed.has(service)) {
      service.servers.closeIdleConnections(1);
    } else {
      service.servers.closeIdleConnections(0);
      services.delete(key);
    }
  }
}

function forgetClients(): void {
  const used = new Set(tasks.values().map((task) => task.pool));
  for (const [json, { service, pool, isOpen }] of clients) {
    if (!pool.isEmpty || used.has(pool)) service.wasUsed = true;
    else if (!isOpen) clients.delete(json);
  }
}

/**
 * Finishes the recordings, frees all locks that are not abandoned, and ends this thread. A process
 * that exits waits on `stopped`.
 */
async function stop(): Promise<void> {
  const closeSessions = () => Promise.all(clients.values().map(({ pool }) => pool.close()));
  const ending = Array.from(tasks.values()).filter(({ hold }) => !hold?.isAbandoned);
  for (const task of ending) if (!task.hold?.outlastsStop) task.command("cancel");
  await closeSessions();
  await Promise.all(ending.map((task) => task.done));
  // A task may have been opening another one.
  await closeSessions();
  await Promise.all(cleanups);
  Atomics.store(stopped, 0, 1);
  Atomics.notify(stopped, 0);
  process.exit();
}
