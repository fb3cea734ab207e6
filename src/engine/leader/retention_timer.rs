//! The timer of one retention: when it ends, and when its remaining time is replicated.
//!
//! Each such *checkpoint* costs a command, and bounds what a failover adds to the retention.
//! Somebody may wait for a retained lock, so its steps shrink towards its end. Records of jobs are
//! many and long, and ending late does them no harm. So a record keeps its first step, and its
//! checkpoints fall on whole seconds, at which all records share a frame or an entry of the log.
//! [`Lifetime`] says how a record outlasts a day.

use std::num::NonZeroU32;
use std::time::Duration;

use super::Now;
use crate::config::RETENTION_STEPS;
use crate::machine::{Command, Machine};
use crate::types::{Lifetime, Retention, Token};

/// The shortest interval between two checkpoints.
const SHORTEST_STEP: Duration = Duration::from_secs(1);

/// The longest such interval. 50 s: with the time to commit, a failover adds less than a minute.
const LONGEST_STEP: Duration = Duration::from_secs(50);

/// The longest such interval for a record. An hour: records end even if no leader lasts a day.
const LONGEST_RECORD_STEP: Duration = Duration::from_hours(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RetentionTimer {
    pub(super) ends: Now,
    /// The time of the next checkpoint, or the end.
    pub(super) due: Now,
    /// Set if the lock is a record.
    record: Option<Record>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Record {
    lifetime: Lifetime,
    step_seconds: NonZeroU32,
}

impl Record {
    fn new(lifetime: Lifetime, left: Duration) -> Self {
        let step = (left / RETENTION_STEPS).min(LONGEST_RECORD_STEP);
        let seconds = u32::try_from(step.as_millis().div_ceil(1_000)).ok();
        let step_seconds = seconds.and_then(NonZeroU32::new);
        Self {
            lifetime,
            step_seconds: step_seconds.unwrap_or(NonZeroU32::MIN),
        }
    }

    /// The first checkpoint after `now`, or the end if that follows at once.
    fn next_due(self, now: Now, ends: Now) -> Now {
        let second = now.0.as_secs() + u64::from(self.step_seconds.get());
        let due = Now(Duration::from_secs(second));
        if ends.since(due) < SHORTEST_STEP {
            ends
        } else {
            due
        }
    }
}

impl RetentionTimer {
    /// Starts a timer. Only a record has a `lifetime`.
    pub(super) fn new(left: Duration, lifetime: Option<Lifetime>, now: Now) -> Self {
        let ends = now.after(left);
        let record = lifetime.map(|it| Record::new(it, left));
        let due = now;
        Self { ends, due, record }.next(now)
    }

    /// Starts a timer with the replicated time, if the lock is retained and not kept forever.
    pub(super) fn of(token: Token, machine: &Machine, now: Now) -> Option<Self> {
        let (left, lifetime) = machine.time_left(token)?;
        (lifetime != Some(Lifetime::FOREVER)).then(|| Self::new(left, lifetime, now))
    }

    /// The timer after a checkpoint at `now`.
    pub(super) fn next(self, now: Now) -> Self {
        let due = if let Some(record) = self.record {
            record.next_due(now, self.ends)
        } else {
            let step = self.ends.since(now) / RETENTION_STEPS;
            let step = step.clamp(SHORTEST_STEP, LONGEST_STEP);
            now.after(step).min(self.ends)
        };
        Self { due, ..self }
    }

    /// The same timer, due at another time.
    pub(super) const fn due_at(self, due: Now) -> Self {
        Self { due, ..self }
    }

    pub(super) const fn is_of_record(&self) -> bool {
        self.record.is_some()
    }

    /// The command that replicates the remaining time.
    pub(super) fn elapse(&self, token: Token, now: Now) -> Command {
        let left = self.ends.since(now);
        let left = self.record.map_or(left, |it| it.lifetime.retention(left));
        let left = Retention::new(left).unwrap_or_default();
        Command::Elapse { token, left }
    }
}
