//! The Unix sessions that a job has started, as `su -c` does.
//!
//! A session is the job's while the parent of its leader is. A daemon forks away from its parent,
//! and `lockc run` adopts it, so no `lockc run` counts as a parent.
//!
//! A session that was noted stays the job's until it is empty. The kernel may then give its number
//! to a daemon whose first process exits, after which nothing tells the two apart.

use std::fmt;
use std::time::Duration;

use rustix::process::Pid;

use super::process::{Process, Table, handles_sigterm, supervisors};

/// How often to look for noted sessions that are empty. The kernel gives out process ids in turn,
/// and no machine goes through all of them in this time.
pub(super) const FORGET_EVERY: Duration = Duration::from_secs(1);

/// A session in the sense of `setsid`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct UnixSession {
    leader: Pid,
    /// When the leader was started, which tells it from a later process with its id.
    started: u64,
    /// Whether the parent of the leader handles SIGTERM, and so may pass it on.
    pub(super) may_be_told: bool,
}

impl UnixSession {
    /// Returns the sessions whose leader has a parent that `is_of_job`.
    pub(super) fn started_by(table: &Table, is_of_job: impl Fn(&Process) -> bool) -> Vec<Self> {
        let mut supervisors = supervisors(table);
        // A run that waits for its release has no watchdog any more.
        supervisors.extend(
            table
                .iter()
                .filter(|(_, it)| it.name == "lockc")
                .map(|it| it.0),
        );
        let is_parent =
            |pid| !supervisors.contains(&pid) && table.get(&pid).is_some_and(&is_of_job);
        let leaders = table.iter().filter(|(pid, process)| {
            process.session == pid.as_raw_pid()
                && !process.is_zombie
                && process.parent.is_some_and(is_parent)
        });
        let session = |(&leader, process): (&Pid, &Process)| Self {
            leader,
            started: process.started,
            may_be_told: process.parent.is_some_and(handles_sigterm),
        };
        leaders.map(session).collect()
    }

    pub(super) const fn number(self) -> i32 {
        self.leader.as_raw_pid()
    }

    /// The parent of its leader, unless the leader has ended.
    pub(super) fn parent(self, table: &Table) -> Option<&Process> {
        let leader = table.get(&self.leader).filter(|it| !it.is_zombie)?;
        table.get(&leader.parent?)
    }

    /// Whether the session has ended, and another process has its number now.
    pub(super) fn is_reused(&self) -> bool {
        Process::read(self.leader).is_some_and(|it| it.started != self.started)
    }

    /// Reads what `Display` has written.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (leader, rest) = text.split_once(' ')?;
        let (started, may_be_told) = rest.split_once(' ')?;
        Some(Self {
            leader: Pid::from_raw(leader.parse().ok()?)?,
            started: started.parse().ok()?,
            may_be_told: may_be_told.parse().ok()?,
        })
    }
}

impl fmt::Display for UnixSession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.leader, self.started, self.may_be_told)
    }
}

#[cfg(test)]
mod tests {
    use rustix::process::getpid;

    use super::*;

    #[test]
    fn a_run_without_its_watchdog_is_no_parent_of_a_session() {
        let sessions = |parent: &str| {
            let process = |(pid, name, parent): (i32, &str, i32)| {
                let process = Process {
                    name: name.to_owned(),
                    parent: Pid::from_raw(parent),
                    group: pid,
                    session: if parent == 1 { 1 } else { pid },
                    started: 0,
                    is_zombie: false,
                    is_busy: false,
                    is_stopped: false,
                };
                (Pid::from_raw(pid).expect("not zero"), process)
            };
            let table = Table::from([(10, parent, 1), (11, "daemon", 10)].map(process));
            UnixSession::started_by(&table, |_| true).len()
        };
        assert_eq!(["sh", "lockc"].map(sessions), [1, 0]);
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
    fn a_later_process_with_the_id_of_its_leader_is_not_of_the_session() {
        let leader = getpid();
        let started = Process::read(leader).expect("it is there").started;
        let is_reused = |started| {
            UnixSession {
                leader,
                started,
                may_be_told: false,
            }
            .is_reused()
        };
        assert!(!is_reused(started) && is_reused(started - 1));
    }
}
