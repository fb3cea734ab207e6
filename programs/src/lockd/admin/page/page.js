// Shows what the API says, every 2 s while the page is visible. All text goes through textContent,
// as names of locks and sessions come from clients.
"use strict";

const PERIOD = 2000;
const byId = (id) => document.getElementById(id);
let chosen = null; // the lock whose queue is shown

const ask = async (path) => {
  const answer = await fetch(path, { signal: AbortSignal.timeout(10000) });
  if (!answer.ok) throw new Error((await answer.text()).trim());
  return answer.json();
};

const cell = (content, header) => {
  const made = document.createElement(header ? "th" : "td");
  if (header) made.scope = "row";
  if (content instanceof Node) made.append(content);
  else made.textContent = content ?? "-";
  return made;
};

const row = (cells, state) => {
  const made = document.createElement("tr");
  if (state) made.dataset.state = state;
  made.append(...cells.map((content, index) => cell(content, index === 0)));
  return made;
};

const items = (texts) => texts.map((text) => {
  const made = document.createElement("li");
  made.textContent = text;
  return made;
});

// Roughly how long, in the largest unit that fits twice.
const span = (seconds) => {
  if (seconds == null) return "-";
  const units = [[86400, "d"], [3600, "h"], [60, "min"], [1, "s"]];
  const [size, unit] = units.find(([size]) => seconds >= 2 * size) ?? [1, "s"];
  return `${Math.max(0, Math.floor(seconds / size))} ${unit}`;
};

const since = (moment) => (moment == null ? "-" : span(Date.now() / 1000 - moment));
const micros = (us) => (us < 1000 ? `${us.toFixed(0)} us` : `${(us / 1000).toFixed(1)} ms`);
const who = (entry) => entry.session_name ?? `${entry.client}/${entry.session}`;
const mode = (entry) => (entry.mode === "permits" ? `1 of ${entry.permits}` : entry.mode);

const showBanner = (state, verdict, messages) => {
  byId("banner").dataset.state = state;
  // Screen readers announce each change, so only changes are made.
  if (byId("verdict").textContent !== verdict) byId("verdict").textContent = verdict;
  byId("messages").replaceChildren(...items(messages));
};

const showStatus = (status) => {
  const messages = status.messages.slice();
  const verdict = messages.pop();
  const answers = status.servers.some((it) => ["primary", "leader"].includes(it.role));
  const state = status.whole ? "whole" : answers ? "degraded" : "broken";
  showBanner(state, verdict, messages);
  document.title = `${status.whole ? "whole" : "NOT whole"} - lockd`;
  const lastOp = Math.max(...status.servers.map((it) => it.op ?? 0));
  const columns = byId("servers").tHead.rows[0].cells.length;
  byId("servers").tBodies[0].replaceChildren(...status.servers.map((it) => {
    const name = `${it.server} ${it.address}`;
    if (!it.reachable) {
      const unknown = Array(columns - 2).fill("-");
      return row([name, "unreachable", ...unknown], "broken");
    }
    const days = it.certificate_seconds == null ? "-" : `${span(it.certificate_seconds)} left`;
    return row([
      name, it.role + (it.alone ? " (alone)" : ""), it.in_sync ? "yes" : "no",
      it.view ?? it.member?.term, lastOp - it.op, it.clients, it.locks, it.waiters,
      `${(it.state_bytes / 1048576).toFixed(1)} MiB`, span(it.uptime_seconds), it.version, days,
    ], it.in_sync ? "" : "degraded");
  }));
};

const showLocks = ({ locks, truncated }) => {
  locks.sort((one, other) => other.waiters - one.waiters);
  byId("count").textContent = truncated
    ? `The ${locks.length} most contended. Enter a name prefix to see others.`
    : `${locks.length}`;
  byId("locks").tBodies[0].replaceChildren(...locks.map((lock) => {
    const open = document.createElement("button");
    open.type = "button";
    open.textContent = lock.name;
    open.dataset.name = lock.name;
    const [first, ...others] = lock.holders;
    // A listing has at most four holders of a lock.
    const count = others.length < 3 ? others.length : `at least ${others.length}`;
    const more = others.length ? ` and ${count} more` : "";
    const holder = first ? who(first) + more : "nobody, by `lock`";
    return row([open, lock.waiters, holder, since(first?.since), first?.token]);
  }));
};

const showLock = (lock) => {
  byId("lock").hidden = !lock;
  if (!lock) return;
  const held = lock.state === "free" ? "free" : `held, ${lock.waiters} waiting`;
  byId("lock-title").textContent = `${lock.name} is ${held}`;
  const entry = (place) => (it, index) => row([
    place ?? `waits, ${index + 1}`, who(it), it.address, mode(it), since(it.since), it.token,
  ]);
  const rows = [...lock.holders.map(entry("holds")), ...lock.queue.map(entry())];
  byId("lock").querySelector("tbody").replaceChildren(...rows);
};

const showDeadlocks = ({ deadlocks, truncated }) => {
  byId("deadlocks").hidden = !deadlocks.length && !truncated;
  const edge = (it) => `${who(it)} waits for ${it.waits_for}`;
  const texts = deadlocks.map((cycle) => cycle.map(edge).join("; "));
  if (truncated) texts.push("The search was incomplete: there are too many locks or waiters.");
  byId("deadlocks").querySelector("ul").replaceChildren(...items(texts));
};

const showLatency = (periods) => {
  const busy = periods.filter((it) => it.calls);
  if (!busy.length) return;
  byId("chart").toggleAttribute("hidden", busy.length < 2);
  const top = Math.max(...busy.map((it) => it.p99_us));
  const last = busy.at(-1);
  byId("latency").textContent = `Median ${micros(last.median_us)}, 99 % within ` +
    `${micros(last.p99_us)}, ${Math.round(last.calls / 10)} calls/s. ` +
    `The dashed line is the 99 %, at most ${micros(top)}.`;
  const point = (value) => (it) => {
    const x = 900 - 10 * (periods.length - 1 - periods.indexOf(it));
    return `${x},${118 - (115 * it[value]) / top}`;
  };
  byId("p99").setAttribute("points", busy.map(point("p99_us")).join(" "));
  byId("median").setAttribute("points", busy.map(point("median_us")).join(" "));
};

const showEvents = (events) => {
  const rows = events.map((event) => {
    const { timestamp, level, message, target, ...fields } = event;
    const details = Object.entries(fields).map(([name, value]) => `${name}=${value}`);
    const time = new Date(timestamp).toLocaleTimeString();
    return row([time, level.toLowerCase(), [message, ...details].join(" ")]);
  });
  byId("events").tBodies[0].replaceChildren(...rows);
};

// Replacing a row takes the focus away, so it is put back.
const keepFocus = async (show) => {
  const name = document.activeElement?.dataset?.name;
  show();
  if (name == null) return;
  const same = [...document.querySelectorAll("#locks button")].find((it) => it.dataset.name === name);
  same?.focus({ preventScroll: true });
};

const refreshLock = async () => {
  const name = chosen;
  const lock = name == null ? null : await ask(`/api/v1/lock?name=${encodeURIComponent(name)}`);
  if (name === chosen) showLock(lock);
};

const refresh = async () => {
  try {
    showStatus(await ask("/api/v1/status"));
  } catch (error) {
    showBanner("broken", "This server does not answer. What follows is old.", [error.message]);
    return;
  }
  const prefix = encodeURIComponent(byId("prefix").value);
  await Promise.allSettled([
    ask(`/api/v1/locks?prefix=${prefix}`).then((locks) => keepFocus(() => showLocks(locks))),
    ask("/api/v1/deadlocks").then(showDeadlocks),
    ask("/api/v1/latency").then(showLatency),
    ask("/api/v1/events").then(showEvents),
    refreshLock(),
  ]);
};

byId("locks").addEventListener("click", async (event) => {
  if (event.target.dataset.name == null) return;
  chosen = event.target.dataset.name;
  await refreshLock();
  byId("lock-title").focus();
});
byId("close").addEventListener("click", () => {
  const name = chosen;
  chosen = null;
  showLock(null);
  const open = [...document.querySelectorAll("#locks button")].find((it) => it.dataset.name === name);
  (open ?? byId("prefix")).focus();
});

const repeat = async () => {
  if (!document.hidden) await refresh();
  setTimeout(repeat, PERIOD);
};
byId("prefix").addEventListener("input", refresh);
document.addEventListener("visibilitychange", () => document.hidden || refresh());
repeat();
