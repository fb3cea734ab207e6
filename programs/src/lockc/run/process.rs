//! Reads the state of processes from `/proc`. Without `/proc`, no process is found.

use std::collections::{HashMap, HashSet};
use std::fmt;
use std::fs;
use std::iter::successors;

use rustix::process::{Pid, Signal};

use crate::platform::{process_group, procfs, session};

/// The name of this program as a watchdog.
pub(super) const WATCHDOG: &str = "lock-watchdog";

/// The most processes that a message names.
const NAMED: usize = 3;

/// Processes by their ids.
pub(super) type Table = HashMap<Pid, Process>;

/// A process, as `/proc/PID/stat` describes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Process {
    /// The beginning of the name of its program.
    pub(super) name: String,
    pub(super) parent: Option<Pid>,
    /// The number of its process group.
    pub(super) group: i32,
    /// The number of its session, as `setsid` makes one.
    pub(super) session: i32,
    /// When it was started, in clock ticks since the boot.
    pub(super) started: u64,
    /// Whether it has ended, and its parent has not waited for it yet.
    pub(super) is_zombie: bool,
    /// Whether it runs, or waits only for a processor or a disk.
    pub(super) is_busy: bool,
    /// Whether a signal has stopped it.
    pub(super) is_stopped: bool,
}

impl Process {
    /// Returns none if there is no such process, or if it is hidden from this one.
    pub(super) fn read(pid: Pid) -> Option<Self> {
        let stat = fs::read(procfs()?.join(format!("{pid}/stat"))).ok()?;
        Self::parse(&String::from_utf8_lossy(&stat))
    }

    fn parse(stat: &str) -> Option<Self> {
        // The process name is in parentheses, and may itself contain parentheses.
        let (before, after) = stat.rsplit_once(") ")?;
        let (_, name) = before.split_once('(')?;
        let mut fields = after.split(' ');
        let state = fields.next()?;
        let parent = fields.next()?.parse().ok()?;
        let group = fields.next()?.parse().ok()?;
        let session = fields.next()?.parse().ok()?;
        let threads: u32 = fields.nth(13)?.parse().ok()?;
        let started = fields.nth(1)?.parse().ok()?;
        Some(Self {
            name: name.to_owned(),
            parent: Pid::from_raw(parent),
            group,
            session,
            started,
            is_busy: matches!(state, "R" | "D"),
            is_stopped: state == "T",
            // The state is that of the main thread, which can exit while other threads still run.
            is_zombie: matches!(state, "Z" | "X") && threads <= 1,
        })
    }
}

/// Whether a process was started with this `NAME=value` in its environment.
pub(super) fn has_variable(pid: Pid, variable: &str) -> bool {
    let environment = procfs().and_then(|it| fs::read(it.join(format!("{pid}/environ"))).ok());
    let environment = environment.unwrap_or_default();
    let mut variables = environment.split(|byte| *byte == 0);
    variables.any(|it| it == variable.as_bytes())
}

/// Whether a process has a handler for SIGTERM.
pub(super) fn handles_sigterm(pid: Pid) -> bool {
    let status = procfs().and_then(|it| fs::read(it.join(format!("{pid}/status"))).ok());
    let status = String::from_utf8_lossy(status.as_deref().unwrap_or_default());
    let caught = status.lines().find_map(|it| it.strip_prefix("SigCgt:"));
    let caught = caught.and_then(|it| u128::from_str_radix(it.trim(), 16).ok());
    caught.is_some_and(|it| it >> (Signal::TERM.as_raw() - 1) & 1 == 1)
}

/// Returns a process and its ancestors, as far as they are in `table`.
pub(super) fn lineage(table: &Table, pid: Pid) -> impl Iterator<Item = (Pid, &Process)> {
    let find = |pid| Some((pid, table.get(&pid)?));
    // The table is not an atomic snapshot, so a reused process id can form a cycle of parents.
    successors(find(pid), move |(_, process)| find(process.parent?)).take(table.len())
}

/// Returns the processes of `lockc run` in `table`, which are the parents of watchdogs.
pub(super) fn supervisors(table: &Table) -> HashSet<Pid> {
    let watchdogs = table.values().filter(|it| it.name == WATCHDOG);
    watchdogs.filter_map(|it| it.parent).collect()
}

/// Shows the first of some processes by name and id.
pub(super) fn names(processes: &[(Pid, Process)]) -> impl fmt::Display {
    fmt::from_fn(move |f| {
        for (at, (pid, process)) in processes.iter().take(NAMED).enumerate() {
            let comma = if at == 0 { "" } else { ", " };
            write!(f, "{comma}{} (pid {pid})", process.name)?;
        }
        match processes.len().saturating_sub(NAMED) {
            0 => Ok(()),
            more => write!(f, " and {more} more"),
        }
    })
}

/// Lists the processes. One that starts or ends meanwhile may be missing.
pub(super) fn list() -> impl Iterator<Item = (Pid, Process)> {
    list_if(|_| true)
}

/// Lists the processes of the `wanted` process groups.
pub(super) fn list_groups(
    wanted: impl Fn(i32) -> bool + Copy,
) -> impl Iterator<Item = (Pid, Process)> {
    let is_member = move |pid| process_group(Some(pid)).is_some_and(|it| wanted(it.as_raw_pid()));
    list_if(is_member).filter(move |(_, process)| wanted(process.group))
}

/// Lists the processes in the session of this process, in the sense of `setsid`, those in the
/// `other` sessions, and the leader of every session.
pub(super) fn list_sessions(other: HashSet<i32>) -> impl Iterator<Item = (Pid, Process)> {
    let own = session(None);
    list_if(move |pid| {
        let is_wanted = |it| Some(it) == own || it == pid.as_raw_pid() || other.contains(&it);
        session(Some(pid)).is_some_and(is_wanted)
    })
}

/// Returns the numbers of the sessions that have a process, even if only a zombie. Returns none if
/// the processes cannot be listed.
pub(super) fn sessions() -> Option<HashSet<i32>> {
    // One listing can miss a session whose only process forks and exits meanwhile.
    let twice = [(); 2].into_iter().flat_map(|()| ids());
    let found: HashSet<_> = twice.filter_map(|pid| session(Some(pid))).collect();
    (!found.is_empty()).then_some(found)
}

/// Reads only the `wanted` processes, because reading all takes long, and a deadline may be near.
fn list_if(wanted: impl Fn(Pid) -> bool) -> impl Iterator<Item = (Pid, Process)> {
    let ids = ids().filter(move |pid| wanted(*pid));
    ids.filter_map(|pid| Some((pid, Process::read(pid)?)))
}

fn ids() -> impl Iterator<Item = Pid> {
    let entries = procfs().and_then(|procfs| fs::read_dir(procfs).ok());
    let entries = entries.into_iter().flatten();
    entries.filter_map(|entry| Pid::from_raw(entry.ok()?.file_name().to_str()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use rustix::process::{getpid, getppid};

    use super::*;

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
    fn a_process_reads_its_own_description() {
        let this = Process::read(getpid()).expect("it is there");
        assert_eq!(this.parent, getppid());
        let group = process_group(None);
        assert_eq!(Pid::from_raw(this.group), group);
        assert!(!this.is_zombie, "{this:?}");
        assert!(list().any(|(pid, _)| pid == getpid()));
        let mut members = list_groups(|it| it == this.group);
        assert!(group.is_none() || members.any(|(pid, _)| pid == getpid()));
        assert!(list_sessions(HashSet::new()).any(|(pid, _)| pid == getpid()));
        assert!(sessions().is_some_and(|it| it.contains(&this.session)));
    }

    #[test]
    fn a_name_may_hold_brackets_and_blanks() {
        let process = Process::parse("7 (a) (b) c) S 3 5 4 0 -1 1 2 3 4 5 6 7 8 9 20 0 1 0 77");
        let process = process.expect("it is one");
        assert_eq!(process.name, "a) (b) c");
        let parent = process.parent.map(Pid::as_raw_pid);
        assert_eq!((parent, process.group), (Some(3), 5));
        assert_eq!((process.session, process.started), (4, 77));
    }

    #[test]
    fn a_process_whose_first_thread_has_ended_still_runs() {
        for (state, threads, is_zombie) in [
            ("Z", 1, true),
            ("X", 0, true),
            ("Z", 2, false),
            ("T", 1, false),
            ("S", 1, false),
        ] {
            let stat = format!("7 (a) {state} 3 5 5 0 -1 1 2 3 4 5 6 7 8 9 20 0 {threads} 0 9");
            let process = Process::parse(&stat).expect("it is one");
            assert_eq!(process.is_zombie, is_zombie, "{stat}");
        }
    }
}
