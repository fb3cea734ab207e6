//! Counts the rare states that the runs of a cluster reach, from the members' logs. A simulation
//! that never gets there would pass whatever the code does there.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Once;

use tracing::field::Field;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::{Context, SubscriberExt as _};
use tracing_subscriber::{Layer, registry};

use super::members::Step;

/// Something that a run may reach.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum State {
    InstalledSnapshot,
    /// A snapshot was written in part or in whole, and then discarded.
    InterruptedSnapshot,
    TruncatedLog,
    /// A member was removed, and a new one added.
    ChangedMembers,
    /// Members were added to a cluster of one to three.
    Grown,
    /// Members were removed, until one to three were left.
    Shrunk,
    /// A member started with a snapshot that lists other voters than its log.
    StaleMembershipInSnapshot,
    /// A member crashed after this step of an installation.
    CrashedAfter(Step),
    /// The same, and its log had another entry at the snapshot's index.
    CrashedOverConflictAfter(Step),
    /// A member that had acknowledged committed entries started, and still had them.
    CheckedStart,
    /// The digests of two members were compared at one op.
    ComparedReplicas,
    /// A member has found that its leader differs from it, which fails a run.
    Divergence,
}

impl State {
    /// What many seeds of a cluster must reach.
    pub(crate) const EXPECTED: &[Self] = &[
        Self::InstalledSnapshot,
        Self::InterruptedSnapshot,
        Self::TruncatedLog,
        Self::ChangedMembers,
        Self::Grown,
        Self::Shrunk,
        Self::StaleMembershipInSnapshot,
        Self::CrashedAfter(Step::Received),
        Self::CrashedAfter(Step::Truncated),
        Self::CrashedAfter(Step::Renamed),
        Self::CrashedAfter(Step::Published),
        Self::CrashedAfter(Step::Purged),
        Self::CheckedStart,
        Self::ComparedReplicas,
    ];
}

/// How the message begins that shows a state.
const MESSAGES: [(&str, State); 4] = [
    ("installed the leader's snapshot", State::InstalledSnapshot),
    ("discarded the unpublished", State::InterruptedSnapshot),
    ("truncated the log", State::TruncatedLog),
    ("the states of two members differ", State::Divergence),
];

/// How often each state was reached.
#[derive(Debug, Clone, Default)]
pub(crate) struct Reached(BTreeMap<State, u64>);

impl Reached {
    pub(crate) fn count(&self, state: State) -> u64 {
        self.0.get(&state).copied().unwrap_or_default()
    }

    pub(crate) fn add(&mut self, other: &Self) {
        for (state, count) in &other.0 {
            *self.0.entry(*state).or_default() += count;
        }
    }
}

thread_local! {
    /// A run has one thread.
    static REACHED: RefCell<Reached> = RefCell::default();
}

pub(crate) fn note(state: State) {
    REACHED.with_borrow_mut(|reached| *reached.0.entry(state).or_default() += 1);
}

/// Returns what this thread has reached since the last call.
pub(crate) fn take() -> Reached {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let members = Targets::new().with_target("lockservice::engine::quorum", Level::DEBUG);
        let subscriber = registry().with(members).with(Counter);
        tracing::subscriber::set_global_default(subscriber).expect("no test sets another");
    });
    REACHED.take()
}

struct Counter;

impl<S: Subscriber> Layer<S> for Counter {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        event.record(&mut |_: &Field, value: &dyn fmt::Debug| {
            let message = format!("{value:?}");
            let shown = MESSAGES.iter().filter(|(it, _)| message.starts_with(it));
            shown.for_each(|(_, state)| note(*state));
        });
    }
}
