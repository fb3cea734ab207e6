//! Records the calls of concurrent clients and their answers.
//!
//! A counter orders a history. It is read before a call is sent, and again after its answer has
//! arrived. So its order agrees with real time, and a checker that respects it reports no false
//! violation.

mod client;
mod text;

#[cfg(test)]
pub(super) mod simulated;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

pub use self::client::RecordedClerk;
pub use self::text::HistoryError;
use crate::poison::locked;
use crate::service::Verb;
use crate::types::LockName;

/// A point in a history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Moment {
    /// Its position in the order of all calls and answers.
    pub tick: u64,
    /// The time since the recorder was started, to compare with logs.
    pub since_start: Duration,
}

impl Moment {
    /// The moment before every call.
    pub const START: Self = Self {
        tick: 0,
        since_start: Duration::ZERO,
    };
}

/// The outcome of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// It was answered.
    Answered {
        /// Whether the call locked or unlocked.
        result: bool,
        /// When the answer arrived.
        at: Moment,
    },
    /// There was no answer. The call may have taken effect at any time after its start, or never.
    Unknown,
}

/// A call of a client.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Operation {
    /// The number of the client.
    pub client: u32,
    /// Whether it locks or unlocks.
    pub verb: Verb,
    /// The lock.
    pub name: LockName,
    /// The moment before the call was sent.
    pub called: Moment,
    /// The outcome.
    pub outcome: Outcome,
}

impl Operation {
    /// The answer, if there was one.
    #[must_use]
    pub const fn result(&self) -> Option<bool> {
        match self.outcome {
            Outcome::Answered { result, .. } => Some(result),
            Outcome::Unknown => None,
        }
    }

    /// When the answer arrived, if there was one.
    #[must_use]
    pub const fn answered(&self) -> Option<Moment> {
        match self.outcome {
            Outcome::Answered { at, .. } => Some(at),
            Outcome::Unknown => None,
        }
    }

    /// Whether it may have taken effect after `moment`.
    #[must_use]
    pub fn may_be_after(&self, moment: Moment) -> bool {
        self.answered().is_none_or(|answered| answered > moment)
    }

    /// Whether it was answered before `other` was called, so it took effect earlier.
    #[must_use]
    pub fn is_over_before(&self, other: &Self) -> bool {
        !self.may_be_after(other.called)
    }

    /// Whether it may have changed its lock.
    #[must_use]
    pub fn may_have_changed(&self) -> bool {
        self.result() != Some(false)
    }
}

/// The calls of concurrent clients, in order. Its text form has one call per line, and is parsed
/// with [`str::parse`].
///
/// # Examples
///
/// ```
/// use lockservice::testkit::History;
///
/// let history: History = "c1 lock 0..3 true jobs\n\
///                         c2 lock 1..2 false jobs\n\
///                         c2 unlock 4..? unknown jobs\n"
///     .parse()?;
/// assert_eq!(history.operations().len(), 3);
/// # Ok::<(), lockservice::testkit::HistoryError>(())
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct History {
    operations: Vec<Operation>,
}

impl History {
    /// The calls, in order.
    #[must_use]
    pub fn operations(&self) -> &[Operation] {
        &self.operations
    }

    /// The calls of each lock, because locks do not depend on each other.
    #[must_use]
    pub fn by_name(&self) -> BTreeMap<&LockName, Vec<&Operation>> {
        let mut names: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for operation in &self.operations {
            names.entry(&operation.name).or_default().push(operation);
        }
        names
    }
}

impl FromIterator<Operation> for History {
    fn from_iter<I: IntoIterator<Item = Operation>>(operations: I) -> Self {
        let mut operations: Vec<_> = operations.into_iter().collect();
        operations.sort_by_key(|operation| operation.called);
        Self { operations }
    }
}

/// Records a history. Clones share the history.
///
/// # Examples
///
/// ```
/// use lockservice::testkit::{Recorder, Verb};
///
/// let recorder = Recorder::new();
/// let name = "jobs".parse()?;
/// let call = recorder.invoke(1, Verb::Lock, &name);
/// // ... the call itself ...
/// call.returned(true);
/// println!("{}", recorder.history());
/// # Ok::<(), lockservice::types::NameError>(())
/// ```
#[derive(Clone)]
pub struct Recorder {
    started: Instant,
    tape: Arc<Mutex<Tape>>,
}

#[derive(Default)]
struct Tape {
    ticks: u64,
    /// The number of calls that were taken out.
    taken: usize,
    /// `None` for calls that were certainly not executed.
    operations: Vec<Option<Operation>>,
}

impl Tape {
    /// Returns the call with this index, counted from the start, if it is still here.
    fn operation(&mut self, index: usize) -> Option<&mut Option<Operation>> {
        self.operations.get_mut(index.checked_sub(self.taken)?)
    }
}

impl Recorder {
    /// Creates a recorder with an empty history.
    #[must_use]
    pub fn new() -> Self {
        Self {
            started: Instant::now(),
            tape: Arc::default(),
        }
    }

    /// Records a call of `client`. Use this before the call is sent.
    pub fn invoke(&self, client: u32, verb: Verb, name: &LockName) -> Call {
        let mut tape = self.tape();
        let operation = Operation {
            client,
            verb,
            name: name.clone(),
            called: self.now(&mut tape),
            outcome: Outcome::Unknown,
        };
        tape.operations.push(Some(operation));
        Call {
            recorder: self.clone(),
            index: tape.taken + tape.operations.len() - 1,
        }
    }

    /// Returns the history so far. Calls in progress are unknown in it.
    #[must_use]
    pub fn history(&self) -> History {
        self.tape().operations.iter().flatten().cloned().collect()
    }

    /// Removes the history so far and returns it. Calls in progress are unknown in it, and stay so.
    ///
    /// Use this for a history that is too long to keep: take each part while no call is in
    /// progress, and pass it to a [`HistoryChecker`](super::rounds::HistoryChecker).
    #[must_use]
    pub fn take(&self) -> History {
        let mut tape = self.tape();
        tape.taken += tape.operations.len();
        std::mem::take(&mut tape.operations)
            .into_iter()
            .flatten()
            .collect()
    }

    fn now(&self, tape: &mut Tape) -> Moment {
        tape.ticks += 1;
        Moment {
            tick: tape.ticks,
            since_start: self.started.elapsed(),
        }
    }

    fn tape(&self) -> MutexGuard<'_, Tape> {
        locked(&self.tape)
    }
}

impl Default for Recorder {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for Recorder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let operations = self.tape().operations.len();
        f.debug_struct("Recorder")
            .field("operations", &operations)
            .finish_non_exhaustive()
    }
}

/// A call in progress. If dropped, its outcome stays unknown.
#[derive(Debug)]
#[must_use = "a call that is dropped at once is recorded as unknown"]
pub struct Call {
    recorder: Recorder,
    index: usize,
}

impl Call {
    /// Records the answer. Use this after it has arrived.
    pub fn returned(self, result: bool) {
        let mut tape = self.recorder.tape();
        let at = self.recorder.now(&mut tape);
        if let Some(Some(operation)) = tape.operation(self.index) {
            operation.outcome = Outcome::Answered { result, at };
        }
    }

    /// Records that the outcome is unknown, like dropping this.
    pub fn unknown(self) {
        drop(self);
    }

    /// Removes the call from the history, because it was certainly not executed.
    pub fn refused(self) {
        if let Some(operation) = self.recorder.tape().operation(self.index) {
            *operation = None;
        }
    }
}
