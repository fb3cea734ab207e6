// Shows what the API says, every 2 s while the page is visible. All text goes through textContent,
// as names and values come from clients.
"use strict";

const PERIOD = 2000;
const JOBS_PERIOD = 5000; // the jobs cost the servers a read of all records and the whole history
const SILENCE = 3000; // the server's own figures need no other server, and come far sooner
const INSPECTION_TIMEOUT = 10000; // an inspection may wait for other servers, and for its turn
const LISTED_HOLDERS = 4; // a listing has at most this many holders of a lock
const LISTED_VALUE = 60; // characters of a value in the listing; the lock's own table has all
const LISTED_NAME = 100; // characters of a name or key in a table; its tooltip has all
const byId = (id) => document.getElementById(id);
const linked = new URLSearchParams(location.search);
let chosen = linked.get("lock") || null; // the lock whose queue is shown
let search = { deadlocks: [], truncated: false }; // the last search for deadlocks
let last = null; // the last status; null while this server does not answer
let serverTime = 0; // in seconds, at the last answer; the browser's clock may be wrong

class Refusal extends Error {}

const ask = async (path, timeout = INSPECTION_TIMEOUT) => {
  const answer = await fetch(path, { signal: AbortSignal.timeout(timeout) });
  serverTime = Date.parse(answer.headers.get("date")) / 1000;
  if (!answer.ok) throw new Refusal((await answer.text()).trim());
  return answer.json();
};

// As `lockc` does: invisible characters could hide or reorder the text around them.
const ESCAPES = { "\n": "\\n", "\r": "\\r", "\t": "\\t" };
const escaped = (text) => String(text).replace(
  /[\p{C}\p{Zl}\p{Zp}]/gu,
  (it) => ESCAPES[it] ?? `\\u{${it.codePointAt(0).toString(16)}}`,
);

const abridged = (text) => {
  const characters = [...text];
  return characters.length > LISTED_VALUE ? `${characters.slice(0, LISTED_VALUE).join("")}…` : text;
};

// An element with a name. A long one loses its middle, as names differ at either end.
const named = (tag, name) => {
  const made = document.createElement(tag);
  const characters = [...escaped(name)];
  if (characters.length > LISTED_NAME) {
    made.title = escaped(name);
    characters.splice(LISTED_NAME / 2, characters.length - LISTED_NAME, "…");
  }
  // A narrow column breaks a name after a slash, rather than within a word.
  for (const part of characters.join("").split(/(?<=\/)/)) {
    made.append(part, document.createElement("wbr"));
  }
  return made;
};

// A sentence of the servers, which put commands between backticks.
const prose = (text) => {
  const made = document.createElement("span");
  made.append(...escaped(text).split(/`([^`]+)`/).map((part, index) => (
    index % 2 ? Object.assign(document.createElement("code"), { textContent: part }) : part
  )));
  return made;
};

const cell = (content, header) => {
  const made = document.createElement(header ? "th" : "td");
  if (header) made.scope = "row";
  if (content instanceof Node) made.append(content);
  else made.textContent = escaped(content ?? "-");
  return made;
};

const row = (cells, state) => {
  const made = document.createElement("tr");
  if (state) made.dataset.state = state;
  made.append(...cells.map((content, index) => cell(content, index === 0)));
  return made;
};

// Gives a row the key by which `reconcile` knows it when its cells change.
const keyed = (key, made) => Object.assign(made, { key });
const keyOf = (element) => element.key ?? element.textContent;

// Updates the cells of `old` that differ from those of `made`. Returns the element to show.
const patched = (old, made) => {
  if (old?.isEqualNode(made)) return old;
  if (!old?.cells) return made;
  if (made.dataset.state) old.dataset.state = made.dataset.state;
  else delete old.dataset.state;
  for (const [index, fresh] of [...made.cells].entries()) {
    if (!old.cells[index].isEqualNode(fresh)) old.cells[index].replaceWith(fresh);
  }
  return old;
};

// Makes `parent` show `children`. Replacing or moving a node ends a selection in it, so unchanged
// cells stay, and the other rows move around a selected one.
const reconcile = (parent, children) => {
  const selection = getSelection();
  const selected = new Set([...parent.children].filter((it) => selection.containsNode(it, true)));
  const unused = new Map([...parent.children].map((it) => [keyOf(it), it]));
  const wanted = new Set(children.map((made) => {
    const old = unused.get(keyOf(made));
    unused.delete(keyOf(made));
    return patched(old, made);
  }));
  for (const old of [...parent.children]) if (!wanted.has(old)) old.remove();
  let next = parent.firstChild;
  for (const child of wanted) {
    while (selected.has(child) && child.isConnected && next !== child) {
      next = next.nextSibling;
      next.previousSibling.remove();
    }
    if (child === next) next = next.nextSibling;
    else parent.insertBefore(child, next);
  }
};

const showRows = (id, rows) => reconcile(byId(id).querySelector("tbody"), rows);

// Setting the same text again would end a selection in it.
const showText = (id, text) => {
  if (byId(id).textContent !== text) byId(id).textContent = text;
};

const items = (texts) => texts.map((text) => {
  const made = document.createElement("li");
  made.append(prose(text));
  return made;
});

// Roughly how long, in the largest unit that fits twice.
const span = (seconds) => {
  if (seconds == null) return "-";
  if (seconds < 1) return "< 1 s"; // the servers count whole seconds
  const units = [[86400, "d"], [3600, "h"], [60, "min"], [1, "s"]];
  const [size, unit] = units.find(([size]) => seconds >= 2 * size) ?? [1, "s"];
  return `${Math.floor(seconds / size)} ${unit}`;
};

const since = (moment) => (moment == null ? "-" : span(serverTime - moment));
const date = (moment) => new Date(moment * 1000).toLocaleString();
const askedAt = (grant) => grant.since - (grant.waited_seconds ?? 0);
const micros = (us) => (us < 1000 ? `${us.toFixed(0)} us` : `${(us / 1000).toFixed(1)} ms`);
const who = (entry) => entry.session_name ?? `${entry.client}/${entry.session}`;
const FOREVER = 36500 * 86400; // the `retained_seconds` of a record that never ends
const timeLeft = (seconds) => (seconds === FOREVER ? " forever" : `, ${span(seconds)} left`);
const retention = (entry) => (
  entry?.is_left ? `retained${timeLeft(entry.retained_seconds)}` : undefined
);
const mode = (entry) => {
  if (entry.mode !== "permits") return entry.mode;
  return `pool of ${entry.permits}${entry.weight ? `, weight ${entry.weight}` : ""}`;
};

// How full a pool is. Undefined for other locks.
const usage = (holders, isPartial) => {
  const limit = Math.min(...holders.map((it) => it.permits ?? Infinity));
  if (limit === Infinity) return undefined;
  const used = holders.reduce((sum, it) => sum + (it.weight ?? 1), 0);
  return `${isPartial && used < limit ? "at least " : ""}${used} of ${limit} permits in use`;
};

const edgesAt = (name) => search.deadlocks.flat().filter((it) => it.waits_for === name);

const mark = (cell, text) => {
  const badge = document.createElement("span");
  badge.className = "badge";
  badge.textContent = text;
  cell.append(badge);
};

// A row that is marked if it is part of a deadlock, and not by colour alone, or if its holder has
// finished, and only a retention holds the lock.
const lockRow = (cells, isDeadlocked, holder) => {
  const made = row(cells, isDeadlocked && "degraded");
  if (isDeadlocked) mark(made.cells[0], "deadlock");
  if (retention(holder)) mark(made.cells[0], retention(holder));
  return made;
};

// Screen readers announce each change, so only changes are made.
const announce = (id, text) => {
  const made = prose(text);
  if (byId(id).textContent !== made.textContent) byId(id).replaceChildren(made);
};

// Such a server cannot replace a peer whose host is lost.
const reachesNoIsolationAddress = ({ isolation_addresses: addresses = [] }) =>
  addresses.length > 0 && addresses.every((it) => it.problem !== null);

const showBanner = (state, verdict, messages, isAtRisk = false) => {
  const count = search.deadlocks.length;
  byId("banner").dataset.state = (count || isAtRisk) && state === "whole" ? "degraded" : state;
  announce("alarm", count ? `${count} possible deadlock${count > 1 ? "s" : ""}.` : "");
  announce("verdict", verdict);
  const incomplete = "The search for deadlocks was incomplete: too many locks or waiters.";
  reconcile(byId("messages"), items(messages.concat(search.truncated ? incomplete : [])));
  const whole = isAtRisk ? "at risk" : "whole";
  const health = { whole, degraded: "NOT whole", broken: "NOT serving here" }[state];
  document.title = `${count ? "possible deadlock - " : ""}${health} - lockd`;
};

// The header then stays on the screen, and all that follows it fades.
const showStale = (error) => {
  last = null;
  document.body.classList.add("stale");
  const problem = error instanceof Refusal ? "returns an error" : "does not answer";
  showBanner("broken", `This server ${problem}. What follows is old.`, [error.message]);
  document.title = "no answer - lockd";
};

const showStatus = (status) => {
  document.body.classList.remove("stale");
  const messages = status.messages.slice();
  const verdict = messages.pop();
  const state = status.whole ? "whole" : status.serves ? "degraded" : "broken";
  showBanner(state, verdict, messages, status.servers.some(reachesNoIsolationAddress));
  const isCluster = status.servers.some((it) => it.member);
  byId("server-title").textContent = isCluster ? "Member" : "Server";
  byId("view-title").textContent = isCluster ? "Term" : "View";
  const lastOp = Math.max(...status.servers.map((it) => it.op ?? 0));
  const columns = byId("servers").tHead.rows[0].cells.length;
  showRows("servers", status.servers.map((it) => {
    const name = isCluster ? it.member?.id ?? it.member_id : it.server;
    if (!it.reachable) {
      const unknown = Array(columns - 3).fill("-");
      return keyed(it.address, row([name, it.address, "unreachable", ...unknown], "broken"));
    }
    const left = it.certificate_seconds;
    const days = left === 0 ? "not valid" : left && `${span(left)} left`;
    const view = it.view == null ? it.member?.term : `${it.view}${it.view_primary}`;
    const role = it.member?.state ?? it.role + (it.alone ? " (alone)" : "");
    const isInSync = it.member?.up_to_date ?? it.in_sync;
    const made = row([
      name, it.address, role, isInSync ? "yes" : "no",
      view, it.cluster && lastOp - it.op, it.clients, it.locks, it.waiters,
      `${(it.state_bytes / 1048576).toFixed(1)} MiB`, span(it.uptime_seconds), it.version, days,
    ], isInSync ? "" : "degraded");
    if (status.own_addresses.includes(it.address)) mark(made.cells[0], "this page");
    return keyed(it.address, made);
  }));
};

// A button that shows the queue and the recent holders of a lock.
const opener = (name) => {
  const open = named("button", name);
  open.type = "button";
  open.dataset.name = name;
  return open;
};

const showLocks = ({ locks, truncated }) => {
  const deadlocked = new Set(search.deadlocks.flat().map((it) => it.waits_for));
  const isDeadlocked = (lock) => deadlocked.has(lock.name);
  locks.sort((a, b) => isDeadlocked(b) - isDeadlocked(a) || b.waiters - a.waiters);
  byId("count").textContent = truncated
    ? `The ${locks.length} most contended of those searched. Enter a name prefix to see others.`
    : `${locks.length} held`;
  showRows("locks", locks.map((lock) => {
    const [first, ...others] = lock.holders;
    const isPartial = lock.holders.length >= LISTED_HOLDERS;
    const count = isPartial ? `at least ${others.length}` : others.length;
    const more = others.length ? ` and ${count} more` : "";
    const holder = first ? who(first) + more : prose("unowned, until `lockc unlock`");
    return keyed(lock.name, lockRow([
      opener(lock.name), lock.waiters, holder, first?.value && abridged(first.value),
      usage(lock.holders, isPartial) ?? first?.mode, since(first?.since), first?.token,
    ], isDeadlocked(lock), first));
  }));
};

// As `lockc jobs` does: the key, or "1h from 2031-04-05T01:00:00Z".
const occasion = ({ key, period, period_seconds: seconds }) => {
  if (key != null) return named("span", key);
  const units = [[86400, "d"], [3600, "h"], [60, "m"], [1, "s"]];
  const [size, unit] = units.find(([size]) => seconds % size === 0);
  const start = new Date(period * 1000).toJSON()?.replace(".000", "") ?? period;
  return `${seconds / size}${unit} from ${start}`;
};

// Names the first of `count` sessions, and counts the others.
const sessions = ([first], count) => {
  if (!first) return count || "-";
  return who(first) + (count > 1 ? ` and ${count - 1} more` : "");
};

const showJobs = ({ jobs, truncated }, note = "") => {
  const partial = "Jobs or their last successes may be missing. Enter a name prefix above, or " +
    "run `lockc jobs`.";
  byId("jobs").hidden = !jobs.length && !truncated && !note;
  announce("jobs-note", truncated ? partial : note);
  showRows("jobs", jobs.map((job) => {
    const success = job.last_success;
    const made = row([
      opener(job.name), `${since(success.at)} ago`, success.session_name ?? success.address,
      occasion(success), sessions(job.running, job.running.length),
      sessions(job.queue, job.waiters),
    ]);
    made.cells[1].title = date(success.at);
    return keyed(job.name, made);
  }));
};

const showLock = (lock) => {
  byId("lock").hidden = !lock;
  if (!lock) return;
  const used = usage(lock.holders, lock.truncated && !lock.queue.length);
  const held = ["held", used, `${lock.waiters} waiting`].filter(Boolean).join(", ");
  const state = lock.state === "free" ? "free" : held;
  showText("lock-title", `${escaped(lock.name)} is ${state}`);
  const edges = edgesAt(lock.name);
  const key = (it) => it.token ?? `${it.client}/${it.session}/${it.since}`;
  const entry = (place) => (it, index) => keyed(key(it), lockRow([
    place ?? `waits, ${index + 1}`, who(it), it.address, it.value, mode(it), since(it.since),
    it.token,
  ], edges.some((edge) => (place ? edge.token === it.token : edge.session === it.session)), it));
  const rows = [...lock.holders.map(entry("holds")), ...lock.queue.map(entry())];
  showRows("lock", rows);
};

// A dotted line for the wait, and a bar for the grant, on an axis from `start` to `end`.
const track = (grant, start, end) => {
  const share = (seconds) => `${(100 * seconds) / Math.max(1, end - start)}%`;
  const [made, waited, held] = ["track", "waited", "held"].map((name) => (
    Object.assign(document.createElement("div"), { className: name })
  ));
  waited.style.marginLeft = share(askedAt(grant) - start);
  waited.style.width = share(grant.waited_seconds ?? 0);
  held.style.width = share(grant.held_seconds);
  made.ariaHidden = "true"; // the other cells have its figures
  made.append(waited, held);
  return made;
};

const howEnded = ({ end, broken_by: by, reason }) => (
  end.replace("_", " ") + (by ? ` by ${by}` : "") + (reason ? `: ${reason}` : "")
);

const showHistory = ({ grants, complete_since: complete }, note) => {
  const start = Math.min(...grants.map(askedAt));
  const end = Math.max(...grants.map((it) => it.until));
  const title = chosen == null ? "Recent holders" : `Recent holders of ${escaped(chosen)}`;
  showText("history-title", title);
  announce("history-note", note ?? (grants.length
    ? `The newest first, complete since ${date(complete)}. Dotted line: waiting. Bar: holding.`
    : `No grant has ended since ${date(complete)}.`));
  byId("history").hidden = !grants.length;
  byId("history-range").textContent = grants.length ? span(end - start) : "";
  showRows("history", grants.toReversed().map((it) => keyed(`${it.token} ${it.name}`, row([
    opener(it.name), who(it), track(it, start, end), span(it.waited_seconds), span(it.held_seconds),
    date(it.until), howEnded(it),
  ], ["expired", "broken"].includes(it.end) && "degraded"))));
};

// Names the holders, as the table of locks does: a waiter may be a process inside the holder.
const showDeadlocks = () => {
  byId("deadlocks").hidden = !search.deadlocks.length;
  const rows = search.deadlocks.flatMap((cycle, number) => cycle.map((edge, index) => {
    const held = cycle.at(index - 1);
    const holder = held.held_by_name ?? `${held.held_by_client}/${held.held_by}`;
    return row([number + 1, opener(held.waits_for), holder, opener(edge.waits_for)], "degraded");
  }));
  showRows("deadlocks", rows);
};

const showLatency = (periods) => {
  const busy = periods.filter((it) => it.calls);
  const hasChart = busy.length > 1;
  byId("chart").toggleAttribute("hidden", !hasChart);
  if (!busy.length) {
    byId("latency").textContent = "No calls.";
    return;
  }
  const top = Math.max(...busy.map((it) => it.p99_us));
  const latest = busy.at(-1);
  const isCurrent = latest === periods.at(-1) && last?.serves;
  const ending = isCurrent ? `${(latest.calls / 10).toFixed(1)} calls/s` : `at ${date(latest.at)}`;
  const legend = ` Solid line: median. Dashed line: 99th percentile, at most ${micros(top)}.`;
  showText("latency", `Median ${micros(latest.median_us)}, 99 % within ` +
    `${micros(latest.p99_us)}, ${ending}.${hasChart ? legend : ""}`);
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
    const text = prose(message ?? "");
    text.append(escaped(["", ...details].join(" ")));
    return row([time, level.toLowerCase(), text]);
  });
  showRows("events", rows);
};

// Replacing a cell or moving a row takes the focus away, so it is put back.
const keepFocus = async (show) => {
  const name = document.activeElement?.dataset?.name;
  const table = document.activeElement?.closest("table");
  show();
  if (name == null || table.contains(document.activeElement)) return;
  const same = [...table.querySelectorAll("button")].find((it) => it.dataset.name === name);
  same?.focus({ preventScroll: true });
};

// The history of the chosen lock, or else of the locks with the prefix.
const refreshHistory = async () => {
  const query = () => new URLSearchParams(
    chosen == null ? { prefix: byId("prefix").value } : { name: chosen },
  ).toString();
  const asked = query();
  try {
    const history = await ask(`/api/v1/history?${asked}`);
    if (asked === query()) keepFocus(() => showHistory(history));
  } catch (error) {
    showHistory({ grants: [] }, `The history is not shown: ${error.message}`);
  }
};

const refreshLock = async () => {
  const name = chosen;
  if (name == null) return;
  try {
    const lock = await ask(`/api/v1/lock?name=${encodeURIComponent(name)}`);
    if (name === chosen) showLock(lock);
  } catch (error) {
    if (name !== chosen) return;
    byId("lock").hidden = false;
    showText("lock-title", escaped(`${name} is not shown: ${error.message}`));
    showRows("lock", []);
  }
};

// What is shown of locks that cannot be listed would pass for the present.
const hideLocks = (why) => {
  search = { deadlocks: [], truncated: false };
  showDeadlocks();
  showLock(null);
  showJobs({ jobs: [] });
  announce("count", `The locks are not shown: ${why}`);
  showRows("locks", []);
};

const refreshStatus = async () => {
  try {
    last = await ask("/api/v1/status");
  } catch (error) {
    showStale(error);
    return;
  }
  if (!last.serves) hideLocks("waiting for a server that can list them");
  showStatus(last);
};

// A status may take seconds, so these requests are the ones that find a hung server.
const refreshOwnFigures = async () => {
  try {
    showLatency(await ask("/api/v1/latency", SILENCE));
    showEvents(await ask("/api/v1/events", SILENCE));
  } catch (error) {
    showStale(error);
  }
};

const refreshLocks = async () => {
  if (!last?.serves) return;
  search = await ask("/api/v1/deadlocks").catch(() => search);
  if (last) showStatus(last);
  keepFocus(showDeadlocks);
  const prefix = encodeURIComponent(byId("prefix").value);
  await Promise.allSettled([
    ask(`/api/v1/locks?records=false&prefix=${prefix}`).then(
      (locks) => keepFocus(() => showLocks(locks)),
      (error) => last && hideLocks(error.message),
    ),
    refreshLock(),
    refreshHistory(),
  ]);
};

const refreshJobs = async () => {
  if (!last?.serves) return;
  const prefix = byId("prefix").value;
  try {
    const jobs = await ask(`/api/v1/jobs?prefix=${encodeURIComponent(prefix)}`);
    if (prefix === byId("prefix").value) keepFocus(() => showJobs(jobs));
  } catch (error) {
    if (last) showJobs({ jobs: [] }, `The jobs are not shown: ${error.message}`);
  }
};

// Keeps the prefix and the chosen lock in the URL, for a reload and for others.
const updateUrl = () => {
  const url = new URL(location);
  const values = Object.entries({ prefix: byId("prefix").value, lock: chosen });
  url.search = new URLSearchParams(values.filter(([, value]) => value));
  url.hash = ""; // an earlier anchor would lead away from these
  window.history.replaceState(null, "", url);
};

// The browser has followed the URL's anchor while the tables were empty, so that is done again.
const followUrl = () => {
  const target = byId(location.hash.slice(1)) ?? (chosen && byId("lock"));
  if (target) target.scrollIntoView();
};

const choose = async (event) => {
  if (event.target.dataset.name == null) return;
  chosen = event.target.dataset.name;
  updateUrl();
  await Promise.all([refreshLock(), refreshHistory()]);
  byId("lock-title").focus();
};
document.querySelector("main").addEventListener("click", choose);
byId("close").addEventListener("click", () => {
  const name = chosen;
  chosen = null;
  updateUrl();
  showLock(null);
  refreshHistory();
  const buttons = [...document.querySelectorAll(":is(#locks, #jobs) button")];
  const open = buttons.find((it) => it.dataset.name === name);
  (open ?? byId("prefix")).focus();
});

const visible = async () => {
  while (document.hidden) {
    await new Promise((resolve) => {
      document.addEventListener("visibilitychange", resolve, { once: true });
    });
  }
};

// A hidden page asks nothing, and asks at once when it is shown again.
const repeat = async (refresh, period = PERIOD) => {
  await visible();
  await refresh();
  setTimeout(() => repeat(refresh, period), period);
};

// Follows the prefix with one refresh at a time. Inspections that hang would otherwise take all of
// the browser's connections, and the server would seem not to answer.
let isFollowingPrefix = false;
const followPrefix = async () => {
  if (isFollowingPrefix) return;
  isFollowingPrefix = true;
  for (let asked; asked !== byId("prefix").value;) {
    asked = byId("prefix").value;
    await Promise.allSettled([refreshLocks(), refreshJobs()]);
  }
  isFollowingPrefix = false;
};
byId("prefix").value = linked.get("prefix") ?? "";
byId("prefix").addEventListener("input", () => {
  followPrefix();
  updateUrl();
});
// Each has its own pace: a listing may hang just when the status matters most.
repeat(refreshOwnFigures);
repeat(refreshStatus).then(async () => {
  await Promise.all([repeat(refreshLocks), repeat(refreshJobs, JOBS_PERIOD)]);
  followUrl();
});
