// Shows the answers of the API, each in its section. A view that is called without an answer shows
// no rows. Whether an answer is current is for `page.js` to say.

import {
  announce, byId, escaped, keyed, mark, named, prose, reconcile, row, showRows, showText,
} from "./dom.js";

const LISTED_HOLDERS = 4; // a listing has at most this many holders of a lock
const LISTED_VALUE = 60; // characters of a value in the listing; the lock's own table has all

let cycles = []; // of the possible deadlocks, whose locks the other tables mark
let serverTime = 0; // in seconds, at the last answer; the browser's clock may be wrong

export const setServerTime = (seconds) => {
  serverTime = seconds;
};

const noteOf = (id) => byId(id).querySelector(".note");

const abridged = (text) => {
  const characters = [...text];
  return characters.length > LISTED_VALUE ? `${characters.slice(0, LISTED_VALUE).join("")}…` : text;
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
const date = (moment) => new Date(moment * 1000).toLocaleString([], { timeZoneName: "short" });
const askedAt = (grant) => grant.since - (grant.waited_seconds ?? 0);
const micros = (us) => (us < 1000 ? `${us.toFixed(0)} us` : `${(us / 1000).toFixed(1)} ms`);
const who = (entry) => entry.session_name ?? `${entry.client}/${entry.session}`;
const FOREVER = 36500 * 86400; // the `retained_seconds` of a record that never ends
const timeLeft = (seconds) => (seconds === FOREVER ? " forever" : `, ${span(seconds)} left`);
const retention = (entry) => {
  if (entry?.pause) return "paused";
  return entry?.is_left ? `retained${timeLeft(entry.retained_seconds)}` : undefined;
};
// When and why the holder `entry` has paused its lock.
const pauseText = ({ pause, retained_seconds: seconds }) => {
  const left = seconds === FOREVER ? "" : timeLeft(seconds);
  return `${since(pause.since)} ago${left}: ${pause.reason}`;
};
const valueOf = (entry) => (entry.pause ? `paused ${pauseText(entry)}` : entry.value);
// How the run under a grant has ended, if its holder has reported that.
const outcomeOf = ({ outcome, exit_code: code, signal }) => {
  if (code != null) return `exit ${code}`;
  return signal == null ? outcome : `signal ${signal}`;
};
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

// A row that is marked if it is part of a deadlock, and not by colour alone, or if its holder has
// finished, and only a retention holds the lock.
const lockRow = (cells, isDeadlocked, holder) => {
  const made = row(cells, isDeadlocked && "degraded");
  if (isDeadlocked) mark(made.cells[0], "deadlock");
  if (retention(holder)) mark(made.cells[0], retention(holder));
  return made;
};

// Such a server cannot replace a peer whose host is lost.
const reachesNoIsolationAddress = ({ isolation_addresses: addresses = [] }) =>
  addresses.length > 0 && addresses.every((it) => it.problem !== null);

const health = (status) => {
  if (!status.serves) return ["broken", "NOT serving here"];
  if (!status.whole) return ["degraded", "NOT whole"];
  const isAtRisk = status.servers.some(reachesNoIsolationAddress);
  return isAtRisk ? ["degraded", "at risk"] : ["whole", "whole"];
};

// Returns the banner's state, its word for the title, and its sentences with the verdict last.
const judge = ({ silence, isServing, status }) => {
  if (silence) {
    const problem = silence.isRefusal ? "returns an error" : "does not answer";
    const verdict = `This server ${problem}. What follows is old.`;
    return ["broken", "no answer", [`The last request has failed: ${silence.message}.`, verdict]];
  }
  if (status && (isServing || !status.serves)) return [...health(status), status.messages];
  if (isServing) return ["unknown", null, ["Asking the servers"]];
  // The status has been overtaken, so its verdict, which is the last message, no longer holds.
  const others = status?.messages.slice(0, -1) ?? [];
  return ["broken", "NOT serving here", [...others, "lockd does not serve here."]];
};

// `status` is the current one, if there is one. `search` is the last search for deadlocks, with the
// error of a later one. `silence` is the error of a server that does not answer.
export const showBanner = (known) => {
  const [state, word, sentences] = judge(known);
  const { deadlocks: { length: count } = [], truncated, error } = known.search ?? {};
  byId("banner").dataset.state = count && state === "whole" ? "degraded" : state;
  announce(byId("alarm"), count ? `${count} possible deadlock${count > 1 ? "s" : ""}.` : "");
  announce(byId("verdict"), sentences.at(-1));
  const gaps = [
    truncated && "The search for deadlocks was incomplete: too many locks or waiters.",
    error && `The last search for deadlocks has failed: ${error.message}.`,
  ];
  reconcile(byId("messages"), items([...sentences.slice(0, -1), ...gaps.filter(Boolean)]));
  // A hidden page asks nothing, so its title must claim nothing.
  const claims = document.hidden ? [] : [count && "possible deadlock", word];
  document.title = [...claims, "lockd"].filter(Boolean).join(" - ");
};

// Marks a section that is not current, because of `problem`. Its rows are from the time `at`.
export const showProblem = (section, problem, at) => {
  section.classList.toggle("old", Boolean(problem));
  const state = at ? `Old, from ${date(at)}` : "Not shown";
  announce(section.querySelector(".problem"), problem ? `${state}: ${problem}.` : "");
};

export const showServers = (status = { servers: [] }) => {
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
    const role = it.sync_received_locks == null
      ? it.member?.state ?? it.role + (it.alone ? " (alone)" : "")
      : "syncing";
    const isInSync = it.member?.up_to_date ?? it.in_sync;
    const isOld = it.member?.has_old_state;
    const ifKnown = (figure) => (it.cluster && it.op > 0 && !isOld ? figure : null);
    const made = row([
      name, it.address, role, isInSync ? "yes" : "no",
      view, ...[lastOp - it.op, it.clients, it.locks, it.waiters].map(ifKnown),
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

export const showLocks = ({ locks, truncated } = { locks: [] }) => {
  const deadlocked = new Set(cycles.flat().map((it) => it.waits_for));
  const isDeadlocked = (lock) => deadlocked.has(lock.name);
  locks.sort((a, b) => isDeadlocked(b) - isDeadlocked(a) || b.waiters - a.waiters);
  announce(byId("count"), truncated
    ? `The ${locks.length} most contended of those searched. Enter a name prefix to see others.`
    : `${locks.length} held, without the records of jobs`);
  showRows("locks", locks.map((lock) => {
    const [first, ...others] = lock.holders;
    const isPartial = lock.holders.length >= LISTED_HOLDERS;
    const count = isPartial ? `at least ${others.length}` : others.length;
    const more = others.length ? ` and ${count} more` : "";
    const holder = first ? who(first) + more : prose("unowned, until `lockc unlock`");
    return keyed(lock.name, lockRow([
      opener(lock.name), lock.waiters, holder, first?.value && abridged(valueOf(first)),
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

// Says that the filter of the held locks applies to other sections too.
export const showFilter = (prefix) => {
  for (const note of document.querySelectorAll(".filter")) {
    showText(note, prefix ? `Only names that begin with "${prefix}".` : "");
  }
};

const hasFailed = ({ last_run: run }) => Boolean(run) && run.outcome !== "succeeded";

const lastRun = (job) => {
  const run = job.last_run;
  return hasFailed(job) ? `${outcomeOf(run) ?? run.end}, ${since(run.until)} ago` : run && "ok";
};

const pausedBy = ({ paused, paused_by: grant }) => {
  if (grant) return `${who(grant)} ${abridged(pauseText(grant))}`;
  return paused ? "an unowned lock" : undefined;
};

export const showJobs = (answer) => {
  const { without_success: others = [], runs_since: runsSince, truncated } = answer ?? {};
  const jobs = [...answer?.jobs ?? [], ...others].sort((a, b) => (a.name < b.name ? -1 : 1));
  const partial = "Jobs, or their last successes or runs, may be missing. Enter a name prefix " +
    "above, or run `lockc jobs`.";
  const paused = "A paused job does not run until `lockc jobs resume JOB`.";
  const forgotten = runsSince != null && jobs.some((it) => !it.last_run) &&
    `Runs before ${date(runsSince)} may be missing: the servers keep them only in memory.`;
  byId("jobs").hidden = Boolean(answer) && !jobs.length && !truncated;
  const notes = [truncated && partial, jobs.some((it) => it.paused) && paused, forgotten];
  announce(noteOf("jobs"), notes.filter(Boolean).join(" "));
  showRows("jobs", jobs.map((job) => {
    const success = job.last_success;
    const made = row([
      opener(job.name), success && `${since(success.at)} ago`,
      success?.session_name ?? success?.address, success && occasion(success), lastRun(job),
      sessions(job.running, job.running.length), sessions(job.queue, job.waiters), pausedBy(job),
    ], (job.paused || hasFailed(job)) && "degraded");
    if (job.paused) mark(made.cells[0], "paused");
    if (success) made.cells[1].title = date(success.at);
    return keyed(job.name, made);
  }));
};

// What the rows of a lock leave out.
const lockNotes = ({ state, truncated, waiters, queue }) => {
  const unowned = "It has no owner and no lease, as after `lockc lock`. If a job has this name, " +
    "it is paused until `lockc jobs resume LOCK` frees the lock.";
  const missing = waiters > queue.length
    ? `Only the first ${queue.length} of ${waiters} waiters are shown.`
    : "Some holders may not be shown.";
  return [state === "plain" && unowned, truncated && missing].filter(Boolean).join(" ");
};

export const showLock = (name, lock) => {
  announce(noteOf("lock"), lock ? lockNotes(lock) : "Asking the server.");
  if (!lock) {
    showText(byId("lock-title"), name);
    showRows("lock", []);
    return;
  }
  const used = usage(lock.holders, lock.truncated && !lock.queue.length);
  const held = ["held", used, `${lock.waiters} waiting`].filter(Boolean).join(", ");
  showText(byId("lock-title"), `${name} is ${lock.state === "free" ? "free" : held}`);
  const edges = cycles.flat().filter((it) => it.waits_for === name);
  const key = (it) => it.token ?? `${it.client}/${it.session}/${it.since}`;
  const entry = (place) => (it, index) => keyed(key(it), lockRow([
    place ?? `waits, ${index + 1}`, who(it), it.address, valueOf(it), mode(it), since(it.since),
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

// Only the open lock's table has the whole reason.
const howEnded = (grant, isWhole) => {
  const { end, broken_by: by, reason } = grant;
  const kind = grant.is_pause ? "pause" : outcomeOf(grant);
  const why = reason ? `: ${isWhole ? reason : abridged(reason)}` : "";
  const text = end.replace("_", " ") + (by ? ` by ${by}` : "") + (kind ? ` (${kind})` : "") + why;
  const className = reason ? "reason" : "";
  return Object.assign(document.createElement("div"), { className, textContent: escaped(text) });
};

const isTroubled = ({ end, outcome = "succeeded", is_pause: isPause }) => (
  outcome !== "succeeded" || (["expired", "broken"].includes(end) && !isPause)
);

const historyNote = ({ grants, complete_since: complete, truncated }) => {
  const legend = "Dotted line: waiting. Bar: holding.";
  if (truncated) {
    return `The newest ${grants.length}. Older rows exist: run \`lockc history PREFIX\`. ${legend}`;
  }
  return grants.length
    ? `The newest first, complete since ${date(complete)}. ${legend}`
    : `No grant has ended since ${date(complete)}.`;
};

// Shows ended grants in the section `id`: those of all listed locks, or of the open one.
export const showHistory = (id, history) => {
  const grants = history?.grants ?? [];
  const start = Math.min(...grants.map(askedAt));
  const end = Math.max(...grants.map((it) => it.until));
  announce(noteOf(id), history ? historyNote(history) : "");
  byId(id).querySelector(".range").textContent = grants.length ? span(end - start) : "";
  showRows(id, grants.toReversed().map((it) => keyed(`${it.token} ${it.name}`, row([
    opener(it.name), who(it), track(it, start, end), span(it.waited_seconds), span(it.held_seconds),
    date(it.until), howEnded(it, id === "lock-history"),
  ], isTroubled(it) && "degraded"))));
};

// Names the holders, as the table of locks does: a waiter may be a process inside the holder.
export const showDeadlocks = (search) => {
  cycles = search?.deadlocks ?? [];
  byId("deadlocks").hidden = !cycles.length;
  const rows = cycles.flatMap((cycle, number) => cycle.map((edge, index) => {
    const held = cycle.at(index - 1);
    const holder = held.held_by_name ?? `${held.held_by_client}/${held.held_by}`;
    return row([number + 1, opener(held.waits_for), holder, opener(edge.waits_for)], "degraded");
  }));
  showRows("deadlocks", rows);
};

export const showLatency = (periods = [], isServing = true) => {
  const busy = periods.filter((it) => it.calls);
  const hasChart = busy.length > 1;
  byId("chart").toggleAttribute("hidden", !hasChart);
  if (!busy.length) {
    byId("latency").textContent = "No calls.";
    return;
  }
  const top = Math.max(...busy.map((it) => it.p99_us));
  const latest = busy.at(-1);
  const isCurrent = latest === periods.at(-1) && isServing;
  const ending = isCurrent ? `${(latest.calls / 10).toFixed(1)} calls/s` : `at ${date(latest.at)}`;
  const legend = ` Solid line: median. Dashed line: 99th percentile, at most ${micros(top)}.`;
  showText(byId("latency"), `Median ${micros(latest.median_us)}, 99 % within ` +
    `${micros(latest.p99_us)}, ${ending}.${hasChart ? legend : ""}`);
  const point = (value) => (it) => {
    const x = 900 - 10 * (periods.length - 1 - periods.indexOf(it));
    return `${x},${118 - (115 * it[value]) / top}`;
  };
  byId("p99").setAttribute("points", busy.map(point("p99_us")).join(" "));
  byId("median").setAttribute("points", busy.map(point("median_us")).join(" "));
};

export const showEvents = (events = []) => {
  const rows = events.map((event) => {
    const { timestamp, level, message, ...fields } = event;
    delete fields.target;
    const details = Object.entries(fields).map(([name, value]) => `${name}=${value}`);
    const time = date(new Date(timestamp) / 1000);
    const text = prose(message ?? "");
    text.append(escaped(["", ...details].join(" ")));
    return row([time, level.toLowerCase(), text]);
  });
  showRows("events", rows);
};
