//! The process group of a command. It is signalled as a whole, and must have ended before the lock
//! is released.
//!
//! A process that has ended stays in its group until its parent waits for it, and a parent outside
//! the group may never do so. Such a zombie does nothing, so it counts as ended. Without
//! `/proc` it cannot be told from a running process, and the lock stays held until it is reaped.

use std::collections::HashSet;

use rustix::io::Errno;
use rustix::process::{Pid, Signal, kill_process, kill_process_group, test_kill_process_group};

use super::process::{self, Process, Table, lineage};

/// A process group. Its number is not reused while a process is in it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Group(Pid);

impl Group {
    /// The group whose leader is the process `leader`.
    pub(super) const fn led_by(leader: Pid) -> Self {
        Self(leader)
    }

    pub(super) const fn from_raw(number: i32) -> Option<Self> {
        match Pid::from_raw(number) {
            Some(leader) => Some(Self(leader)),
            None => None,
        }
    }

    pub(super) const fn leader(self) -> Pid {
        self.0
    }

    /// Signals every process of the group, as far as this process may.
    pub(super) fn send(self, signal: Signal) {
        // An error may mean that the group is empty, which `Members` checks separately.
        let _ = kill_process_group(self.0, signal);
    }

    /// Signals only the leader, which must not have been reaped, as its id may then be reused.
    pub(super) fn send_to_leader(self, signal: Signal) {
        // An error means that the leader has exited, or belongs to another user.
        let _ = kill_process(self.0, signal);
    }

    /// Asks the group to end, including its stopped processes.
    pub(super) fn terminate(self) {
        self.send(Signal::TERM);
        self.send(Signal::CONT);
    }

    /// Asks the group to end, except the processes that were `asked` before, which may take a
    /// second SIGTERM as an order to skip their cleanup. Without `/proc`, the whole group is
    /// spared.
    ///
    /// The descendants of those processes count as that cleanup, and are spared too.
    pub(super) fn terminate_except(self, asked: &HashSet<Pid>) {
        let members = self.running();
        let is_spared = |pid: &Pid| lineage(&members, *pid).any(|(it, _)| asked.contains(&it));
        if !members.is_empty() && !members.keys().any(is_spared) {
            // A signal to the group also reaches a process that was forked since the listing.
            return self.terminate();
        }
        for &pid in members.keys().filter(|pid| !is_spared(pid)) {
            // An error means that the process has exited, or belongs to another user.
            let _ = kill_process(pid, Signal::TERM);
        }
        self.send(Signal::CONT);
    }

    /// Lists the processes of the group that have not ended.
    pub(super) fn running(self) -> Table {
        let members = process::list_group(self.0);
        members.filter(|(_, it)| !it.is_zombie).collect()
    }

    /// Whether the group has no process, not even a zombie.
    fn is_empty(self) -> bool {
        test_kill_process_group(self.0) == Err(Errno::SRCH)
    }
}

/// The processes of a group that is about to end.
#[derive(Debug)]
pub(super) struct Members {
    group: Group,
    /// Members that were running at the last check. Checking them is cheaper than listing all
    /// processes.
    known: Vec<Pid>,
}

impl Members {
    pub(super) const fn of(group: Group) -> Self {
        Self {
            group,
            known: Vec::new(),
        }
    }

    pub(super) const fn group(&self) -> Group {
        self.group
    }

    /// Whether no member is running any more. May send SIGKILL, so call it only if the rest of the
    /// group may be killed.
    pub(super) fn have_ended(&mut self) -> bool {
        if self.group.is_empty() {
            return true;
        }
        while let Some(pid) = self.known.pop() {
            if Process::read(pid).is_some_and(|process| self.runs(&process)) {
                self.known.push(pid);
                return false;
            }
        }
        if !self.only_zombies_are_seen() {
            return false;
        }
        // The listing may have missed a process that was forked while it ran. A killed process
        // cannot fork, so a second listing after SIGKILL is complete.
        self.group.send(Signal::KILL);
        self.only_zombies_are_seen()
    }

    /// Lists the running members. Returns true if there are only zombies; false also if all members
    /// are hidden.
    fn only_zombies_are_seen(&mut self) -> bool {
        let mut any = false;
        self.known.clear();
        for (pid, process) in process::list_group(self.group.leader()) {
            any = true;
            if self.runs(&process) {
                self.known.push(pid);
            }
        }
        any && self.known.is_empty()
    }

    const fn runs(&self, process: &Process) -> bool {
        process.group == self.group.leader().as_raw_pid() && !process.is_zombie
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
    use std::process::Command;

    use rustix::process::{WaitId, WaitIdOptions, waitid};

    use super::*;

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
    fn the_members_have_ended_when_only_a_zombie_is_left() {
        let mut child = Command::new("sleep")
            .arg("1000")
            .process_group(0)
            .spawn()
            .expect("there is a sleep");
        let leader = Pid::from_child(&child);
        let group = Group::led_by(leader);
        let mut members = Members::of(group);
        assert!(!members.have_ended() && !members.have_ended());
        group.send(Signal::STOP);
        group.terminate();
        let ended = WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        waitid(WaitId::Pid(leader), ended).expect("it ends, though it was stopped");
        assert!(!group.is_empty(), "nobody has waited for it");
        assert!(members.have_ended(), "{members:?}");
        let status = child.wait().expect("it has ended");
        assert_eq!(status.signal(), Some(Signal::TERM.as_raw()));
        assert!(group.is_empty() && members.have_ended());
    }
}
