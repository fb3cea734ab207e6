// Asks the API every 2 s while the page is visible, and follows the URL.
//
// One rule decides whether a section is current: its last request has succeeded, and since then it
// has missed no turn, the server has answered, and for a section about locks, it has served.
// Any other section keeps its rows, and is marked as old.

import { byId } from "./dom.js";
import * as views from "./views.js";

const PERIOD = 2000;
const JOBS_PERIOD = 5000; // the jobs cost the servers a read of all records and the whole history
const SILENCE = 3000; // the server's own figures need no other server, and come far sooner
const INSPECTION_TIMEOUT = 10000; // an inspection may wait for other servers, and for its turn

let chosen = null; // the name of the open lock

class Refusal extends Error {
  isRefusal = true;

  constructor(status, text) {
    super(text.trim());
    this.status = status;
  }
}

// Returns the answer, and the server's time. An error has a message for the operator.
const ask = async (path, timeout) => {
  const signal = AbortSignal.timeout(timeout);
  try {
    const response = await fetch(path, { signal });
    if (!response.ok) throw new Refusal(response.status, await response.text());
    const isJson = response.headers.get("content-type")?.includes("json");
    const answer = await (isJson ? response.json() : response.text());
    return { answer, at: Date.parse(response.headers.get("date")) / 1000 };
  } catch (error) {
    if (error.isRefusal) throw error;
    const message = signal.aborted ? `no answer within ${timeout / 1000} s` : "no connection";
    throw new Error(message, { cause: error });
  }
};

// A request that is repeated, and the section that shows its answer.
class Source {
  last = null; // the last answer, with its time and path
  error = null; // of the last request
  problem = null; // why the section is not current; only an answer clears it

  // `path` returns what to ask now, if anything.
  constructor(id, path, show, timeout = INSPECTION_TIMEOUT) {
    Object.assign(this, { section: byId(id)?.closest("section"), path, show, timeout });
  }

  get current() {
    return this.problem ? undefined : this.last?.answer;
  }

  clear() {
    this.last = null;
    this.show();
  }

  async refresh() {
    const path = this.path();
    if (!path) return;
    let last = null;
    let error = null;
    try {
      // A request that is known to fail would only delay the next one.
      if (!ofLocks.includes(this) || !obstacle()) last = await ask(path, this.timeout);
      if (last && path === this.path()) {
        views.setServerTime(last.at);
        this.show(last.answer);
        this.last = { ...last, path };
        this.problem = null;
      }
    } catch (failure) {
      error = failure;
    }
    if (path !== this.path()) return;
    this.error = error;
    if (error || !last) {
      this.problem = error?.message ?? obstacle();
      if (this.last?.path !== path) this.clear();
    }
    showFreshness();
  }
}

// Paths are relative, so that the page works behind the path prefix of a proxy.
const api = (name, query = {}) => `api/v1/${name}?${new URLSearchParams(query)}`;
const listing = (name, query) => () => api(name, { ...query, prefix: byId("prefix").value });
const ofChosen = (name) => () => chosen && api(name, { name: chosen });

// A status may take seconds, so the server's own figures are what finds a hung or cut-off server.
const readiness = new Source(null, () => "readyz", () => {}, SILENCE);
const showLatency = (periods) => views.showLatency(periods, isServing());
const latency = new Source("latency", () => api("latency"), showLatency, SILENCE);
const events = new Source("events", () => api("events"), views.showEvents, SILENCE);
const status = new Source("servers", () => api("status"), views.showServers);
const ofServer = [latency, events, status];

const historyIn = (id, path) => new Source(id, path, (it) => views.showHistory(id, it));
const deadlocks = new Source("deadlocks", () => api("deadlocks"), views.showDeadlocks);
const locks = new Source("locks", listing("locks", { records: false }), views.showLocks);
const jobs = new Source("jobs", listing("jobs"), views.showJobs);
const history = historyIn("history", listing("history"));
const lock = new Source("lock", ofChosen("lock"), (it) => views.showLock(chosen ?? "", it));
const lockHistory = historyIn("lock-history", ofChosen("history"));
const ofLocks = [deadlocks, locks, jobs, history, lock, lockHistory];

const silence = () => (
  ofServer.find((it) => it.error)?.error ?? (readiness.error?.isRefusal ? null : readiness.error)
);
// The answer has a line for each server of the process, and `lockd dev` may have several.
const isUnready = () => readiness.error?.status === 503 && !/^ready/m.test(readiness.error.message);
const isServing = () => !isUnready() && status.current?.serves !== false;
const obstacle = () => silence()?.message ?? (isServing() ? null : "lockd does not serve here");

const showFreshness = () => {
  for (const source of ofServer) source.problem = silence()?.message ?? source.problem;
  for (const source of ofLocks) source.problem = obstacle() ?? source.problem;
  for (const { section, problem, last } of [...ofServer, ...ofLocks]) {
    views.showProblem(section, problem, last?.at);
  }
  views.showBanner({
    silence: silence(),
    isServing: isServing(),
    status: status.current,
    // A search that fails does not end a deadlock.
    search: obstacle() ? undefined : { ...deadlocks.last?.answer, error: deadlocks.error },
  });
};

const nextEvent = (target, name) => new Promise((resolve) => {
  target.addEventListener(name, resolve, { once: true });
});

// Refreshes its sources in turn. Requests that hang would otherwise take all of the browser's six
// connections, and the server would seem not to answer.
class Poller {
  #pause = new AbortController();

  constructor(sources, period = PERIOD) {
    Object.assign(this, { sources, period });
  }

  // Resolves after the first round.
  async start() {
    while (document.hidden) {
      for (const source of this.sources) source.problem = "the page was hidden";
      showFreshness();
      await nextEvent(document, "visibilitychange");
    }
    this.#pause = new AbortController();
    const woken = nextEvent(this.#pause.signal, "abort");
    for (const source of this.sources) await source.refresh();
    const due = new Promise((resolve) => setTimeout(resolve, this.period));
    Promise.race([woken, due]).then(() => this.start());
  }

  // Begins the next round as soon as this one has ended.
  wake() {
    this.#pause.abort();
  }
}

// Each has its own pace: a listing may hang just when the status matters most.
const ownPoller = new Poller([readiness, latency, events]);
const statusPoller = new Poller([status]);
const listPollers = [new Poller([deadlocks, locks, history]), new Poller([jobs], JOBS_PERIOD)];
const panelPoller = new Poller([lock, lockHistory]);

const choose = (name) => {
  if (name === chosen) return;
  chosen = name;
  byId("panel").hidden = !name;
  byId("panel").scrollTop = 0;
  for (const source of panelPoller.sources) {
    source.problem = null;
    source.clear();
  }
  showFreshness();
  panelPoller.wake();
};

const followUrl = () => {
  const linked = new URLSearchParams(location.search);
  byId("prefix").value = linked.get("prefix") ?? "";
  views.showFilter(byId("prefix").value);
  for (const poller of listPollers) poller.wake();
  choose(linked.get("lock") || null);
};

// Returns a URL with the prefix and the open lock, for a reload and for others.
const currentUrl = () => {
  const url = new URL(location);
  const values = Object.entries({ prefix: byId("prefix").value, lock: chosen });
  url.search = new URLSearchParams(values.filter(([, value]) => value));
  url.hash = ""; // an earlier anchor would lead away from these
  return url;
};

const navigate = (name) => {
  if (name === chosen) return;
  choose(name);
  window.history.pushState(null, "", currentUrl());
};

const isInView = (element) => {
  const { top, bottom, height } = element.getBoundingClientRect();
  const covered = Math.max(0, byId("banner").getBoundingClientRect().bottom);
  return height > 0 && top >= covered && bottom <= innerHeight;
};

document.addEventListener("click", ({ target }) => {
  if (target.dataset.name == null) return;
  navigate(target.dataset.name);
  byId("lock-title").focus();
});
// The focus returns to the lock's name, or else to something that is in view too.
byId("close").addEventListener("click", () => {
  const name = chosen;
  navigate(null);
  const inView = [...document.querySelectorAll("nav a, main :is(button, input)")].filter(isInView);
  (inView.find((it) => it.dataset.name === name) ?? inView[0])?.focus({ preventScroll: true });
});
// In the filter, Escape clears the text.
document.addEventListener("keydown", ({ key, target }) => {
  if (key === "Escape" && chosen && !target.value) byId("close").click();
});
// The panel ends the document, so Tab would lead from there to the top of the page.
byId("panel-end").addEventListener("focus", () => byId("close").focus());
// Shift+Tab would lead from the panel's first button to the end of the page, and scroll there.
byId("close").addEventListener("keydown", (event) => {
  if (event.key !== "Tab" || !event.shiftKey) return;
  event.preventDefault();
  [...byId("panel").querySelectorAll("button")].at(-1).focus();
});
byId("prefix").addEventListener("input", () => {
  window.history.replaceState(null, "", currentUrl());
  followUrl();
});
window.addEventListener("popstate", followUrl);
document.addEventListener("visibilitychange", showFreshness);
// The banner may stay on the screen, and must not cover what the browser scrolls to.
new ResizeObserver(() => {
  document.documentElement.style.setProperty("--banner", `${byId("banner").offsetHeight}px`);
}).observe(byId("banner"));

followUrl();
showFreshness();
statusPoller.start();
await ownPoller.start();
await Promise.all([...listPollers, panelPoller].map((it) => it.start()));
// The browser has followed the URL's anchor while the tables were empty, so that is done again.
byId(location.hash.slice(1))?.scrollIntoView();
