//! The processes that are still in the command's group when it exits by itself.
//!
//! They must end before the lock is released, but not all at once:
//!
//! 1. The group gets a moment to settle. A busy process may be dying of a signal from the command,
//!    or may not have set up its pipes yet.
//! 2. Those that read from a pipe get the grace to drain it, as `exec > >(gzip > log.gz)` needs.
//!    All others get SIGTERM now, because they may keep that pipe open.
//! 3. The watchdog ends the whole group.

use std::collections::{HashMap, HashSet};
use std::fmt;
use std::fs;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::time::Duration;

use rustix::process::{Pid, Signal, getpid, kill_process};
use tokio::time::Instant;

use super::group::Group;
use super::process::{self, Process, Table, lineage};
use crate::platform::procfs;

/// How long busy processes may go on, unless the grace is shorter. 500 ms: by then a process has
/// had its turn, even on an overloaded machine.
const SETTLING: Duration = Duration::from_millis(500);

/// The bit in the mode of `/proc/PID/fd/N` that is set if the descriptor is open for writing.
const WRITABLE: u32 = 0o200;

/// The rest of a group whose command has exited.
#[derive(Debug)]
pub(super) struct Stragglers {
    group: Group,
    grace: Duration,
    phase: Phase,
    /// The end of that phase.
    until: Instant,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Settling,
    Draining,
}

impl Stragglers {
    pub(super) fn of(group: Group, now: Instant, grace: Duration) -> Self {
        Self {
            group,
            grace,
            phase: Phase::Settling,
            until: now + SETTLING.min(grace),
        }
    }

    /// Does what is due, and returns whether the whole group must be ended now. Adds the affected
    /// processes to `terminated`, and those that it sends SIGTERM to `asked`.
    pub(super) fn must_end(
        &mut self,
        now: Instant,
        terminated: &mut Option<Terminated>,
        asked: &mut Vec<Pid>,
    ) -> bool {
        let is_over = now >= self.until;
        if self.phase == Phase::Draining && !is_over {
            return false;
        }
        let members = self.group.running();
        if self.phase == Phase::Draining {
            Terminated::note(terminated, members);
            return true;
        }
        let others = if is_over {
            Some(without_readers(&members))
        } else {
            without_readers_if_settled(self.group, &members)
        };
        let Some(others) = others else {
            return false;
        };
        // Without a reader, the whole group ends at once. But if no member is visible in `/proc`,
        // any member may be a reader, so the group gets the grace period.
        if !members.is_empty() && others.len() == members.len() {
            Terminated::note(terminated, members);
            return true;
        }
        for &pid in others.keys() {
            // An error means that the process has exited, or belongs to another user.
            let _ = kill_process(pid, Signal::TERM).and_then(|()| kill_process(pid, Signal::CONT));
        }
        asked.extend(others.keys());
        if !others.is_empty() {
            Terminated::note(terminated, others);
        }
        self.phase = Phase::Draining;
        self.until = now + self.grace;
        false
    }
}

/// Like [`without_readers`], but returns none if one of `members` is busy, or if one seems to be a
/// reader and `group` has changed meanwhile.
///
/// A listing is not atomic. It can show a parent that already waits for the output of a new child,
/// but not that child. The parent would then be taken for a reader.
fn without_readers_if_settled(group: Group, members: &Table) -> Option<Table> {
    if members.values().any(|it| it.is_busy) {
        return None;
    }
    let others = without_readers(members);
    let has_reader = others.len() < members.len();
    (!has_reader || group.running() == *members).then_some(others)
}

/// Returns `members` without those that read from a pipe, and without their descendants.
///
/// What a process reads from its own descendants, as in `x=$(sleep 9)`, is not output of the
/// command, unless one of the descendants reads from a pipe that is written elsewhere.
fn without_readers(members: &Table) -> Table {
    // Pipes that `lockc run` itself has open, such as its stdin, carry no output of the job.
    let inherited: HashSet<_> = pipes(getpid()).into_iter().map(|(pipe, _)| pipe).collect();
    let own: HashMap<_, _> = members.keys().map(|&pid| (pid, pipes(pid))).collect();
    let mut with_descendants = own.clone();
    for (&pid, ends) in &own {
        for (ancestor, _) in lineage(members, pid).skip(1) {
            with_descendants.entry(ancestor).or_default().extend(ends);
        }
    }
    let has_input = |ends: &HashSet<(Pipe, bool)>| {
        // A pipe whose write end is open too is not an input: an event loop holds both ends of a
        // pipe to wake itself.
        let is_read = |pipe| !inherited.contains(pipe) && !ends.contains(&(*pipe, true));
        ends.iter().any(|(pipe, _)| is_read(pipe))
    };
    let is_reader = |pid: &Pid| has_input(&own[pid]) && has_input(&with_descendants[pid]);
    let readers: HashSet<_> = members.keys().copied().filter(is_reader).collect();
    let mut others = members.clone();
    others.retain(|&pid, _| !lineage(members, pid).any(|(pid, _)| readers.contains(&pid)));
    others
}

/// A pipe or FIFO, by device and inode.
type Pipe = (u64, u64);

/// Returns the pipes that a process has open, each with whether it is open for writing.
fn pipes(pid: Pid) -> HashSet<(Pipe, bool)> {
    let descriptors = procfs().and_then(|it| fs::read_dir(it.join(format!("{pid}/fd"))).ok());
    let pipe = |descriptor: fs::DirEntry| {
        let file = fs::metadata(descriptor.path()).ok()?;
        let is_written = descriptor.metadata().ok()?.mode() & WRITABLE != 0;
        let is_pipe = file.file_type().is_fifo();
        is_pipe.then(|| ((file.dev(), file.ino()), is_written))
    };
    let descriptors = descriptors.into_iter().flatten().flatten();
    descriptors.filter_map(pipe).collect()
}

/// The processes that outlived their command, and that `lockc run` has ended. Empty if they are not
/// visible.
#[derive(Debug, Default)]
pub(super) struct Terminated(Vec<(Pid, Process)>);

impl Terminated {
    /// Returns none if there are no `processes`.
    pub(super) fn of(processes: Vec<(Pid, Process)>) -> Option<Self> {
        (!processes.is_empty()).then_some(Self(processes))
    }

    fn note(terminated: &mut Option<Self>, processes: Table) {
        let Self(all) = terminated.get_or_insert_default();
        all.extend(processes);
        all.sort_by_key(|(pid, _)| pid.as_raw_pid());
        all.dedup_by_key(|(pid, _)| *pid);
    }
}

impl fmt::Display for Terminated {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("terminated processes that outlived the command")?;
        if self.0.is_empty() {
            return Ok(());
        }
        write!(f, ": {}", process::names(&self.0))
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::CommandExt as _;
    use std::process::Command;

    use super::*;

    #[tokio::test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
    async fn no_reader_is_spared_by_a_listing_that_lacks_a_child() {
        let mut shell = Command::new("sh")
            .args(["-c", "x=$(exec sleep 60)"])
            .process_group(0)
            .spawn()
            .expect("there is a shell");
        let group = Group::led_by(Pid::from_child(&shell));
        let mut members = loop {
            let members = group.running();
            assert!(!members.is_empty(), "it has not settled in 60 s");
            let has_child = members.values().any(|it| it.name == "sleep");
            if has_child && without_readers_if_settled(group, &members).as_ref() == Some(&members) {
                break members;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        };
        members.retain(|pid, _| *pid == group.leader());
        let unchecked = without_readers(&members);
        let checked = without_readers_if_settled(group, &members);
        group.send(Signal::KILL);
        shell.wait().expect("it ends");
        assert!(unchecked.is_empty(), "the shell looks like a reader");
        assert_eq!(checked, None);
        // The shell has no pipe now. Without a reader, an outdated listing delays nothing.
        assert_eq!(without_readers_if_settled(group, &members), Some(members));
    }
}
