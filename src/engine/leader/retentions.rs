//! The retention timers: how long retained locks stay held, whatever happens to their sessions.
//!
//! Like the [lease timers](super::leases), these timers are not replicated; a replicated command
//! releases the lock. At intervals a command replicates the remaining time, and a new leader counts
//! from there. So a retention never ends early, and a failover extends it by at most one interval.
//! A leader that hands over first replicates the remaining times that matter most.
//!
//! Records of jobs are many and long, and ending late does them no harm. So their interval is up
//! to an hour, and one that is kept forever has no timer. [`Lifetime`] says how they outlast
//! a day.
//!
//! A new leader serves first, and starts its timers in steps, the shortest retentions first. Each
//! counts from the start of the leadership, whenever it is started.
//!
//! The race: if a command of the old timer followed a `Retain` in the log, it would cut the new
//! retention short. So a timer proposes nothing while a `Retain` of its lock is in flight. The
//! timer keeps running, because the `Retain` may be refused.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque};
use std::iter::from_fn;
use std::time::Duration;

#[cfg(test)]
use super::Moments;
use super::Now;
use super::deadlines::Deadlines;
use super::leases::{EXPIRIES_IN_STEP, EXPIRY_PAUSE};
use crate::config::RETENTION_STEPS;
use crate::machine::{Command, Machine};
use crate::service::{Acquired, CallId};
use crate::types::{Lifetime, Retention, Seq, Token};

/// The shortest interval between two commands that replicate a retention's remaining time.
const SHORTEST_STEP: Duration = Duration::from_secs(1);

/// The longest such interval. 50 s: with the time to commit, a failover adds less than a minute.
const LONGEST_STEP: Duration = Duration::from_secs(50);

/// The longest such interval for a record. An hour: records end even if no leader lasts a day.
const LONGEST_RECORD_STEP: Duration = Duration::from_hours(1);

/// The most retentions that a handover replicates. Their commands must commit well within an
/// election timeout, or holders could lose their locks.
const MAX_CHECKPOINTED: usize = 10_000;

/// How many timers a new leader starts in one step. 2,048: a few milliseconds of work, and a
/// million timers run within seconds.
pub(super) const TIMERS_IN_STEP: usize = 2_048;

/// The retentions that this leader knows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Retentions {
    timers: BTreeMap<Token, RetentionTimer>,
    deadlines: Deadlines<Token>,
    /// The `Retain` commands in flight, the oldest first: the id of each call, and the number of
    /// the call that acquired its lock.
    in_flight: VecDeque<(CallId, Seq)>,
    /// No timer fires before this time. The pause spreads the load after a failover, when all long
    /// retentions come due together.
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

#[derive(Debug, Clone, PartialEq, Eq)]
struct RetentionTimer {
    ends: Now,
    /// When to replicate the remaining time.
    due: Now,
    /// Set if the lock is a record.
    record: Option<Lifetime>,
}

impl RetentionTimer {
    fn new(ends: Now, record: Option<Lifetime>, now: Now) -> Self {
        let left = ends.since(now);
        let longest = record.map_or(LONGEST_STEP, |_| LONGEST_RECORD_STEP);
        let step = (left / RETENTION_STEPS).clamp(SHORTEST_STEP, longest);
        let due = now.after(step.min(left));
        Self { ends, due, record }
    }

    /// Starts a timer with the replicated time, if the lock is retained and not kept forever.
    fn of(token: Token, machine: &Machine, now: Now) -> Option<Self> {
        let (left, record) = machine.time_left(token)?;
        (record != Some(Lifetime::FOREVER)).then(|| Self::new(now.after(left), record, now))
    }

    /// The command that replicates the remaining time.
    fn elapse(&self, token: Token, now: Now) -> Command {
        let left = self.ends.since(now);
        let left = self.record.map_or(left, |it| it.retention(left));
        let left = Retention::new(left).unwrap_or_default();
        Command::Elapse { token, left }
    }
}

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
        let deadlines = self.deadlines.len();
        assert_eq!(timers, deadlines, "each retention has one deadline");
    }

    /// Starts or restarts a timer with the replicated time, or ends it if there is none.
    pub(super) fn begin(&mut self, token: Token, machine: &Machine, now: Now) {
        self.end(token);
        if let Some(timer) = RetentionTimer::of(token, machine, now) {
            self.insert(token, timer);
        }
    }

    #[cfg(test)]
    fn start(&mut self, token: Token, left: Duration, record: Option<Lifetime>, now: Now) {
        self.end(token);
        self.insert(token, RetentionTimer::new(now.after(left), record, now));
    }

    fn insert(&mut self, token: Token, timer: RetentionTimer) {
        self.deadlines.insert(timer.due, token);
        self.timers.insert(token, timer);
    }

    pub(super) fn end(&mut self, token: Token) {
        if let Some(timer) = self.timers.remove(&token) {
            self.deadlines.remove(timer.due, token);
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

    /// When the next command is due, or more timers must be started.
    pub(super) fn next_due(&self) -> Option<Now> {
        let inherited = self.inherited.as_ref().map(|it| it.since);
        Some(
            inherited
                .or_else(|| self.deadlines.next())?
                .max(self.paused_until),
        )
    }

    /// Returns the commands that are due, as many as one step allows. Each replicates a remaining
    /// time, which is zero when the retention has ended.
    pub(super) fn take_due(&mut self, now: Now, machine: &Machine) -> Vec<Command> {
        let mut commands = Vec::new();
        if self.next_due().is_none_or(|due| now < due) {
            return commands;
        }
        if self.inherited.is_some() {
            self.start_inherited(machine);
            self.paused_until = now.after(EXPIRY_PAUSE);
        }
        let changing = self.changing(machine);
        while let Some(token) = self.deadlines.pop(now)
            && let Some(timer) = self.timers.remove(&token)
        {
            if changing.contains(&token) {
                let due = now.after(EXPIRY_PAUSE);
                self.insert(token, RetentionTimer { due, ..timer });
                continue;
            }
            commands.push(timer.elapse(token, now));
            if now < timer.ends {
                self.insert(token, RetentionTimer::new(timer.ends, timer.record, now));
            }
            if commands.len() == EXPIRIES_IN_STEP {
                self.paused_until = now.after(EXPIRY_PAUSE);
                break;
            }
        }
        commands
    }

    /// Returns the commands that replicate the remaining time of retentions that have not ended.
    /// If there are too many, retained locks come before records, and the soonest end first. The
    /// others end late, as after a failover.
    pub(super) fn checkpoint(&self, now: Now, machine: &Machine) -> Vec<Command> {
        let changing = self.changing(machine);
        let mut running = Vec::with_capacity(self.timers.len());
        for (token, timer) in &self.timers {
            if now < timer.ends && !changing.contains(token) {
                running.push((timer.record.is_some(), timer.ends, *token));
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
            self.start(token, Duration::ZERO, None, now);
        }
    }

    #[cfg(test)]
    pub(super) fn tokens(&self) -> impl Iterator<Item = Token> {
        self.timers.keys().copied()
    }

    #[cfg(test)]
    pub(super) fn canonicalize(&mut self, longest: Duration, names: &mut impl Moments) {
        self.deadlines.clear();
        for (token, timer) in &mut self.timers {
            names.due(&mut timer.ends, longest);
            timer.due = timer.ends;
            self.deadlines.insert(timer.due, *token);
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

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: Token = Token(7);

    fn at(seconds: u64) -> Now {
        Now(Duration::from_secs(seconds))
    }

    fn retention(seconds: u64) -> Retention {
        Retention::new(Duration::from_secs(seconds)).expect("less than a day")
    }

    fn take(retentions: &mut Retentions, now: Now) -> Option<(Token, Retention)> {
        match retentions.take_due(now, &Machine::default())[..] {
            [] => None,
            [Command::Elapse { token, left }] => Some((token, left)),
            ref other => panic!("{other:?}"),
        }
    }

    #[test]
    fn many_long_retentions_are_replicated_every_50_seconds_in_steps_with_pauses() {
        let mut retentions = Retentions::default();
        let machine = Machine::default();
        for token in 0..=EXPIRIES_IN_STEP as u64 {
            retentions.start(Token(token), retention(3_600).duration(), None, at(0));
        }
        assert_eq!(retentions.next_due(), Some(at(50)));
        assert_eq!(
            retentions.take_due(at(50), &machine).len(),
            EXPIRIES_IN_STEP
        );
        assert_eq!(retentions.take_due(at(50), &machine), []);
        let next = at(50).after(EXPIRY_PAUSE);
        assert_eq!(retentions.next_due(), Some(next));
        assert_eq!(retentions.take_due(next, &machine).len(), 1);
    }

    #[test]
    fn the_remaining_time_is_replicated_in_shrinking_steps_until_it_is_zero() {
        let mut retentions = Retentions::default();
        retentions.start(TOKEN, retention(16).duration(), None, at(100));
        assert_eq!(retentions.next_due(), Some(at(104)));
        assert_eq!(take(&mut retentions, at(103)), None);
        assert_eq!(take(&mut retentions, at(104)), Some((TOKEN, retention(12))));
        assert_eq!(take(&mut retentions, at(107)), Some((TOKEN, retention(9))));
        let left = retentions.left(TOKEN, &Machine::default(), at(110));
        assert_eq!(left, Some(Duration::from_secs(6)));
        assert_eq!(take(&mut retentions, at(114)), Some((TOKEN, retention(2))));
        assert_eq!(retentions.next_due(), Some(at(115)), "no step is shorter");
        let over = (TOKEN, Retention::ZERO);
        assert_eq!(take(&mut retentions, at(116)), Some(over));
        assert_eq!(retentions, Retentions::default());
    }

    #[test]
    fn a_checkpoint_is_limited_to_retained_locks_and_the_records_that_end_first() {
        let mut retentions = Retentions::default();
        let day = Duration::from_hours(24);
        let record = Lifetime::new(day);
        for token in 1..=15_000 {
            retentions.start(
                Token(token),
                Duration::from_secs(15_001 - token),
                record,
                at(0),
            );
        }
        retentions.start(Token(0), day, None, at(0));
        let commands = retentions.checkpoint(at(0), &Machine::default());
        let token = |command| match command {
            Command::Elapse { token, .. } => token.0,
            other => panic!("{other:?}"),
        };
        let tokens: BTreeSet<_> = commands.into_iter().map(token).collect();
        assert!(tokens.into_iter().eq([0].into_iter().chain(5_002..=15_000)));
    }

    #[test]
    fn a_restarted_retention_ends_later_and_an_ended_one_leaves_no_trace() {
        let mut retentions = Retentions::default();
        retentions.start(TOKEN, retention(1).duration(), None, at(0));
        retentions.start(TOKEN, retention(2).duration(), None, at(0));
        assert_eq!(take(&mut retentions, at(1)), Some((TOKEN, retention(1))));
        retentions.end(TOKEN);
        assert_eq!(retentions, Retentions::default());
    }
}
