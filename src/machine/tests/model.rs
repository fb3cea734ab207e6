//! A naive model of the machine. It keeps every outcome for ever, and shares, shards and sums
//! nothing. A lock is a list of queue entries in order.

use std::collections::BTreeMap;

use super::*;
use crate::config::{MAX_BROKEN, MAX_NESTING};
use crate::service::{
    Holding, HoldingState, LockMode, QueueEntryInfo, Resource, SessionEntry, SessionTerms,
};
use crate::types::LockValue;

#[derive(Default)]
pub(super) struct Model {
    op: u64,
    revision: u64,
    follows_clock: bool,
    issuer: Option<ServerId>,
    clock: UnixTime,
    locks: BTreeMap<LockName, ModelLock>,
    /// The remaining time of each retention, by token.
    retained: BTreeMap<u64, Retention>,
    sessions: BTreeMap<SessionId, ModelSession>,
}

#[derive(Default)]
struct ModelLock {
    unowned: bool,
    /// Who locked it last as an unowned lock.
    locker: Option<IdentityHash>,
    entries: Vec<ModelEntry>,
}

struct ModelEntry {
    client: ClientId,
    session: SessionId,
    seq: Seq,
    mode: LockMode,
    attributes: AcquireAttributes,
    token: Option<u64>,
    since: Option<UnixTime>,
    contended: Option<u64>,
    /// Set once its session has released it: who held it.
    left_by: Option<(ClientId, Option<SessionTerms>)>,
}

struct ModelSession {
    client: ClientId,
    session: Option<SessionTerms>,
    first_incomplete: Seq,
    outcomes: BTreeMap<Seq, bool>,
    broken: Vec<(u64, Seq)>,
}

impl ModelSession {
    fn info(&self) -> SessionInfo {
        SessionInfo {
            client: self.client,
            lease: self.session.as_ref().map(|session| session.lease),
            next_seq: self
                .outcomes
                .last_key_value()
                .map_or(Seq(0), |(seq, _)| seq.next()),
        }
    }
}

impl ModelEntry {
    fn is_of(&self, session: SessionId, seq: Seq) -> bool {
        self.left_by.is_none() && (self.session, self.seq) == (session, seq)
    }
}

impl ModelLock {
    fn is_free(&self) -> bool {
        !self.unowned && self.entries.is_empty()
    }

    fn admits(&self, mode: LockMode, attributes: &AcquireAttributes) -> bool {
        let holders = self.entries.iter().filter(|entry| entry.token.is_some());
        let held = holders.clone().map(|holder| &holder.attributes);
        let weight: u64 = held
            .chain([attributes])
            .map(|it| u64::from(it.weight.get()))
            .sum();
        let modes: Vec<_> = holders.map(|holder| holder.mode).chain([mode]).collect();
        let is_kept = |mode: &LockMode| match mode {
            LockMode::Exclusive => modes.len() == 1,
            LockMode::Shared => u32::try_from(weight).is_ok(),
            LockMode::Permits(most) => weight <= u64::from(most.get()),
        };
        !self.unowned && modes.iter().all(is_kept)
    }

    /// Grants the lock to as many waiters as possible, in order.
    fn grant_waiters(&mut self, now: UnixTime, mut next_revision: impl FnMut() -> u64) {
        while let Some(first) = self.entries.iter().position(|entry| entry.token.is_none()) {
            if !self.admits(self.entries[first].mode, &self.entries[first].attributes) {
                // The newest holder is notified first.
                let holders = self.entries[..first].iter_mut().rev();
                for holder in holders.filter(|holder| holder.contended.is_none()) {
                    holder.contended = Some(next_revision());
                }
                return;
            }
            self.entries[first].token = Some(next_revision());
            self.entries[first].since = Some(now);
        }
    }
}

/// The microseconds in a second.
const MICROS: u64 = 1_000_000;

/// The next revision above `revision`, from `op` on, that `issuer` may make: an even one for A, an
/// odd one for B.
fn next_revision(op: u64, revision: u64, issuer: Option<ServerId>) -> u64 {
    let is_odd = issuer == Some(ServerId::B);
    let mut numbers = (op.max(revision + 1)..).filter(|number| (number % 2 == 1) == is_odd);
    numbers.next().expect("numbers do not end")
}

impl Model {
    pub(super) fn apply(&mut self, command: &Command, issuer: ServerId) -> Outcome {
        self.op += 1;
        self.issuer = Some(issuer);
        match command {
            Command::OpenSession {
                client,
                terms: session,
            } => self.open(*client, session.as_deref().cloned()),
            Command::Call { id, verb, name } => match self.call(id, *verb, name) {
                Ok(outcome) => Outcome::Call(outcome),
                Err(refusal) => Outcome::Refused(refusal),
            },
            Command::Acquire { id, name, options } => self
                .acquire(id, name, *options, &AcquireAttributes::default())
                .map_or_else(Outcome::Refused, Outcome::Acquired),
            Command::AcquireWith {
                id,
                name,
                options,
                attributes,
            } => self
                .acquire(id, name, *options, attributes)
                .map_or_else(Outcome::Refused, Outcome::Acquired),
            Command::SetValue {
                id,
                acquired,
                value,
            } => self
                .set_value(id, *acquired, value)
                .map_or_else(Outcome::Refused, Outcome::Call),
            Command::Release { id, acquired, .. } => match self.release(id, *acquired) {
                Ok(outcome) => Outcome::Call(outcome),
                Err(refusal) => Outcome::Refused(refusal),
            },
            Command::Retain {
                id,
                acquired,
                retention,
            } => match self.retain(id, *acquired, *retention) {
                Ok(outcome) => Outcome::Call(outcome),
                Err(refusal) => Outcome::Refused(refusal),
            },
            Command::Elapse { token, left } => self.elapse(token.0, *left),
            Command::Break {
                id, name, token, ..
            } => match self.break_lock(id, name, *token) {
                Ok(outcome) => Outcome::Call(outcome),
                Err(refusal) => Outcome::Refused(refusal),
            },
            Command::CloseSession {
                client,
                session: session_id,
                ..
            } => self.drop_if(*session_id, |r| is_same(r.client, *client)),
            Command::Expire {
                session: session_id,
                seen,
            } => self.drop_if(*session_id, |r| r.info().next_seq == *seen),
            Command::Clock { time } => {
                self.clock = *time;
                self.raise(if self.follows_clock {
                    time.0 * MICROS
                } else {
                    0
                })
            }
            Command::Tick { time } => {
                self.clock = *time;
                self.raise(time.0 * MICROS)
            }
            Command::RaiseTokens { above } => {
                self.follows_clock = true;
                self.raise(above.0.max(self.clock.0 * MICROS))
            }
        }
    }

    fn raise(&mut self, floor: u64) -> Outcome {
        self.revision = self.revision.max(floor);
        Outcome::Noted
    }

    fn open(&mut self, client: ClientId, session: Option<SessionTerms>) -> Outcome {
        let number = SessionId(self.op);
        let session_id = ModelSession {
            client,
            session,
            first_incomplete: Seq(0),
            outcomes: BTreeMap::new(),
            broken: Vec::new(),
        };
        self.sessions.insert(number, session_id);
        Outcome::Opened(number)
    }

    /// The outcome of a call that was executed, or `None` if it may be.
    fn find_duplicate(&self, id: &CallId) -> Result<Option<bool>, Refusal> {
        let session = self.sessions.get(&id.session);
        let session = session
            .filter(|session| is_same(session.client, id.client))
            .ok_or(Refusal::UnknownSession)?;
        if id.seq < session.first_incomplete {
            return Err(Refusal::GivenUp);
        }
        if let Some(outcome) = session.outcomes.get(&id.seq) {
            return Ok(Some(*outcome));
        }
        if id.seq < id.first_incomplete {
            return Err(Refusal::GivenUp);
        }
        let first_incomplete = session.first_incomplete.max(id.first_incomplete);
        if id.seq.0 - first_incomplete.0 >= CALL_WINDOW || id.seq == Seq(u64::MAX) {
            return Err(Refusal::WindowFull);
        }
        Ok(None)
    }

    fn store(&mut self, id: &CallId, outcome: bool) {
        let session = self.sessions.get_mut(&id.session).expect("it was found");
        session.first_incomplete = session.first_incomplete.max(id.first_incomplete);
        session.outcomes.insert(id.seq, outcome);
    }

    fn grant_waiters(&mut self, name: &LockName) {
        let op = self.op;
        let revision = &mut self.revision;
        let issuer = self.issuer;
        let Some(lock) = self.locks.get_mut(name) else {
            return;
        };
        lock.grant_waiters(self.clock, || {
            *revision = next_revision(op, *revision, issuer);
            *revision
        });
        if lock.is_free() {
            self.locks.remove(name);
        }
    }

    fn call(&mut self, id: &CallId, verb: Verb, name: &LockName) -> Result<bool, Refusal> {
        if let Some(outcome) = self.find_duplicate(id)? {
            return Ok(outcome);
        }
        let lock = self.locks.entry(name.clone()).or_default();
        let outcome = match verb {
            Verb::Lock => lock.is_free(),
            Verb::Unlock => lock.unowned,
        };
        match verb {
            Verb::Lock if outcome => {
                lock.unowned = true;
                lock.locker = id.client.identity();
            }
            Verb::Lock => {}
            Verb::Unlock if !lock.is_free() && !outcome => return Err(Refusal::Owned),
            Verb::Unlock => lock.unowned = false,
        }
        self.grant_waiters(name);
        self.store(id, outcome);
        Ok(outcome)
    }

    fn acquire(
        &mut self,
        id: &CallId,
        name: &LockName,
        options: AcquireOptions,
        attributes: &AcquireAttributes,
    ) -> Result<Acquired, Refusal> {
        match self.find_duplicate(id)? {
            Some(false) => return Ok(Acquired::Held),
            Some(true) => return Ok(self.acquired(id)),
            None if self.sessions[&id.session].session.is_none() => {
                return Err(Refusal::NoLease);
            }
            None => {}
        }
        let lock = self.locks.entry(name.clone()).or_default();
        let nobody_waits = lock.entries.iter().all(|entry| entry.token.is_some());
        let comes_in = options.waits || nobody_waits && lock.admits(options.mode, attributes);
        if comes_in {
            lock.entries.push(ModelEntry {
                client: id.client,
                session: id.session,
                seq: id.seq,
                mode: options.mode,
                attributes: attributes.clone(),
                token: None,
                since: None,
                contended: None,
                left_by: None,
            });
        }
        self.grant_waiters(name);
        self.store(id, comes_in);
        Ok(if comes_in {
            self.acquired(id)
        } else {
            Acquired::Held
        })
    }

    fn acquired(&self, id: &CallId) -> Acquired {
        let mut entries = self.locks.values().flat_map(|lock| &lock.entries);
        match entries.find(|entry| entry.is_of(id.session, id.seq)) {
            None => Acquired::Ended,
            Some(entry) => entry
                .token
                .map_or(Acquired::Queued, |token| Acquired::Granted(Token(token))),
        }
    }

    fn release(&mut self, id: &CallId, acquired: Seq) -> Result<bool, Refusal> {
        if let Some(outcome) = self.find_duplicate(id)? {
            return Ok(outcome);
        }
        let session = self.sessions.get_mut(&id.session).expect("it was found");
        session.broken.retain(|(_, seq)| *seq != acquired);
        let left = self.leave(|entry| entry.is_of(id.session, acquired));
        let first = CallId {
            seq: acquired,
            ..*id
        };
        if left.is_empty() && acquired < id.seq && self.find_duplicate(&first) == Ok(None) {
            self.store(&first, false);
        }
        let was_held = left.iter().any(|(_, was_held)| *was_held);
        self.store(id, was_held);
        Ok(was_held)
    }

    fn set_value(
        &mut self,
        id: &CallId,
        acquired: Seq,
        value: &LockValue,
    ) -> Result<bool, Refusal> {
        if let Some(outcome) = self.find_duplicate(id)? {
            return Ok(outcome);
        }
        let mut entries = self.locks.values_mut().flat_map(|lock| &mut lock.entries);
        let holder = entries.find(|it| it.is_of(id.session, acquired) && it.token.is_some());
        let is_held = holder.is_some();
        if let Some(holder) = holder {
            holder.attributes.value = Some(value.clone());
        }
        self.store(id, is_held);
        Ok(is_held)
    }

    fn retain(
        &mut self,
        id: &CallId,
        acquired: Seq,
        retention: Retention,
    ) -> Result<bool, Refusal> {
        if let Some(outcome) = self.find_duplicate(id)? {
            return Ok(outcome);
        }
        let mut entries = self.locks.values().flat_map(|lock| &lock.entries);
        let entry = entries.find(|entry| entry.is_of(id.session, acquired));
        let token = entry.and_then(|entry| entry.token);
        if let Some(token) = token {
            self.retained.insert(token, retention);
            self.retained.retain(|_, left| !left.is_zero());
        }
        self.store(id, token.is_some());
        Ok(token.is_some())
    }

    fn elapse(&mut self, token: u64, left: Retention) -> Outcome {
        let Some(retention) = self.retained.get_mut(&token) else {
            return Outcome::Dropped(false);
        };
        *retention = left;
        if left.is_zero() {
            self.retained.remove(&token);
            self.drop_entries(|entry| entry.token == Some(token) && entry.left_by.is_some());
        }
        Outcome::Dropped(true)
    }

    fn break_lock(&mut self, id: &CallId, name: &LockName, token: Token) -> Result<bool, Refusal> {
        if let Some(outcome) = self.find_duplicate(id)? {
            return Ok(outcome);
        }
        let mut entries = self
            .locks
            .get(name)
            .into_iter()
            .flat_map(|lock| &lock.entries);
        let holder = entries.find(|entry| entry.token == Some(token.0));
        if let Some(holder) = holder {
            let session = holder.session;
            let seq = holder.seq;
            self.retained.remove(&token.0);
            if holder.left_by.is_some() {
                self.drop_entries(|entry| entry.token == Some(token.0));
                self.store(id, true);
                return Ok(true);
            }
            let broken = &mut self
                .sessions
                .get_mut(&session)
                .expect("it holds a lock")
                .broken;
            if broken.len() == MAX_BROKEN {
                return Err(Refusal::Overloaded(Resource::Broken));
            }
            self.revision = next_revision(self.op, self.revision, self.issuer);
            broken.push((self.revision, seq));
            self.leave(|entry| entry.is_of(session, seq));
            self.store(id, true);
            return Ok(true);
        }
        self.store(id, false);
        Ok(false)
    }

    /// Releases entries of sessions, removes those that are not retained, and then grants the
    /// locks. Returns each lock with whether it was held, in the order of the calls that requested
    /// them.
    fn leave(&mut self, goes: impl Fn(&ModelEntry) -> bool) -> Vec<(LockName, bool)> {
        let mut left = BTreeMap::new();
        for (name, lock) in &mut self.locks {
            let entries = lock.entries.iter_mut();
            for entry in entries.filter(|entry| entry.left_by.is_none() && goes(entry)) {
                left.insert(entry.seq, (name.clone(), entry.token.is_some()));
                let session = &self.sessions[&entry.session];
                entry.left_by = Some((session.client, session.session.clone()));
            }
            let retained = &self.retained;
            lock.entries.retain(|entry| {
                let token = entry.token;
                entry.left_by.is_none() || token.is_some_and(|token| retained.contains_key(&token))
            });
        }
        for (name, _) in left.values() {
            self.grant_waiters(name);
        }
        left.into_values().collect()
    }

    /// Removes entries that no session knows any more, and then grants the locks.
    fn drop_entries(&mut self, goes: impl Fn(&ModelEntry) -> bool) {
        for lock in self.locks.values_mut() {
            lock.entries.retain(|entry| !goes(entry));
        }
        let names: Vec<_> = self.locks.keys().cloned().collect();
        for name in &names {
            self.grant_waiters(name);
        }
    }

    fn drop_if(
        &mut self,
        number: SessionId,
        condition: impl FnOnce(&ModelSession) -> bool,
    ) -> Outcome {
        let drop = self.sessions.get(&number).is_some_and(condition);
        if drop {
            self.leave(|entry| entry.session == number);
            self.sessions.remove(&number);
        }
        Outcome::Dropped(drop)
    }

    fn notifications(&self, session: SessionId) -> Notifications {
        let entries = self.locks.values().flat_map(|lock| &lock.entries);
        let mut changes: Vec<_> = entries
            .filter(|entry| entry.session == session && entry.left_by.is_none())
            .filter_map(|entry| {
                let token = entry.token?;
                let change = Change {
                    acquired: entry.seq,
                    token: Token(token),
                    contended: entry.contended.is_some(),
                };
                Some((entry.contended.unwrap_or(token), change))
            })
            .collect();
        changes.sort_by_key(|(revision, _)| *revision);
        let broken = &self.sessions[&session].broken;
        let notified = changes.iter().map(|(revision, _)| revision);
        let notified = notified.chain(broken.iter().map(|(revision, _)| revision));
        Notifications {
            through: Revision(notified.max().copied().unwrap_or(0)),
            changes: changes.into_iter().map(|(_, change)| change).collect(),
            broken: broken.iter().map(|(_, seq)| *seq).collect(),
        }
    }

    fn holdings(&self, session: SessionId) -> Vec<Holding> {
        let entries = self.locks.values().flat_map(|lock| &lock.entries);
        let entries = entries.filter(|entry| entry.session == session && entry.left_by.is_none());
        let entries = entries.map(|entry| {
            let state = entry.token.map(|token| HoldingState::Held {
                token: Token(token),
                contended: entry.contended.is_some(),
            });
            (entry.seq, state.unwrap_or(HoldingState::Queued))
        });
        let broken = self.sessions[&session].broken.iter();
        let broken = broken.map(|(_, seq)| (*seq, HoldingState::Broken));
        let holdings: BTreeMap<_, _> = entries.chain(broken).collect();
        let holdings = holdings.into_iter();
        holdings
            .map(|(acquired, state)| Holding { acquired, state })
            .collect()
    }

    fn info(&self, entry: &ModelEntry) -> QueueEntryInfo {
        let (client, terms) = entry.left_by.clone().unwrap_or_else(|| {
            let session_id = &self.sessions[&entry.session];
            (session_id.client, session_id.session.clone())
        });
        let terms = terms.expect("a session");
        let retention = entry.token.and_then(|token| self.retained.get(&token));
        QueueEntryInfo {
            client: client.prefix(),
            session: entry.session,
            mode: entry.mode,
            token: entry.token.map(Token),
            since: entry.since,
            name: terms.name,
            address: terms.address,
            inside: self.around(entry.session, terms.inside),
            retained_for: retention.map(|left| left.duration()),
            is_left: entry.left_by.is_some(),
            weight: entry.attributes.weight.get(),
            value: entry.attributes.value.clone(),
        }
    }

    fn around(&self, session: SessionId, inside: Option<SessionId>) -> Vec<SessionId> {
        let outer = inside.filter(|outer| *outer < session);
        let session_id = outer.and_then(|outer| self.sessions.get(&outer));
        let terms = session_id.and_then(|session_id| session_id.session.as_ref());
        let Some((outer, terms)) = outer.zip(terms) else {
            return Vec::new();
        };
        let further = self.around(outer, terms.inside);
        [outer]
            .into_iter()
            .chain(further)
            .take(MAX_NESTING)
            .collect()
    }

    /// Panics unless `machine` shows the same state.
    pub(super) fn assert_shown_by(&self, machine: &Machine) {
        assert_eq!(machine.op(), OpNumber(self.op));
        assert_eq!(machine.locks(), self.locks.len() as u64);
        let unowned = self.locks.values().filter(|lock| lock.unowned);
        assert_eq!(machine.unowned_locks(), unowned.count() as u64);
        assert_eq!(machine.clients(), self.sessions.len() as u64);
        let entries = self.locks.values().map(|lock| lock.entries.len() as u64);
        assert_eq!(machine.queue_entries(), entries.sum::<u64>());
        let entries = self.locks.values().flat_map(|lock| &lock.entries);
        let waiters = entries.filter(|entry| entry.token.is_none());
        assert_eq!(machine.waiters(), waiters.count() as u64);
        for identity in ["one", "other"].map(IdentityHash::of) {
            let is_its = |client: ClientId| client.identity() == Some(identity);
            let sessions = self.sessions.values().filter(|it| is_its(it.client));
            assert_eq!(machine.sessions_of(identity), sessions.count() as u64);
            let locks = self.locks.values().map(|lock| {
                let is_locker = lock.unowned && lock.locker == Some(identity);
                let entries = lock.entries.iter().filter(|entry| is_its(entry.client));
                u64::from(is_locker) + entries.count() as u64
            });
            assert_eq!(machine.locks_of(identity), locks.sum::<u64>());
        }
        for (name, lock) in &self.locks {
            assert!(machine.is_held(name));
            assert_eq!(machine.is_owned(name), !lock.unowned);
            let shown = machine.show(name).entries;
            let entries = lock.entries.iter().map(|entry| self.info(entry));
            assert!(shown.iter().cloned().eq(entries), "{name}: {shown:?}");
            for session in self.sessions.keys() {
                let found = machine.find_entry(*session, name).expect("it is open");
                let is_its = |entry: &&ModelEntry| entry.session == *session;
                let entries = lock.entries.iter().filter(is_its);
                let entries = entries.filter(|entry| entry.left_by.is_none());
                let first = entries.min_by_key(|entry| entry.seq);
                let attributes = first.map(|entry| entry.attributes.clone());
                assert_eq!(found.attributes, attributes.unwrap_or_default());
                let first = first.map(|entry| SessionEntry {
                    acquired: entry.seq,
                    mode: entry.mode,
                    token: entry.token.map(Token),
                });
                assert_eq!(found.entry, first);
            }
        }
        let retained: BTreeMap<_, _> = machine.retentions().collect();
        let expected = self.retained.iter();
        let expected = expected.map(|(token, left)| (Token(*token), *left));
        assert_eq!(retained, expected.collect());
        for session in self.sessions.keys() {
            assert_eq!(
                machine.notifications(*session, Revision(0), usize::MAX),
                self.notifications(*session)
            );
            assert_eq!(
                machine.holdings(*session, Seq(0), usize::MAX).holdings,
                self.holdings(*session)
            );
        }
        let sessions: BTreeMap<_, _> = machine.sessions().collect();
        assert_eq!(
            sessions,
            self.sessions
                .iter()
                .map(|(number, session_id)| (*number, session_id.info()))
                .collect()
        );
    }
}

/// Whether the ids are of one client, whose identity both servers know, or only one.
fn is_same(one: ClientId, other: ClientId) -> bool {
    let digits = |client: ClientId| format!("{:032x}", client.as_u128());
    let one = digits(one);
    let other = digits(other);
    let identities = [&one[8..16], &other[8..16]];
    one[..8] == other[..8]
        && one[16..] == other[16..]
        && (identities[0] == identities[1] || identities.contains(&"00000000"))
}
