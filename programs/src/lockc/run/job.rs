//! The process groups of a command: its own, and those that it makes, as timeout(1) and job
//! control do.
//!
//! The other groups count only if the run is cut short, so that no work goes on beside the next
//! holder's. That includes the groups in each [`UnixSession`] that the job has started.
//!
//! Only `/proc` shows the other groups. `lockc run` adopts orphans, so a process belongs to the job
//! if it descends from `lockc run`. If `lockc run` is dead, or has inherited children from a shell
//! and adopts their orphans too, the job's orphans are recognised by the `LOCK_SESSION` in their
//! environment. A group with a member that is older than the command, such as the group of
//! `lockc run`, never belongs to the job.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};
use std::{fmt, mem};

use rustix::io::Errno;
use rustix::process::{Pid, Signal, getpid, test_kill_process};

use super::group::{Group, Groups};
use super::process::{self, Process, Table, WATCHDOG, lineage, supervisors};
use super::unix_session::UnixSession;
use crate::lockc::nesting;
use lockservice::types::SessionId;

/// Which groups of a job must end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reach {
    /// Only the command's own group, because the command has exited by itself.
    OwnGroup,
    /// Also the groups that the command has created, because the run is cut short.
    AllGroups,
}

/// What identifies the processes of a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Origin {
    /// The command's own group.
    group: Group,
    /// The process of `lockc run`.
    supervisor: Pid,
    /// When the command was started, in clock ticks since the boot.
    started: u64,
    /// The session that holds the lock.
    session: u64,
    /// Whether `lockc run` had children before it started any, as after `helper & exec lockc run`.
    has_inherited_children: bool,
}

impl Origin {
    /// Returns the origin of a command that this process has started, and has not reaped.
    pub(super) fn of(group: Group, session: SessionId, has_inherited_children: bool) -> Self {
        let supervisor = getpid();
        // `/proc` may be missing, or belong to another PID namespace. In that case `started` is
        // `u64::MAX`, so that no process counts as younger than the command.
        let command = Process::read(group.leader()).filter(|it| it.parent == Some(supervisor));
        Self {
            group,
            supervisor,
            started: command.map_or(u64::MAX, |it| it.started),
            session: session.0,
            has_inherited_children,
        }
    }

    /// Reads what `Display` has written.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut fields = text.split(' ');
        Some(Self {
            group: Group::from_raw(fields.next()?.parse().ok()?)?,
            supervisor: Pid::from_raw(fields.next()?.parse().ok()?)?,
            started: fields.next()?.parse().ok()?,
            session: fields.next()?.parse().ok()?,
            has_inherited_children: fields.next()?.parse().ok()?,
        })
    }

    /// Whether a process was started before the command. Within one clock tick, process ids decide.
    fn is_older(&self, pid: Pid, process: &Process) -> bool {
        (process.started, pid.as_raw_pid()) < (self.started, self.group.leader().as_raw_pid())
    }

    /// Returns the job's groups in these Unix sessions, each with the number of nested runs above
    /// it. `is_known`: whether a process is the job's, whoever its parent.
    fn groups(
        &self,
        table: &Table,
        sessions: &HashSet<i32>,
        is_known: impl Fn(Pid, &Process) -> bool,
    ) -> BTreeMap<i32, usize> {
        let is_watchdog = |process: &Process| process.name == WATCHDOG;
        let supervisors = supervisors(table);
        let (older, younger): (Vec<_>, Vec<_>) = table
            .iter()
            .filter(|(_, process)| sessions.contains(&process.session) && !process.is_zombie)
            .partition(|(pid, process)| self.is_older(**pid, process));
        // The process id of a dead supervisor may have been reused, so only a process that is older
        // than the command can be the supervisor.
        let supervisor = older.iter().find(|(pid, _)| **pid == self.supervisor);
        let is_child = |it: &Process| supervisor.is_some_and(|(pid, _)| it.parent == Some(**pid));
        let is_root = |pid, it: &Process| {
            is_child(it) && (pid == self.group.leader() || !self.has_inherited_children)
        };
        let foreign: HashSet<_> = older.iter().map(|(_, process)| process.group).collect();
        let mut groups = BTreeMap::new();
        for (&pid, process) in younger {
            // A watchdog exits by itself. Group 1 is skipped because a signal to that group,
            // `kill(-1)`, would go to every process.
            if foreign.contains(&process.group) || is_watchdog(process) || process.group <= 1 {
                continue;
            }
            let line = || lineage(table, pid).take_while(|(pid, it)| !self.is_older(*pid, it));
            if line().any(|(pid, it)| is_root(pid, it)) || line().any(|(pid, it)| is_known(pid, it))
            {
                let runs = line().skip(1).filter(|(pid, _)| supervisors.contains(pid));
                groups.insert(process.group, runs.count());
            }
        }
        groups
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let leader = self.group.leader();
        let supervisor = self.supervisor;
        let started = self.started;
        let session = self.session;
        let inherited = self.has_inherited_children;
        write!(f, "{leader} {supervisor} {started} {session} {inherited}")
    }
}

/// The groups of a job that must end before its lock is released.
#[derive(Debug)]
pub(super) struct Job {
    origin: Origin,
    reach: Reach,
    groups: Groups,
    /// The sessions that the job is known to have started.
    sessions: Vec<UnixSession>,
    /// The sessions that have no SIGTERM from this process, as their parents may pass theirs on.
    unasked: Vec<UnixSession>,
    /// Whether the other groups were looked up at least once.
    has_searched: bool,
    /// The processes of the command's own group to which `lockc run` has sent SIGTERM.
    asked: HashSet<Pid>,
    /// Whether the job was told that its lock ends.
    is_cut: bool,
}

impl Job {
    pub(super) fn new(origin: Origin) -> Self {
        Self {
            origin,
            reach: Reach::OwnGroup,
            groups: Groups::of(origin.group),
            sessions: Vec::new(),
            unasked: Vec::new(),
            has_searched: false,
            asked: HashSet::new(),
            is_cut: false,
        }
    }

    pub(super) const fn origin(&self) -> Origin {
        self.origin
    }

    pub(super) fn has(&self, group: Group) -> bool {
        self.groups.has(group.number())
    }

    /// From now on, the job has at least the groups within `reach`.
    pub(super) fn extend(&mut self, reach: Reach) {
        self.reach = self.reach.max(reach);
    }

    /// Signals the command's own group, unless that has ended.
    pub(super) fn send_to_own_group(&self, signal: Signal) {
        if self.has(self.origin.group) {
            self.origin.group.send(signal);
        }
    }

    /// Notes that a process of the command's own group needs no SIGTERM when the command exits.
    pub(super) fn note_asked(&mut self, pid: Pid) {
        self.asked.insert(pid);
    }

    pub(super) const fn asked(&self) -> &HashSet<Pid> {
        &self.asked
    }

    /// Notes a session that another process has found while the parent of its leader lived.
    pub(super) fn note_session(&mut self, session: UnixSession) {
        if !self.sessions.contains(&session) {
            self.sessions.push(session);
        }
    }

    pub(super) fn sessions(&self) -> &[UnixSession] {
        &self.sessions
    }

    /// Forgets the sessions that are not `occupied`.
    pub(super) fn forget_empty_sessions(&mut self, occupied: &HashSet<i32>) {
        self.sessions.retain(|it| occupied.contains(&it.number()));
    }

    /// Asks the groups within `reach` to end. A nested `lockc run` asks its own command, which
    /// might take a second SIGTERM as an order to skip its cleanup. So may the parent of a session,
    /// as su(1) does: see [`ask_orphans`](Self::ask_orphans). Calls `tell` with the job's sessions
    /// before the first signal.
    pub(super) fn terminate(&mut self, reach: Reach, tell: impl FnOnce(&[UnixSession])) {
        self.extend(reach);
        // The groups are looked up before any signal is sent, while the processes that created them
        // are still alive as their parents.
        self.find_groups();
        tell(&self.sessions);
        self.unasked.clone_from(&self.sessions);
        self.unasked.retain(|it| it.may_be_told);
        let unasked = groups_of(&self.unasked, self.list());
        for (group, depth) in self.groups.iter() {
            if group == self.origin.group && !self.asked.is_empty() {
                group.terminate_except(&self.asked);
            } else if depth == 0 && !unasked.contains(&group.number()) {
                group.terminate();
            }
        }
    }

    /// Asks the sessions to end that [`terminate`](Self::terminate) has left to their parents, if
    /// those have gone. Nothing shows whether a parent has passed its signal on, so call this late.
    /// It gives up once `has_time` returns false.
    pub(super) fn ask_orphans(&mut self, has_time: impl Fn() -> bool) {
        if self.unasked.is_empty() {
            return;
        }
        let table: Table = self.list().take_while(|_| has_time()).collect();
        if !has_time() {
            return;
        }
        let is_of_job = |parent: &Process| self.groups.has(parent.group);
        let (waiting, orphans): (Vec<_>, Vec<_>) = self
            .unasked
            .iter()
            .partition(|it| it.parent(&table).is_some_and(is_of_job));
        self.unasked = waiting;
        let groups = groups_of(&orphans, table).into_iter();
        let groups = groups.filter(|it| self.groups.depth(*it) == Some(0));
        groups
            .filter_map(Group::from_raw)
            .for_each(Group::terminate);
    }

    /// Tells the job, once, that its lock ends. Unless that `is_announced`, no process is spared:
    /// one that drains after an earlier SIGTERM believes that it has the lock as long as it needs.
    pub(super) fn cut(&mut self, is_announced: bool, tell: impl FnOnce(&[UnixSession])) {
        if !mem::replace(&mut self.is_cut, true) {
            if !is_announced {
                self.asked.clear();
            }
            self.terminate(self.reach, tell);
        }
    }

    /// Kills the job's groups, including any that are created meanwhile.
    pub(super) fn kill(&mut self) {
        // The order needs the nested groups. A job that was asked to end knows them, so the
        // watchdog's kill waits for no search.
        if !self.has_searched {
            self.find_groups();
        }
        loop {
            for group in self.innermost_first() {
                group.send(Signal::KILL);
            }
            if !self.find_groups() {
                return;
            }
        }
    }

    /// Returns the groups, with each command before the nested `lockc run` that supervises it. If
    /// that run died first, its watchdog would send the command a second SIGTERM.
    fn innermost_first(&self) -> Vec<Group> {
        let mut groups: Vec<_> = self.groups.iter().collect();
        groups.sort_by_key(|(_, depth)| Reverse(*depth));
        groups.into_iter().map(|(group, _)| group).collect()
    }

    /// Whether no process of the job is running any more. Call it only if the job may be killed.
    pub(super) fn has_ended(&mut self) -> bool {
        self.has_ended_while(|| true)
    }

    /// The same, but it gives up once `has_time` returns false, so that it delays no SIGKILL.
    pub(super) fn has_ended_while(&mut self, has_time: impl Fn() -> bool) -> bool {
        self.groups.have_ended(has_time) && !self.find_groups()
    }

    /// Lists the running processes of the job's `wanted` groups.
    pub(super) fn processes(&self, wanted: impl Fn(Group) -> bool) -> Vec<(Pid, Process)> {
        let is_listed =
            |group: Group| self.groups.depth(group.number()) == Some(0) && wanted(group);
        self.running_in(is_listed).collect()
    }

    /// Lists the job's running processes that this process may not signal, such as those under
    /// sudo(8).
    pub(super) fn unkillable(&self) -> Vec<(Pid, Process)> {
        self.running_in(|group| self.has(group))
            .filter(|(pid, _)| test_kill_process(*pid) == Err(Errno::PERM))
            .collect()
    }

    /// Adds the groups within the job's reach that are not known yet. Returns whether there were
    /// any.
    pub(super) fn find_groups(&mut self) -> bool {
        if self.reach == Reach::OwnGroup {
            return false;
        }
        self.has_searched = true;
        let found = self.search();
        self.groups.add(found)
    }

    /// Notes the sessions that the job has started. Returns the groups that it has in all sessions,
    /// with their depths.
    pub(super) fn search(&mut self) -> BTreeMap<i32, usize> {
        self.sessions.retain(|it| !it.is_reused());
        loop {
            let table: Table = self.list().collect();
            let groups = self.groups_in(&table);
            let known = self.sessions.len();
            for session in UnixSession::started_by(&table, |it| groups.contains_key(&it.group)) {
                self.note_session(session);
            }
            if self.sessions.len() == known {
                return groups;
            }
        }
    }

    /// Returns the job's sessions, without noting them.
    pub(super) fn current_sessions(&mut self) -> Vec<UnixSession> {
        let noted = self.sessions.clone();
        self.search();
        mem::replace(&mut self.sessions, noted)
    }

    fn groups_in(&self, table: &Table) -> BTreeMap<i32, usize> {
        let Some(this) = table.get(&getpid()) else {
            return BTreeMap::new();
        };
        let variable = format!("{}={}", nesting::SESSION, self.origin.session);
        let is_watchdog = getpid() != self.origin.supervisor;
        let needs_variable = is_watchdog || self.origin.has_inherited_children;
        let started = self.session_numbers();
        let is_known = |pid, process: &Process| {
            self.groups.has(process.group)
                || started.contains(&process.session)
                || (needs_variable && process::has_variable(pid, &variable))
        };
        let sessions = started.iter().copied().chain([this.session]).collect();
        self.origin.groups(table, &sessions, is_known)
    }

    fn session_numbers(&self) -> HashSet<i32> {
        self.sessions.iter().map(|it| it.number()).collect()
    }

    /// Lists the processes that can be the job's.
    pub(super) fn list(&self) -> impl Iterator<Item = (Pid, Process)> + use<> {
        process::list_sessions(self.session_numbers())
    }

    /// Lists the running processes of the `wanted` groups.
    fn running_in(&self, wanted: impl Fn(Group) -> bool) -> impl Iterator<Item = (Pid, Process)> {
        let is_wanted = move |it: &Process| Group::from_raw(it.group).is_some_and(&wanted);
        self.list()
            .filter(move |(_, it)| !it.is_zombie && is_wanted(it))
    }
}

/// Returns the groups that these `processes` have in `sessions`. Without a session it reads none.
fn groups_of(
    sessions: &[UnixSession],
    processes: impl IntoIterator<Item = (Pid, Process)>,
) -> HashSet<i32> {
    if sessions.is_empty() {
        return HashSet::new();
    }
    let numbers: HashSet<_> = sessions.iter().map(|it| it.number()).collect();
    let processes = processes.into_iter().map(|(_, it)| it);
    let members = processes.filter(|it| numbers.contains(&it.session));
    members.map(|it| it.group).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SESSION: i32 = 5;

    /// Returns the groups of the command 20, which the supervisor 10 started in tick 2. Each row
    /// has an id, a parent, a group, a session and a tick.
    fn groups(rows: &[[i32; 5]], watchdogs: &[i32], marked: &[i32]) -> Vec<(i32, usize)> {
        let process = |&[pid, parent, group, session, tick]: &[i32; 5]| {
            let name = ["sh", WATCHDOG][usize::from(watchdogs.contains(&pid))];
            let process = Process {
                name: name.to_owned(),
                parent: Pid::from_raw(parent),
                group,
                session,
                started: tick.try_into().expect("not negative"),
                is_zombie: false,
                is_busy: false,
                is_stopped: false,
            };
            (Pid::from_raw(pid).expect("not zero"), process)
        };
        let origin = Origin::parse("20 10 2 0 false").expect("an origin");
        let is_marked = |pid: Pid, _: &Process| marked.contains(&pid.as_raw_pid());
        let table = rows.iter().map(process).collect();
        let groups = origin.groups(&table, &[SESSION].into(), is_marked);
        groups.into_iter().collect()
    }

    #[test]
    fn a_job_has_the_new_groups_of_its_descendants_in_its_session() {
        let rows = [
            [10, 5, 10, SESSION, 1],  // the supervisor
            [15, 10, 15, SESSION, 2], // the supervisor's inherited child, of the command's tick
            [20, 10, 20, SESSION, 2], // the command
            [21, 20, 21, SESSION, 3], // timeout(1)
            [22, 10, 22, SESSION, 3], // an orphan
            [23, 20, 23, 23, 3],      // a daemon
            [24, 15, 24, SESSION, 3], // a child of the inherited child
            [25, 20, 10, SESSION, 3], // a process that has joined the supervisor's group
            [26, 5, 26, SESSION, 3],  // another job of the shell
            [27, 10, 27, SESSION, 3], // a new watchdog
            [28, 20, 1, SESSION, 3],  // a process that has joined the group of a hidden init
            [30, 20, 20, SESSION, 3], // a nested run
            [31, 30, 31, SESSION, 3], // the watchdog of the nested run
            [32, 30, 32, SESSION, 3], // the command of the nested run
        ];
        let expected = [(20, 0), (21, 0), (22, 0), (32, 1)];
        assert_eq!(groups(&rows, &[27, 31], &[]), expected);
    }

    #[test]
    fn the_command_of_a_nested_run_is_killed_before_that_run() {
        let rows = [
            [10, 5, 10, SESSION, 1],  // the supervisor
            [20, 10, 20, SESSION, 2], // the command, which is a nested run
            [21, 20, 21, SESSION, 3], // the watchdog of that run
            [22, 20, 22, SESSION, 3], // the command of that run, which is a third run
            [23, 22, 23, SESSION, 3], // the watchdog of the third run
            [24, 22, 24, SESSION, 3], // the command of the third run
        ];
        let mut job = Job::new(Origin::parse("20 10 2 0 false").expect("an origin"));
        job.groups.add(groups(&rows, &[21, 23], &[]));
        let order = job.innermost_first().into_iter();
        let order: Vec<_> = order.map(|it| it.leader().as_raw_pid()).collect();
        assert_eq!(order, [24, 22, 20]);
    }

    #[test]
    fn without_its_supervisor_a_job_has_the_processes_with_its_variable_and_their_descendants() {
        let rows = [
            [10, 5, 10, SESSION, 4],  // a process that reuses the dead supervisor's id
            [11, 10, 11, SESSION, 4], // a child of process 10
            [22, 1, 22, SESSION, 3],  // an orphan with the variable
            [23, 22, 23, SESSION, 3], // a child of that orphan, without the variable
            [24, 1, 24, 24, 3],       // a daemon with the variable
            [25, 26, 25, SESSION, 3], // a cycle of reused ids
            [26, 25, 26, SESSION, 3],
        ];
        assert_eq!(groups(&rows, &[], &[22, 24]), [(22, 0), (23, 0)]);
    }
}
