//! Timely expiry: bounds how long a lock outlives its holder.
//!
//! Under one leader, a queue entry ends one lease after its client's death, and a released lock
//! when its retention ends. Each pause of the leader may add its own length. A failover restarts
//! these times, so they count from the start of a period without one.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use lockservice::inspect::{LockInfo, QueueEntryInfo};
use lockservice::types::{LockName, SessionId, Token};

use super::lock_model::now;

/// When clients died, what they retained, and what was seen afterwards.
#[derive(Debug, Default)]
pub(crate) struct Expiry {
    sessions: RefCell<BTreeMap<SessionId, Session>>,
    /// From when to when the leader's leases may have stood still.
    pauses: RefCell<Vec<(Duration, Duration)>>,
    sightings: RefCell<Vec<Sighting>>,
}

#[derive(Debug, Default)]
struct Session {
    owner: Option<usize>,
    /// When its client sent the last request, at the latest.
    died: Option<Duration>,
    /// The longest retention that it has asked for.
    retention: Duration,
}

/// A queue entry that existed at some moment between `asked` and `answered`.
#[derive(Debug)]
struct Sighting {
    name: LockName,
    entry: QueueEntryInfo,
    asked: Duration,
    answered: Duration,
}

/// A period under one leader.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Period {
    pub(crate) since: Duration,
    pub(crate) lease: Duration,
    /// How long the last request of a client and the command that ends its lock may take.
    pub(crate) latency: Duration,
}

impl Expiry {
    fn update(&self, session: SessionId, change: impl FnOnce(&mut Session)) {
        change(self.sessions.borrow_mut().entry(session).or_default());
    }

    /// Records on whose host a session's client runs.
    pub(crate) fn belongs(&self, session: SessionId, owner: usize) {
        self.update(session, |it| it.owner = Some(owner));
    }

    /// Records that a session is about to ask for a retention.
    pub(crate) fn retains(&self, session: SessionId, time: Duration) {
        self.update(session, |it| it.retention = it.retention.max(time));
    }

    /// Records that a session's client sends nothing any more.
    pub(crate) fn died(&self, session: SessionId) {
        self.update(session, |it| it.died = Some(now()));
    }

    /// The same for all clients on an owner's host.
    pub(crate) fn crashed(&self, owner: usize) {
        for session in self.sessions.borrow_mut().values_mut() {
            if session.owner == Some(owner) {
                session.died.get_or_insert_with(now);
            }
        }
    }

    /// Records that the leader's leases may stand still from now on, for `length`.
    pub(crate) fn paused(&self, length: Duration) {
        self.pauses.borrow_mut().push((now(), now() + length));
    }

    /// Records an inspection that was requested at `asked` and answered now.
    pub(crate) fn inspected(&self, lock: LockInfo, asked: Duration) {
        let sightings = lock.entries.into_iter().map(|entry| Sighting {
            name: lock.name.clone(),
            entry,
            asked,
            answered: now(),
        });
        self.sightings.borrow_mut().extend(sightings);
    }

    /// Checks all inspections, which were made during `period`.
    pub(crate) fn check(&self, period: Period) -> Result<(), String> {
        let sessions = self.sessions.borrow();
        // A session cannot retain a lock again after releasing it, so a retention has begun by the
        // first time that its grant is seen as released.
        let mut released = BTreeMap::<Option<Token>, Duration>::new();
        for seen in self.sightings.borrow().iter() {
            let Some(session) = sessions.get(&seen.entry.session) else {
                continue;
            };
            let (what, start, time) = if seen.entry.is_left {
                let start = released.entry(seen.entry.token).or_insert(seen.answered);
                ("retention", *start, session.retention)
            } else if let Some(died) = session.died {
                ("lease", died.max(period.since), period.lease)
            } else {
                continue;
            };
            let paused = self.paused_between(start, seen.asked);
            if seen.asked > start + time + paused + period.latency {
                return Err(format!(
                    "a lock has outlived its {what} of {time:?}, which began by {start:?}, with \
                     pauses of {paused:?}: {} has at {:?} {:?}",
                    seen.name, seen.asked, seen.entry
                ));
            }
        }
        Ok(())
    }

    /// The whole length of all pauses that overlap an interval.
    fn paused_between(&self, from: Duration, to: Duration) -> Duration {
        let pauses = self.pauses.borrow();
        let overlapping = pauses.iter().filter(|it| it.0 <= to && from <= it.1);
        overlapping.map(|it| it.1.saturating_sub(it.0)).sum()
    }
}
