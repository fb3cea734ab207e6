//! A state that was saved, and how it becomes the first state of a new cluster.
//!
//! No session comes back: the saved state may be older than what its clients were told, so a
//! session could hold a lock that it has released since. The restore instead waits until the old
//! holders' leases have ended, and retains the locks of those whose leases outlast that wait.

mod rounding;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use self::rounding::least_time;
pub use self::rounding::saved_time_left;
use super::owned::{Owner, RetainedLock};
use super::queue_entry::{AcquireRequest, Grant, Ordinal, QueueEntry};
use super::{Command, Machine};
use crate::service::{AcquireAttributes, LockMode, SessionTerms, StoredRecord, record};
use crate::types::{
    ClientAddress, ClientId, ClusterId, Lease, Lifetime, LockName, OpNumber, Retention, Seq,
    ServerId, SessionId, SessionName, Token, UnixTime,
};

/// The issuer of a cluster's tokens.
const ISSUER: ServerId = ServerId::A;

/// The locks of a pair or a cluster, as they were at some date.
#[derive(Debug)]
pub struct SavedState {
    machine: Machine,
    date: UnixTime,
    /// The date by a clock that was earlier when the state was saved.
    earlier_clock: Option<UnixTime>,
    /// The holders that are added get new tokens, so the machine's number is higher.
    highest: Token,
    countdowns: Countdowns,
}

/// When the remaining time of each retention was true, in seconds that are rounded down.
#[derive(Debug, Default)]
pub(crate) struct Countdowns {
    pub(crate) by_token: BTreeMap<Token, UnixTime>,
    /// No other retention has counted down after this time.
    pub(crate) others: UnixTime,
}

/// A holder of a retained lock, as a file has it.
#[derive(Debug, Clone)]
pub struct SavedHolder {
    /// The name of the lock.
    pub name: LockName,
    /// How many holders the lock may have at once.
    pub mode: LockMode,
    /// Its weight and its value.
    pub attributes: AcquireAttributes,
    /// When it was granted the lock.
    pub since: UnixTime,
    /// The name of its session.
    pub session_name: Option<SessionName>,
    /// The address of its client.
    pub address: Option<ClientAddress>,
    /// How long the lock was still to be retained.
    pub left: Duration,
}

/// What a [`SavedState`] has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SavedContents {
    /// The records of jobs.
    pub records: u64,
    /// The unowned locks.
    pub unowned: u64,
    /// The holders of retained locks that are no records.
    pub retained: u64,
}

/// A saved lock has holders that exclude each other.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the lock `{0}` has more holders than its mode allows")]
pub struct HolderConflict(LockName);

/// A grant to a session.
struct Hold {
    name: LockName,
    ordinal: Ordinal,
    /// How long the session could keep it without a renewal.
    lease: Duration,
}

impl SavedHolder {
    /// Returns the holder of a record that has `lifetime` left, without a name or an address.
    #[must_use]
    pub fn of_record(name: LockName, since: UnixTime, lifetime: Lifetime) -> Self {
        let stored = StoredRecord::new(lifetime);
        Self {
            name,
            mode: stored.mode,
            attributes: stored.attributes,
            since,
            session_name: None,
            address: None,
            left: lifetime.duration(),
        }
    }
}

impl SavedState {
    /// Begins a state without locks, in which no token was above `highest`.
    #[must_use]
    pub fn new(date: UnixTime, highest: Token) -> Self {
        let machine = Machine::new(OpNumber(highest.0)).following_clock();
        let countdowns = Countdowns {
            others: date,
            ..Countdowns::default()
        };
        Self::of(machine, date, countdowns)
    }

    pub(crate) fn of(machine: Machine, date: UnixTime, countdowns: Countdowns) -> Self {
        Self {
            highest: machine.highest_token(),
            machine,
            date,
            earlier_clock: None,
            countdowns,
        }
    }

    /// Counts the tokens since the state was saved from `clock`. The date may be from a clock that
    /// was ahead, and would hide them.
    pub const fn set_earlier_clock(&mut self, clock: Option<UnixTime>) {
        self.earlier_clock = clock;
    }

    /// Adds an unowned lock.
    ///
    /// # Errors
    ///
    /// [`HolderConflict`] if the lock is held already.
    pub fn add_unowned(&mut self, name: LockName) -> Result<(), HolderConflict> {
        let is_new = self.machine.locks.lock(&name, None);
        is_new.ok_or(HolderConflict(name))
    }

    /// Adds a holder of a retained lock, with a new token.
    ///
    /// # Errors
    ///
    /// [`HolderConflict`] if the lock has no room for it.
    #[expect(clippy::missing_panics_doc, reason = "the shortest lease is valid")]
    pub fn add_retained(&mut self, holder: SavedHolder) -> Result<(), HolderConflict> {
        let machine = &mut self.machine;
        let name = holder.name;
        let AcquireAttributes { weight, value } = holder.attributes;
        if !machine.admits(&name, holder.mode, weight) {
            return Err(HolderConflict(name));
        }
        machine.op = machine.op.next();
        let ordinal = machine.op;
        let request = AcquireRequest {
            session: SessionId(ordinal.0),
            seq: Seq(0),
            mode: holder.mode,
            identity: None,
            weight,
        };
        let grant = Grant {
            since: holder.since,
            ..machine.new_grant(ISSUER)
        };
        let entry = QueueEntry {
            request,
            grant: Some(grant),
        };
        machine.locks.insert(&name, ordinal, entry);
        machine.values.set(&request, value);
        let terms = SessionTerms {
            lease: Lease::new(Lease::MIN).expect("the shortest lease"),
            name: holder.session_name,
            inside: None,
            address: holder.address,
        };
        let lock = RetainedLock {
            left: machine.retention_for(&name, ordinal, holder.left),
            name,
            ordinal,
            left_by: Some(Owner {
                client: ClientId::from_u128(0),
                terms: Some(terms.into()),
            }),
        };
        machine.retained.insert(grant.token, lock);
        Ok(())
    }

    /// When the state was saved, or last changed. A cluster that nobody has used has no date.
    #[must_use]
    pub fn date(&self) -> Option<UnixTime> {
        Some(self.date).filter(|it| *it != UnixTime::default())
    }

    /// The cluster of a state that a data directory had.
    #[must_use]
    pub fn cluster(&self) -> Option<ClusterId> {
        Some(self.machine.cluster()).filter(|it| *it != ClusterId::default())
    }

    /// No token of the state is above this number.
    #[must_use]
    pub const fn highest_token(&self) -> Token {
        self.highest
    }

    /// Counts the locks that outlast their sessions.
    #[must_use]
    pub fn contents(&self) -> SavedContents {
        let retained = self.machine.retained.iter();
        let records = retained.filter(|(_, it)| record::split(&it.name).is_some());
        let records = records.count() as u64;
        SavedContents {
            records,
            unowned: self.machine.unowned_locks(),
            retained: self.machine.retained() - records,
        }
    }

    /// Counts the records and the retained locks whose time is over at `start`.
    #[must_use]
    pub fn expired(&self, start: UnixTime) -> SavedContents {
        let retained = self.machine.retained.iter();
        let expired =
            retained.filter(|(token, _)| self.left_at(*token, start) == Some(Retention::ZERO));
        let (records, others): (Vec<_>, Vec<_>) =
            expired.partition(|(_, it)| record::split(&it.name).is_some());
        SavedContents {
            records: records.len() as u64,
            unowned: 0,
            retained: others.len() as u64,
        }
    }

    /// The lock and the lease of each grant to a session, in the order of the grants.
    pub fn leases(&self) -> impl Iterator<Item = (LockName, Duration)> {
        self.holds().into_values().map(|it| (it.name, it.lease))
    }

    /// Returns the first state of the new `cluster`, which starts no earlier than `start`, and
    /// after the old holders have had `waited` to end. Each of `pauses` is an unowned lock in it.
    pub(crate) fn into_machine(
        mut self,
        cluster: ClusterId,
        start: UnixTime,
        waited: Duration,
        pauses: &[LockName],
    ) -> Machine {
        let floor = self.token_floor(start);
        // The holds are read first, because the end of a retention grants its lock to a waiter.
        let mut holds = self.holds();
        holds.retain(|_, hold| hold.lease > waited);
        self.count_down(start);
        let mut machine = self.machine;
        for (token, hold) in holds {
            machine.retain_at_least(token, hold);
        }
        let sessions: Vec<_> = machine.sessions().collect();
        for (session, info) in sessions {
            let client = info.client;
            machine.apply(
                &Command::CloseSession {
                    client,
                    session,
                    notes: None,
                },
                ISSUER,
            );
        }
        for name in pauses {
            machine.pause(name);
        }
        machine.apply(&Command::RaiseTokens { above: Token(0) }, ISSUER);
        machine.apply(&Command::Clock { time: start }, ISSUER);
        // Sessions are numbered by op, so no new one gets the number of an old one either.
        machine.op = machine.highest().max(floor);
        machine.of_cluster(cluster)
    }

    /// A number above the tokens that the old servers may have granted after the state was saved.
    /// They used at most one for each microsecond, also if their tokens were ahead of the clock.
    fn token_floor(&self, start: UnixTime) -> OpNumber {
        let dates = self.date().into_iter().chain(self.earlier_clock);
        let age = dates.map(|date| start.0.saturating_sub(date.0)).max();
        let age = age.unwrap_or(0);
        let used = Token::floor_at(UnixTime(age).time());
        let floor = self.highest.0.saturating_add(used.0);
        OpNumber(floor.min(Token::MAX_RAISED.0))
    }

    /// Takes the time until `start` off each retention, and ends those that have none left.
    fn count_down(&mut self, start: UnixTime) {
        let tokens: Vec<_> = self.machine.retentions().map(|(token, _)| token).collect();
        for token in tokens {
            if let Some(left) = self.left_at(token, start) {
                self.machine.apply(&Command::Elapse { token, left }, ISSUER);
            }
        }
    }

    /// What is left of a retention at `start`. None if it does not count down.
    fn left_at(&self, token: Token, start: UnixTime) -> Option<Retention> {
        let (left, record) = self.machine.time_left(token)?;
        if record == Some(Lifetime::FOREVER) {
            return None;
        }
        let Countdowns { by_token, others } = &self.countdowns;
        let counted = by_token.get(&token).unwrap_or(others);
        let left = left.saturating_sub(least_time(start.0.saturating_sub(counted.0)));
        Some(retention(record, left))
    }

    fn holds(&self) -> BTreeMap<Token, Hold> {
        let machine = &self.machine;
        let mut holds = BTreeMap::new();
        for (session, lease) in self.longest_leases() {
            for (_, entry) in machine.sessions.entries_from(session, Seq(0)) {
                let queue_entry = machine.locks.entry_at(&entry.name, entry.ordinal);
                if let Some(grant) = queue_entry.and_then(|it| it.grant) {
                    let hold = Hold {
                        name: entry.name.clone(),
                        ordinal: entry.ordinal,
                        lease: lease.duration(),
                    };
                    holds.insert(grant.token, hold);
                }
            }
        }
        holds
    }

    /// The longest lease of each session and of those inside it, which it does not end before.
    fn longest_leases(&self) -> BTreeMap<SessionId, Lease> {
        let mut longest = BTreeMap::<SessionId, Lease>::new();
        for (session, info) in self.machine.sessions() {
            let Some(lease) = info.lease else { continue };
            for session in self.machine.ancestors(session).into_iter().chain([session]) {
                let known = longest.entry(session).or_insert(lease);
                *known = lease.max(*known);
            }
        }
        longest
    }
}

impl Machine {
    /// Replaces the holders of `name` by an unowned lock. Only retentions hold locks any more.
    fn pause(&mut self, name: &LockName) {
        let held = self.retained.iter().filter(|(_, it)| it.name == *name);
        let tokens: Vec<_> = held.map(|(token, _)| token).collect();
        for token in tokens {
            let left = Retention::default();
            self.apply(&Command::Elapse { token, left }, ISSUER);
        }
        self.locks.lock(name, None);
    }

    /// Retains a lock that its session still holds for its lease, unless it is retained for longer.
    fn retain_at_least(&mut self, token: Token, hold: Hold) {
        let earlier = self.retained.remove(token).map(|it| it.left);
        let left = self.retention_for(&hold.name, hold.ordinal, hold.lease);
        let lock = RetainedLock {
            name: hold.name,
            ordinal: hold.ordinal,
            left: left.max(earlier.unwrap_or_default()),
            left_by: None,
        };
        self.retained.insert(token, lock);
    }

    /// The retention by which a queue entry stays for `time`.
    fn retention_for(&self, name: &LockName, ordinal: Ordinal, time: Duration) -> Retention {
        let entry = self.locks.entry_at(name, ordinal);
        let value = entry.and_then(|it| self.values.get(&it.request));
        retention(record::stated_lifetime(name, value), time)
    }
}

/// The retention that stands for `time`, which for a long record runs slower.
fn retention(record: Option<Lifetime>, time: Duration) -> Retention {
    let time = record.map_or(time, |it| it.retention(time));
    Retention::new(time.min(Retention::MAX)).expect("it is at most a day")
}
