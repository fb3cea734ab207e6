//! Locks and wait-for graphs as JSON.

use std::num::NonZeroU32;
use std::time::Duration;

use serde::Serialize;

use lockservice::inspect::{CycleEdge, LockInfo, LockMode, QueueEntryInfo, WaitGraph};
use lockservice::internals::service::Pause;
use lockservice::types::{ClientAddress, LockName, LockValue, NameError, SessionName, Token};

/// A list of locks.
#[derive(Debug, Serialize)]
pub(crate) struct Listing {
    locks: Vec<LockView>,
}

/// A lock.
#[derive(Debug, Serialize)]
pub(crate) struct LockView {
    name: LockName,
    state: State,
    holders: Vec<QueueEntryView>,
    waiters: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    queue: Option<Vec<QueueEntryView>>,
    /// Whether `holders` or `queue` may be incomplete.
    #[serde(skip_serializing_if = "is_false")]
    truncated: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum State {
    Free,
    /// Held, but by no session.
    #[serde(rename = "plain")]
    Unowned,
    Owned,
}

impl State {
    pub(crate) fn of(lock: &LockInfo) -> Self {
        match lock {
            lock if lock.is_unowned => Self::Unowned,
            lock if lock.is_held() => Self::Owned,
            _ => Self::Free,
        }
    }
}

/// A holder or waiter of a lock.
#[derive(Debug, Serialize)]
pub(crate) struct QueueEntryView {
    client: String,
    session: u64,
    #[serde(flatten)]
    mode: ModeView,
    #[serde(skip_serializing_if = "Option::is_none")]
    token: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<LockValue>,
    /// In seconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    since: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    session_name: Option<SessionName>,
    #[serde(skip_serializing_if = "Option::is_none")]
    address: Option<ClientAddress>,
    /// The sessions that it runs inside, the nearest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    inside: Vec<u64>,
    /// How many more seconds the lock is retained, even if the session ends.
    #[serde(skip_serializing_if = "Option::is_none")]
    retained_seconds: Option<u64>,
    /// Whether the session has released the lock, which is still retained.
    #[serde(skip_serializing_if = "is_false")]
    is_left: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pause: Option<PauseView>,
}

/// What the value of a pause says.
#[derive(Debug, Serialize)]
struct PauseView {
    /// In seconds since 1970.
    since: u64,
    reason: String,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde calls it so")]
pub(super) const fn is_false(value: &bool) -> bool {
    !*value
}

/// How many may hold a lock at once.
#[derive(Debug, Serialize)]
pub(super) struct ModeView {
    mode: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    permits: Option<NonZeroU32>,
    /// How many permits the entry takes, unless that is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    weight: Option<u32>,
}

impl ModeView {
    fn new(entry: &QueueEntryInfo) -> Self {
        Self {
            weight: (entry.weight != 1).then_some(entry.weight),
            ..Self::of(entry.mode)
        }
    }

    pub(super) const fn of(mode: LockMode) -> Self {
        let (mode, permits) = match mode {
            LockMode::Exclusive => ("exclusive", None),
            LockMode::Shared => ("shared", None),
            LockMode::Permits(most) => ("permits", Some(most)),
        };
        Self {
            mode,
            permits,
            weight: None,
        }
    }
}

impl QueueEntryView {
    pub(crate) fn new(entry: &QueueEntryInfo) -> Self {
        Self {
            client: entry.client.to_string(),
            session: entry.session.0,
            mode: ModeView::new(entry),
            token: entry.token.map(Token::get),
            value: entry.value.clone(),
            since: entry.since.map(|since| since.0),
            session_name: entry.name.clone(),
            address: entry.address.clone(),
            inside: entry.inside.iter().map(|session| session.0).collect(),
            retained_seconds: entry.retained_for.map(in_seconds),
            is_left: entry.is_left,
            pause: Pause::of(entry).map(|it| PauseView {
                since: it.since.0,
                reason: it.reason.to_owned(),
            }),
        }
    }
}

/// Rounds up to whole seconds.
fn in_seconds(left: Duration) -> u64 {
    left.as_secs()
        .saturating_add(u64::from(left.subsec_nanos() > 0))
}

impl LockView {
    /// Returns the view of a lock without its queue.
    pub(crate) fn new(lock: &LockInfo) -> Self {
        Self {
            name: lock.name.clone(),
            state: State::of(lock),
            holders: lock.holders().map(QueueEntryView::new).collect(),
            waiters: lock.waiters,
            queue: None,
            truncated: lock.may_omit_holders(),
        }
    }

    /// Returns the view of a lock with its queue.
    pub(crate) fn whole(lock: &LockInfo) -> Self {
        Self {
            queue: Some(lock.queue().map(QueueEntryView::new).collect()),
            truncated: lock.may_omit_holders() || lock.omitted_waiters() > 0,
            ..Self::new(lock)
        }
    }
}

impl Listing {
    pub(crate) fn new(locks: &[LockInfo]) -> Self {
        Self {
            locks: locks.iter().map(LockView::new).collect(),
        }
    }
}

/// All holders of a lock, as an observer sees them.
#[derive(Debug, Serialize)]
pub(crate) struct HoldersView {
    name: LockName,
    holders: Vec<QueueEntryView>,
}

impl HoldersView {
    pub(crate) fn new(name: &LockName, holders: &[QueueEntryInfo]) -> Self {
        Self {
            name: name.clone(),
            holders: holders.iter().map(QueueEntryView::new).collect(),
        }
    }
}

/// The JSON of `lockc why`.
#[derive(Debug, Serialize)]
pub(crate) struct WhyView {
    deadlock: bool,
    /// Whether a cycle may have been missed.
    #[serde(skip_serializing_if = "is_false")]
    truncated: bool,
    locks: Vec<LockView>,
    waits: Vec<WaitView>,
    cycle: Vec<CycleEdgeView>,
}

#[derive(Debug, Serialize)]
struct WaitView {
    client: String,
    session: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    session_name: Option<SessionName>,
    #[serde(flatten)]
    mode: ModeView,
    holds: LockName,
    /// The session of the holder, if the waiter runs inside it.
    #[serde(skip_serializing_if = "Option::is_none")]
    inside: Option<u64>,
    waits_for: LockName,
    place: usize,
}

/// A session that waits for the next one.
#[derive(Debug, Serialize)]
pub(crate) struct CycleEdgeView {
    client: String,
    session: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    session_name: Option<SessionName>,
    /// The sessions that it runs inside, the nearest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    inside: Vec<u64>,
    waits_for: LockName,
    /// The session of the next waiter, or the one that it runs inside.
    held_by: u64,
    held_by_client: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    held_by_name: Option<SessionName>,
    token: Option<u64>,
}

impl CycleEdgeView {
    pub(crate) fn new(edge: &CycleEdge) -> Self {
        Self {
            client: edge.who.client.to_string(),
            session: edge.who.session.0,
            session_name: edge.who.name.clone(),
            inside: edge.who.inside.iter().map(|session| session.0).collect(),
            waits_for: edge.waits_for.clone(),
            held_by: edge.held_by.session.0,
            held_by_client: edge.held_by.client.to_string(),
            held_by_name: edge.held_by.name.clone(),
            token: edge.held_by.token.map(Token::get),
        }
    }
}

impl WhyView {
    pub(crate) fn new(graph: &WaitGraph) -> Self {
        let waits = graph.waits().iter().map(|wait| WaitView {
            client: wait.who.client.to_string(),
            session: wait.who.session.0,
            session_name: wait.who.name.clone(),
            inside: wait.inside.map(|session| session.0),
            mode: ModeView::new(&wait.who),
            holds: wait.holds.clone(),
            waits_for: wait.waits_for.clone(),
            place: wait.position,
        });
        Self {
            deadlock: graph.is_deadlock(),
            truncated: graph.is_truncated(),
            locks: graph.locks().iter().map(LockView::new).collect(),
            waits: waits.collect(),
            cycle: graph.cycle().iter().map(CycleEdgeView::new).collect(),
        }
    }
}

/// Parses the name prefix that selects a listing, which may be empty.
pub(crate) fn prefix(text: &str) -> Result<String, NameError> {
    match text.len() {
        bytes if bytes > LockName::MAX_BYTES => Err(NameError::TooLong { bytes }),
        _ => Ok(text.to_owned()),
    }
}
