//! The retention timers: how long retained locks stay held, whatever happens to their sessions.
//!
//! Like the [lease timers](super::leases), these timers are not replicated; a replicated command
//! releases the lock. At intervals a command replicates the remaining time, and a new leader counts
//! from there. So a retention never ends early, and a failover extends it by at most one interval.
//! A leader that hands over first replicates the remaining times that matter most.
//!
//! Commands that are due wait for [room](super::upkeep), and retained locks get it before the
//! records of jobs.
//!
//! A new leader serves first, and starts its timers in steps, the shortest retentions first. Each
//! counts from the start of the leadership, whenever it is started.
//!
//! The race: if a command of the old timer followed a `Retain` in the log, it would cut the new
//! retention short. So a timer proposes nothing while a `Retain` of its lock is in flight. The
//! timer keeps running, because the `Retain` may be refused.

#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque};
use std::iter::from_fn;
use std::time::Duration;

#[cfg(test)]
use super::Moments;
use super::Now;
use super::deadlines::Deadlines;
use super::leases::EXPIRY_PAUSE;
use super::retention_timer::RetentionTimer;
use super::upkeep::UpkeepRoom;
use crate::machine::{Command, Machine};
use crate::service::{Acquired, CallId};
use crate::types::{Retention, Seq, Token};

/// The most retentions that a handover replicates. Their commands must commit well within an
/// election timeout, or holders could lose their locks.
const MAX_CHECKPOINTED: usize = 10_000;

/// How many timers a new leader starts in one step. 2,048: a few milliseconds of work, and a
/// million timers run within seconds.
pub(super) const TIMERS_IN_STEP: usize = 2_048;

/// The retentions that this leader knows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Retentions {
    timers: BTreeMap<Token, RetentionTimer>,
    of_locks: Deadlines<Token>,
    of_records: Deadlines<Token>,
    /// The `Retain` commands in flight, the oldest first: the id of each call, and the number of
    /// the call that acquired its lock.
    in_flight: VecDeque<(CallId, Seq)>,
    /// No timer fires before this time. The pause leaves the processor to clients after a failover,
    /// when all long retentions come due together.
    paused_until: Now,
    inherited: Option<Inherited>,
}

/// The retentions of earlier leaders whose timers are not started yet.
#[derive(Debug, Clone)]
struct Inherited {
    /// When the leadership began.
    since: Now,
    /// The shortest first. A heap is built several times as fast as a sorted list.
    waiting: BinaryHeap<Reverse<(Retention, Token)>>,
}

impl PartialEq for Inherited {
    fn eq(&self, other: &Self) -> bool {
        self.since == other.since && self.waiting.as_slice() == other.waiting.as_slice()
    }
}

impl Eq for Inherited {}

impl Retentions {
    /// Starts the first timers of a new leader. [`Self::take_due`] starts the others.
    pub(super) fn new(machine: &Machine, now: Now) -> Self {
        let mut waiting = Vec::with_capacity(usize::try_from(machine.retained()).unwrap_or(0));
        let retentions = machine.retentions();
        waiting.extend(retentions.map(|(token, left)| Reverse((left, token))));
        let mut retentions = Self {
            inherited: Some(Inherited {
                since: now,
                waiting: waiting.into(),
            }),
            ..Self::default()
        };
        retentions.start_inherited(machine);
        retentions
    }

    /// Starts one step's inherited timers. A lock that was retained anew has its timer already.
    fn start_inherited(&mut self, machine: &Machine) {
        let Some(mut inherited) = self.inherited.take() else {
            return;
        };
        for Reverse((_, token)) in from_fn(|| inherited.waiting.pop()).take(TIMERS_IN_STEP) {
            if !self.timers.contains_key(&token) {
                self.begin(token, machine, inherited.since);
            }
        }
        self.inherited = Some(inherited).filter(|it| !it.waiting.is_empty());
    }

    pub(super) fn assert_invariants(&self) {
        let timers = self.timers.len();
        let deadlines = self.of_locks.len() + self.of_records.len();
        assert_eq!(timers, deadlines, "each retention has one deadline");
    }

    /// The number of timers, started or not.
    pub(crate) fn len(&self) -> usize {
        self.timers.len() + self.inherited.as_ref().map_or(0, |it| it.waiting.len())
    }

    /// Starts or restarts a timer with the replicated time, or ends it if there is none.
    pub(super) fn begin(&mut self, token: Token, machine: &Machine, now: Now) {
        self.end(token);
        if let Some(timer) = RetentionTimer::of(token, machine, now) {
            self.insert(token, timer);
        }
    }

    #[cfg(test)]
    fn start(&mut self, token: Token, left: Duration, now: Now) {
        self.end(token);
        self.insert(token, RetentionTimer::new(left, None, now));
    }

    const fn deadlines(&mut self, of_records: bool) -> &mut Deadlines<Token> {
        if of_records {
            &mut self.of_records
        } else {
            &mut self.of_locks
        }
    }

    fn insert(&mut self, token: Token, timer: RetentionTimer) {
        self.deadlines(timer.is_of_record())
            .insert(timer.due, token);
        self.timers.insert(token, timer);
    }

    pub(super) fn end(&mut self, token: Token) {
        if let Some(timer) = self.timers.remove(&token) {
            self.deadlines(timer.is_of_record())
                .remove(timer.due, token);
        }
    }

    /// The remaining time of a retention.
    pub(super) fn left(&self, token: Token, machine: &Machine, now: Now) -> Option<Duration> {
        let ends = match self.timers.get(&token) {
            Some(timer) => timer.ends,
            None => RetentionTimer::of(token, machine, self.inherited.as_ref()?.since)?.ends,
        };
        Some(ends.since(now))
    }

    /// Notes that a `Retain` command is proposed.
    pub(super) fn proposed(&mut self, id: CallId, acquired: Seq) {
        self.in_flight.push_back((id, acquired));
    }

    /// Notes that a `Retain` command is applied, with any outcome, or never will be.
    pub(super) fn settled(&mut self, id: CallId, acquired: Seq) {
        if let Some(place) = self.in_flight.iter().position(|it| *it == (id, acquired)) {
            self.in_flight.remove(place);
        }
    }

    /// The locks whose retentions a command in flight may replace.
    fn changing(&self, machine: &Machine) -> BTreeSet<Token> {
        let calls = self.in_flight.iter();
        let tokens = calls.filter_map(|(id, acquired)| grant(machine, id, *acquired));
        tokens.collect()
    }

    /// When the next command is due that has `room`, or more timers must be started.
    pub(super) fn next_due(&self, room: UpkeepRoom) -> Option<Now> {
        let due = [
            self.inherited.as_ref().map(|it| it.since),
            self.of_locks.next().filter(|_| room.for_locks > 0),
            self.of_records.next().filter(|_| room.for_records > 0),
        ];
        Some(due.into_iter().flatten().min()?.max(self.paused_until))
    }

    /// Returns the commands that are due, as many as have `room`. Each replicates a remaining time,
    /// which is zero when the retention has ended.
    pub(super) fn take_due(
        &mut self,
        now: Now,
        machine: &Machine,
        room: UpkeepRoom,
    ) -> Vec<Command> {
        let mut commands = Vec::new();
        if self.next_due(room).is_none_or(|due| now < due) {
            return commands;
        }
        if self.inherited.is_some() {
            self.start_inherited(machine);
            self.paused_until = now.after(EXPIRY_PAUSE);
        }
        let changing = self.changing(machine);
        for (of_records, most) in [(false, room.for_locks), (true, room.for_records)] {
            while commands.len() < most
                && let Some(token) = self.deadlines(of_records).pop(now)
            {
                commands.extend(self.fire(token, now, changing.contains(&token)));
            }
        }
        if commands.len() == room.for_locks {
            self.paused_until = now.after(EXPIRY_PAUSE);
        }
        commands
    }

    /// Returns the command of a timer whose deadline was removed, and sets its next deadline.
    fn fire(&mut self, token: Token, now: Now, is_changing: bool) -> Option<Command> {
        let timer = self.timers.remove(&token)?;
        if is_changing {
            self.insert(token, timer.due_at(now.after(EXPIRY_PAUSE)));
            return None;
        }
        if now < timer.ends {
            self.insert(token, timer.next(now));
        }
        Some(timer.elapse(token, now))
    }

    /// Returns the commands that replicate the remaining time of retentions that have not ended.
    /// If there are too many, retained locks come before records, and the soonest end first. The
    /// others end late, as after a failover.
    pub(super) fn checkpoint(&self, now: Now, machine: &Machine) -> Vec<Command> {
        let changing = self.changing(machine);
        let mut running = Vec::with_capacity(self.timers.len());
        for (token, timer) in &self.timers {
            if now < timer.ends && !changing.contains(token) {
                running.push((timer.is_of_record(), timer.ends, *token));
            }
        }
        if running.len() > MAX_CHECKPOINTED {
            running.select_nth_unstable(MAX_CHECKPOINTED);
            running.truncate(MAX_CHECKPOINTED);
        }
        let elapse = |(_, _, token)| self.timers[&token].elapse(token, now);
        running.into_iter().map(elapse).collect()
    }

    /// Makes a retention end at `now`.
    #[cfg(test)]
    pub(super) fn end_now(&mut self, token: Token, now: Now) {
        if self.timers.contains_key(&token) {
            self.start(token, Duration::ZERO, now);
        }
    }

    #[cfg(test)]
    pub(super) fn tokens(&self) -> impl Iterator<Item = Token> {
        self.timers.keys().copied()
    }

    #[cfg(test)]
    pub(super) fn canonicalize(&mut self, longest: Duration, names: &mut impl Moments) {
        self.of_locks.clear();
        self.of_records.clear();
        for (token, mut timer) in std::mem::take(&mut self.timers) {
            names.due(&mut timer.ends, longest);
            self.insert(token, timer.due_at(timer.ends));
        }
    }
}

/// The token that the session of `id` got for its call `acquired`, if that was granted.
pub(crate) fn grant(machine: &Machine, id: &CallId, acquired: Seq) -> Option<Token> {
    let first = CallId {
        seq: acquired,
        ..*id
    };
    match machine.acquired(&first) {
        Acquired::Granted(token) => Some(token),
        _ => None,
    }
}
