//! The process groups of a job. Each is signalled as a whole, and must have ended before the lock
//! is released.
//!
//! A process that has ended stays in its group until its parent waits for it, and a parent outside
//! the group may never do so. Such a zombie does nothing, so it counts as ended. Without
//! `/proc` it cannot be told from a running process, and the lock stays held until it is reaped.

use std::collections::{BTreeMap, BTreeSet, HashSet};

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

    pub(super) const fn number(self) -> i32 {
        self.0.as_raw_pid()
    }

    /// Signals every process of the group, as far as this process may.
    pub(super) fn send(self, signal: Signal) {
        // An error may mean that the group is empty, which `Groups` checks separately.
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
        let members = process::list_groups(|number| number == self.number());
        members.filter(|(_, it)| !it.is_zombie).collect()
    }

    /// Whether no member runs, or was about to. A listing is not atomic: one member may wake
    /// another that was read before it. So there are two.
    pub(super) fn is_at_rest(self) -> bool {
        (0..2).all(|_| !self.running().values().any(|it| it.is_busy))
    }

    /// Whether the group has no process, not even a zombie.
    fn is_empty(self) -> bool {
        test_kill_process_group(self.0) == Err(Errno::SRCH)
    }
}

/// Groups that are not known to have ended. The number of an ended group may be reused.
#[derive(Debug)]
pub(super) struct Groups {
    /// For the number of each group, how many nested runs are above it.
    depths: BTreeMap<i32, usize>,
    /// Members that were running at the last listing. One that still runs saves the next listing.
    running: Vec<Pid>,
}

impl Groups {
    pub(super) fn of(group: Group) -> Self {
        Self {
            depths: BTreeMap::from([(group.number(), 0)]),
            running: Vec::new(),
        }
    }

    /// Adds the groups that are not known yet, with their depths. Returns whether there were any.
    pub(super) fn add(&mut self, found: impl IntoIterator<Item = (i32, usize)>) -> bool {
        let before = self.depths.len();
        for (number, depth) in found {
            self.depths.entry(number).or_insert(depth);
        }
        self.depths.len() > before
    }

    /// The number of nested runs above the group with this number, if it is one of these.
    pub(super) fn depth(&self, number: i32) -> Option<usize> {
        self.depths.get(&number).copied()
    }

    pub(super) fn has(&self, number: i32) -> bool {
        self.depths.contains_key(&number)
    }

    /// Each group with its depth.
    pub(super) fn iter(&self) -> impl Iterator<Item = (Group, usize)> {
        let depths = self.depths.iter();
        depths.filter_map(|(number, depth)| Some((Group::from_raw(*number)?, *depth)))
    }

    /// Whether no member is running any more. It gives up, and returns false, once `has_time` does.
    /// May send SIGKILL, so call it only if the rest of each group may be killed.
    pub(super) fn have_ended(&mut self, has_time: impl Fn() -> bool) -> bool {
        let is_empty = |number| Group::from_raw(number).is_none_or(Group::is_empty);
        self.depths.retain(|number, _| !is_empty(*number));
        if self.depths.is_empty() {
            return true;
        }
        while let Some(&pid) = self.running.last() {
            let runs = |it: Process| !it.is_zombie && self.has(it.group);
            if !has_time() || Process::read(pid).is_some_and(runs) {
                return false;
            }
            self.running.pop();
        }
        let ended = self.with_only_zombies(&has_time);
        if ended.is_empty() {
            return false;
        }
        // The listing may have missed a process that was forked while it ran. A killed process
        // cannot fork, so a second listing after SIGKILL is complete.
        for group in ended.iter().copied().filter_map(Group::from_raw) {
            group.send(Signal::KILL);
        }
        for number in self.with_only_zombies(&has_time).intersection(&ended) {
            self.depths.remove(number);
        }
        self.depths.is_empty()
    }

    /// Lists the members. Returns the groups of which some are visible, and all those are zombies.
    fn with_only_zombies(&mut self, has_time: impl Fn() -> bool) -> BTreeSet<i32> {
        let members = process::list_groups(|number| self.has(number));
        let (zombies, running): (Vec<_>, Vec<_>) = members
            .take_while(|_| has_time())
            .partition(|(_, it)| it.is_zombie);
        if !has_time() {
            return BTreeSet::new();
        }
        let mut ended: BTreeSet<_> = zombies.iter().map(|(_, it)| it.group).collect();
        for (_, process) in &running {
            ended.remove(&process.group);
        }
        self.running = running.into_iter().map(|(pid, _)| pid).collect();
        ended
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
    use std::process::{Child, Command};

    use rustix::process::{WaitId, WaitIdOptions, waitid};

    use super::*;

    fn sleeper() -> (Child, Group) {
        let child = Command::new("sleep").arg("1000").process_group(0).spawn();
        let child = child.expect("there is a sleep");
        let group = Group::led_by(Pid::from_child(&child));
        (child, group)
    }

    fn await_zombie(group: Group) {
        let ended = WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        waitid(WaitId::Pid(group.leader()), ended).expect("it ends");
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
    fn the_members_have_ended_when_only_a_zombie_is_left() {
        let (mut child, group) = sleeper();
        let mut groups = Groups::of(group);
        assert!(!groups.have_ended(|| true) && !groups.have_ended(|| true));
        group.send(Signal::STOP);
        group.terminate();
        await_zombie(group);
        assert!(!group.is_empty(), "nobody has waited for it");
        assert!(!groups.have_ended(|| false), "it had no time to look");
        assert!(groups.have_ended(|| true), "{groups:?}");
        let status = child.wait().expect("it has ended");
        assert_eq!(status.signal(), Some(Signal::TERM.as_raw()));
        assert!(group.is_empty() && Groups::of(group).have_ended(|| false));
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
    fn a_listing_that_runs_out_of_time_kills_no_group_beside_a_zombie() {
        let (mut leader, group) = sleeper();
        let mut member = Command::new("sleep");
        let member = member.arg("1000").process_group(group.number()).spawn();
        let mut member = member.expect("there is a sleep");
        leader.kill().expect("it runs");
        await_zombie(group);
        let reads = Cell::new(0);
        let has_ended = Groups::of(group).have_ended(|| reads.replace(reads.get() + 1) == 0);
        group.terminate();
        let status = member.wait().expect("it ends");
        leader.wait().expect("it has ended");
        assert!(!has_ended);
        assert_eq!(status.signal(), Some(Signal::TERM.as_raw()));
    }
}
