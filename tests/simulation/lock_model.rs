//! Checks what owners and inspections report about locks.
//!
//! Simulated time is one clock for all hosts, so the model knows whether a guard still said "held"
//! when another grant began, even if the guard's machine is gone. Hosts take turns within a tick,
//! so the model compares their clocks, not the order of its calls.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::fmt;
use std::rc::Rc;
use std::time::Duration;

use futures::FutureExt as _;

use lockservice::inspect::{LockInfo, LockMode, QueueEntryInfo};
use lockservice::testkit::holders::{self, Holders};
use lockservice::types::{LockName, SessionId, Token};
use lockservice::{GuardState, LockGuard, LossReason, ReleaseError};
use tokio::time::Instant;

use super::breaks::{self, Break, BreakId, Breaks};

/// By how much the clocks of two hosts differ at most: they take turns within a tick.
const CLOCKS_DIFFER: Duration = Duration::from_millis(6);

/// Returns simulated time by the clock of this host.
pub(crate) fn now() -> Duration {
    turmoil::sim_elapsed().unwrap_or_default()
}

/// All that owners learned in a run.
#[derive(Debug, Default)]
pub(crate) struct LockModel {
    holders: RefCell<Holders<Holder>>,
    grants: RefCell<Vec<Granted>>,
    inspections: RefCell<Vec<Inspection>>,
    breaks: Breaks,
    /// Grants that ended by a successful release.
    released: RefCell<BTreeSet<(LockName, Token)>>,
    lost: Cell<u64>,
    learned: Cell<u64>,
    retained: Cell<u64>,
    over_http: Cell<u64>,
}

/// Why a lock is held.
#[derive(Debug)]
enum Holder {
    Guard(Rc<Held>),
    /// It is retained after its release, or held within the lease of an HTTP client.
    Promised {
        granted: Duration,
        until: Duration,
    },
}

impl Holder {
    fn over_http(until: Duration) -> Self {
        let granted = now();
        let until = until.saturating_sub(CLOCKS_DIFFER);
        Self::Promised { granted, until }
    }

    fn granted(&self) -> Duration {
        match self {
            Self::Guard(held) => held.granted,
            Self::Promised { granted, .. } => *granted,
        }
    }

    /// Returns until when nobody else can hold the lock, unless it is broken.
    fn until(&self) -> Duration {
        match self {
            Self::Guard(held) => held.safe_until().max(held.retained_until()),
            Self::Promised { until, .. } => *until,
        }
    }

    fn is_over(&self, now: Duration) -> bool {
        now >= self.until()
    }
}

/// A guard, and what the model knows of it.
#[derive(Debug)]
pub(crate) struct Held {
    owner: usize,
    most: u32,
    weight: u32,
    /// Its values count up. This is the last one that was confirmed, and when.
    value: Cell<(Option<u32>, Duration)>,
    guard: LockGuard,
    granted: Duration,
    /// The same moment by the host's clock, which restarts with the host.
    began: Instant,
    /// When the lock was granted to another session that cannot share it with this one.
    passed_on: Cell<Option<Duration>>,
    /// Until when the servers have agreed to retain the lock.
    retained_until: Cell<Option<Duration>>,
}

impl Held {
    fn new(guard: LockGuard, asked: AcquireAttempt) -> Rc<Self> {
        Rc::new(Self {
            owner: asked.owner,
            most: asked.mode.most_holders(),
            weight: asked.weight,
            value: Cell::new((asked.has_value.then_some(0), Duration::ZERO)),
            guard,
            granted: now(),
            began: Instant::now(),
            passed_on: Cell::new(None),
            retained_until: Cell::new(None),
        })
    }

    pub(crate) const fn guard(&self) -> &LockGuard {
        &self.guard
    }

    /// Returns until when the guard says that it is held, in simulated time, even if its host is
    /// gone.
    fn safe_until(&self) -> Duration {
        self.granted + (Instant::from_std(self.guard.safe_until()) - self.began)
    }

    /// Records that the servers agreed to retain the lock for `time`, from `asked` on.
    pub(crate) fn is_retained(&self, asked: Duration, time: Duration) {
        let until = (asked + time).saturating_sub(CLOCKS_DIFFER);
        self.retained_until.set(Some(until));
    }

    /// Records that the servers have confirmed a value.
    pub(crate) fn has_value(&self, value: u32) {
        self.value.set((Some(value), now() + CLOCKS_DIFFER));
    }

    /// Whether an inspection that was requested at `asked` may show it as `entry`.
    fn may_be_shown_as(&self, entry: &QueueEntryInfo, asked: Duration) -> bool {
        let (confirmed, since) = self.value.get();
        let shown = entry.value.as_ref().and_then(|value| value.parse().ok());
        let next = confirmed.unwrap_or(0) + 1;
        entry.weight == self.weight && shown <= Some(next) && (shown >= confirmed || asked < since)
    }

    fn retained_until(&self) -> Duration {
        self.retained_until.get().unwrap_or_default()
    }
}

/// A grant that an owner has learned of.
#[derive(Debug, Clone)]
pub(crate) struct Granted {
    pub(crate) owner: usize,
    name: LockName,
    mode: LockMode,
    session: SessionId,
    token: Token,
    attempt: Duration,
    learned: Duration,
    /// Whether its queue entry is the only one that its session can have had.
    is_only: bool,
}

/// The request that led to a grant.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AcquireAttempt {
    pub(crate) owner: usize,
    pub(crate) at: Duration,
    /// The highest known token of the lock at that time.
    pub(crate) after: Option<Token>,
    pub(crate) mode: LockMode,
    pub(crate) weight: u32,
    /// Whether it has the value 0, or none.
    pub(crate) has_value: bool,
    /// No earlier request of this clerk was given up.
    pub(crate) is_only: bool,
}

/// The waiters of a lock at some moment between `asked` and `answered`.
#[derive(Debug)]
struct Inspection {
    name: LockName,
    asked: Duration,
    answered: Duration,
    waiting: Vec<SessionId>,
}

/// The results of the owners of a run.
#[derive(Debug, Default, Clone)]
pub(crate) struct Ownership {
    grants: Vec<Granted>,
    /// Guards that were lost while they were held.
    pub(crate) lost: u64,
    /// Pairs of waiters that were seen one behind the other.
    pub(crate) in_order: u64,
    breaks: Vec<Break>,
    /// Guards that were told that their lock was broken.
    pub(crate) learned: u64,
    /// Locks that stayed held after their owners had released them, as requested.
    pub(crate) retained: u64,
    /// Grants to HTTP clients.
    pub(crate) over_http: u64,
}

impl Ownership {
    pub(crate) const fn granted(&self) -> u64 {
        self.grants.len() as u64
    }

    /// Returns how many locks were broken.
    pub(crate) fn broken(&self) -> u64 {
        breaks::broken(&self.breaks)
    }
}

impl fmt::Display for Ownership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for grant in &self.grants {
            let owner = grant.owner;
            let name = &grant.name;
            let mode = grant.mode;
            let asked = grant.attempt.as_millis();
            let learned = grant.learned.as_millis();
            writeln!(f, "o{owner} {mode:?} {name} {asked}..{learned}")?;
        }
        for broken in &self.breaks {
            writeln!(f, "{broken}")?;
        }
        Ok(())
    }
}

impl LockModel {
    /// Records a grant to an owner.
    pub(crate) fn granted(
        &self,
        guard: LockGuard,
        asked: AcquireAttempt,
    ) -> Result<Rc<Held>, String> {
        let held = Held::new(guard, asked);
        let name = held.guard.name().clone();
        let token = held.guard.token();
        let learned = held.granted;
        self.grants.borrow_mut().push(Granted {
            owner: asked.owner,
            name: name.clone(),
            mode: asked.mode,
            session: held.guard.session(),
            token,
            attempt: asked.at,
            learned,
            is_only: asked.is_only,
        });
        let most = held.most;
        let is_over = |holder: &Holder| {
            if let Holder::Guard(other) = holder {
                let before = other.guard.token();
                // The holder of a broken lock may learn of its grant only after the next grant.
                let is_next = before < token && !self.breaks.may_be_broken(&name, before);
                if is_next && (most == 1 || other.most == 1) {
                    other.passed_on.set(Some(learned));
                }
            }
            holder.is_over(learned)
        };
        let grant = holders::Granted {
            token,
            most,
            asked_after: asked.after,
        };
        let mut holders = self.holders.borrow_mut();
        let holder = Holder::Guard(held.clone());
        let granted = holders.granted_with_weight(&name, grant, asked.weight, holder, is_over);
        granted.map_err(|wrong| format!("{name}, owner {}: {wrong}", asked.owner))?;
        Ok(held)
    }

    /// Records a grant to an HTTP client, which relies on the grant up to the time `until`.
    pub(crate) fn granted_over_http(
        &self,
        name: &LockName,
        token: Token,
        mode: LockMode,
        until: Duration,
    ) -> Result<(), String> {
        let holder = Holder::over_http(until);
        let is_over = |it: &Holder| it.is_over(now());
        if is_over(&holder) {
            return Ok(());
        }
        self.over_http.set(self.over_http.get() + 1);
        let grant = holders::Granted {
            token,
            most: mode.most_holders(),
            // An abandoned request may have acquired the lock long ago.
            asked_after: None,
        };
        let mut holders = self.holders.borrow_mut();
        let granted = holders.granted(name, grant, holder, is_over);
        granted.map_err(|wrong| format!("{name}: {wrong}"))
    }

    pub(crate) fn renewed_over_http(&self, name: &LockName, token: Token, until: Duration) {
        let holder = Holder::over_http(until);
        self.holders.borrow_mut().left(name, token, holder);
    }

    pub(crate) fn given_up_over_http(&self, name: &LockName, token: Token) {
        self.holders.borrow_mut().given_up(name, token);
    }

    /// Checks that a grant which a live session has lost was broken.
    pub(crate) fn taken_over_http(&self, name: &LockName, token: Token) -> Result<(), String> {
        if self.breaks.may_be_broken(name, token) {
            return Ok(());
        }
        Err(format!("{name}: token {token} is gone without a break"))
    }

    /// Records that an owner is about to release the lock, or has lost it.
    pub(crate) fn given_up(&self, held: Rc<Held>) -> Result<GivenUp, String> {
        let name = held.guard.name().clone();
        let token = held.guard.token();
        let now = now();
        let retained_until = held.retained_until.get().filter(|until| now < *until);
        if let Some(until) = retained_until {
            let granted = held.granted;
            let retained = Holder::Promised { granted, until };
            self.holders.borrow_mut().left(&name, token, retained);
            self.retained.set(self.retained.get() + 1);
        } else {
            self.holders.borrow_mut().given_up(&name, token);
        }
        let is_lost = held.guard.state() == GuardState::Lost;
        self.lost.set(self.lost.get() + u64::from(is_lost));
        if let Some(reason) = held.guard.lost().now_or_never() {
            self.has_lost(&held, reason)?;
            let is_broken = reason == LossReason::Broken;
            self.learned.set(self.learned.get() + u64::from(is_broken));
        }
        let passed_on = held.passed_on.get().filter(|at| now >= *at);
        if let Some(at) = passed_on
            && !is_lost
        {
            return Err(format!(
                "{name}: held by token {token} at {now:?}, and passed on at {at:?}"
            ));
        }
        let held = Rc::into_inner(held).expect("nobody else has it any more");
        Ok(GivenUp {
            is_retained: held.retained_until.get().is_some(),
            guard: held.guard,
            passed_on,
        })
    }

    /// Checks why an owner lost a lock. No server loses its state here, so either its lease ended
    /// or the lock was broken.
    pub(crate) fn has_lost(&self, held: &Held, reason: LossReason) -> Result<(), String> {
        let name = held.guard.name();
        let token = held.guard.token();
        let is_honest = match reason {
            LossReason::Expired => true,
            LossReason::Broken => self.breaks.may_be_broken(name, token),
            _ => false,
        };
        if is_honest {
            Ok(())
        } else {
            let at = now();
            Err(format!("{name}: token {token} is lost at {at:?}: {reason}"))
        }
    }

    /// Checks an error of `retain`.
    pub(crate) fn is_not_retained(&self, held: &Held, error: &ReleaseError) -> Result<(), String> {
        let name = held.guard.name();
        let token = held.guard.token();
        if is_honest(error, self.breaks.may_be_broken(name, token)) {
            return Ok(());
        }
        let at = now();
        Err(format!(
            "{name}: token {token} is not retained at {at:?}: {error}"
        ))
    }

    /// Returns since when the lock is known to be broken, if it is.
    pub(crate) fn broken_since(&self, held: &Held) -> Option<Duration> {
        let name = held.guard.name();
        let token = held.guard.token();
        self.breaks.since(name, token)
    }

    /// Returns whether a request may have been granted, and the lock broken before its owner
    /// learned of it.
    pub(crate) fn may_have_ended(&self, name: &LockName, asked: Duration) -> bool {
        self.breaks.may_have_come_before(name, asked)
    }

    /// Records that a session is about to break this grant.
    pub(crate) fn breaks(&self, name: &LockName, token: Token) -> BreakId {
        self.holders.borrow_mut().breaks(name, token);
        self.breaks.ask(name.clone(), token)
    }

    /// Records the answer to a break, and checks it.
    pub(crate) fn broke(&self, id: BreakId, was_held: bool) -> Result<(), String> {
        let answered = now();
        let Break {
            name, token, asked, ..
        } = self.breaks.answer(id, was_held)?;
        let mut holders = self.holders.borrow_mut();
        holders.broke(&name, token, was_held);
        if was_held {
            return self.ends_once(&name, token);
        }
        let holder = holders.of(&name).find(|(held, _)| *held == token);
        let certainly = holder.filter(|(_, it)| it.granted() <= asked && !it.is_over(answered));
        if certainly.is_some() && !self.breaks.may_be_broken(&name, token) {
            return Err(format!(
                "{name}: held by token {token}, and from {asked:?} to {answered:?} it is not broken"
            ));
        }
        Ok(())
    }

    fn released(&self, name: &LockName, token: Token) -> Result<(), String> {
        self.released.borrow_mut().insert((name.clone(), token));
        self.ends_once(name, token)
    }

    /// Errors if a grant was both released and broken.
    fn ends_once(&self, name: &LockName, token: Token) -> Result<(), String> {
        let is_released = self.released.borrow().contains(&(name.clone(), token));
        match self.breaks.since(name, token) {
            Some(since) if is_released => Err(format!(
                "{name}: token {token} was broken by {since:?}, and released as one that was held"
            )),
            _ => Ok(()),
        }
    }

    /// Checks an inspection that was requested at `asked` and answered now.
    pub(crate) fn inspected(&self, lock: LockInfo, asked: Duration) -> Result<(), String> {
        let answered = now();
        let places = lock.entries.iter();
        let (holders, waiting): (Vec<&QueueEntryInfo>, Vec<_>) =
            places.partition(|place| place.token.is_some());
        if holders.is_empty() && !waiting.is_empty() && !lock.is_unowned {
            return Err(format!("nobody has what others wait for: {lock:?}"));
        }
        let fit = |count| {
            let entries = lock.entries.iter().take(count);
            let weight: u32 = entries.clone().map(|it| it.weight).sum();
            entries
                .map(|it| it.mode.most_holders())
                .all(|most| weight <= most)
        };
        let could_grant = !waiting.is_empty() && !lock.is_unowned && fit(holders.len() + 1);
        if !fit(holders.len()) || could_grant {
            return Err(format!("too many or too few permits are taken: {lock:?}"));
        }
        for (token, holder) in self.holders.borrow().of(&lock.name) {
            let entry = holders.iter().find(|place| place.token == Some(token));
            if let (Some(entry), Holder::Guard(held)) = (entry, holder)
                && !held.may_be_shown_as(entry, asked)
            {
                return Err(format!("a wrong weight or value at {asked:?}: {entry:?}"));
            }
            let is_there = entry.is_some();
            let may_be_broken = self.breaks.may_be_broken(&lock.name, token);
            let is_over = holder.is_over(answered);
            let is_certain = holder.granted() <= asked && !is_over && !may_be_broken;
            if is_certain && !is_there {
                return Err(format!(
                    "token {token} is held until {:?} at least, and at {answered:?} there is \
                     {lock:?}",
                    holder.until()
                ));
            }
        }
        let tokens = holders.iter().filter_map(|place| place.token);
        let mut broken = tokens.filter_map(|token| self.breaks.since(&lock.name, token));
        if broken.any(|since| since <= asked) {
            return Err(format!("what was broken is there at {asked:?}: {lock:?}"));
        }
        let waiting = waiting.iter().map(|place| place.session).collect();
        self.inspections.borrow_mut().push(Inspection {
            name: lock.name,
            asked,
            answered,
            waiting,
        });
        Ok(())
    }

    /// Returns the highest known token of a lock.
    pub(crate) fn highest(&self, name: &LockName) -> Option<Token> {
        self.holders.borrow().highest(name)
    }

    /// Returns the owner that holds a lock, or held it when its host was lost.
    pub(crate) fn holder(&self, name: &LockName) -> Option<usize> {
        let holders = self.holders.borrow();
        let owner = |(_, holder): (_, &Holder)| match holder {
            Holder::Guard(held) => Some(held.owner),
            Holder::Promised { .. } => None,
        };
        holders.of(name).filter_map(owner).last()
    }

    /// Checks tokens and queues over the whole run, and returns the results.
    pub(crate) fn close(&self) -> Result<Ownership, String> {
        let grants = self.grants.take();
        let mut tokens = BTreeSet::new();
        if let Some(twice) = grants
            .iter()
            .find(|grant| !tokens.insert((&grant.name, grant.token)))
        {
            return Err(format!("two grants have one token: {twice:?}"));
        }
        let mut in_order = 0;
        for inspection in self.inspections.take() {
            let tokens: Vec<_> = inspection.tokens(&grants).collect();
            in_order += tokens.len().saturating_sub(1) as u64;
            if !tokens.is_sorted() {
                return Err(format!(
                    "the queue was not kept: {inspection:?}, granted by {tokens:?}"
                ));
            }
        }
        Ok(Ownership {
            grants,
            lost: self.lost.get(),
            in_order,
            breaks: self.breaks.take(),
            learned: self.learned.get(),
            retained: self.retained.get(),
            over_http: self.over_http.get(),
        })
    }
}

impl Inspection {
    /// Returns the tokens that the waiters were granted later, in the order of the queue. Leaves
    /// out waiters whose request is ambiguous.
    fn tokens(&self, grants: &[Granted]) -> impl Iterator<Item = Token> {
        self.waiting.iter().filter_map(|session| {
            let waited = |grant: &&Granted| {
                let was_there = grant.attempt <= self.asked && self.answered <= grant.learned;
                let is_it = (&grant.name, grant.session) == (&self.name, *session);
                is_it && was_there && grant.is_only
            };
            grants.iter().find(waited).map(|grant| grant.token)
        })
    }
}

/// A guard that is about to be released.
#[derive(Debug)]
#[must_use = "the guard is still there"]
pub(crate) struct GivenUp {
    guard: LockGuard,
    passed_on: Option<Duration>,
    /// Whether it can be broken also after its release.
    is_retained: bool,
}

impl GivenUp {
    /// Releases the lock, and checks the answer.
    pub(crate) async fn release(self, model: &LockModel) -> Result<(), String> {
        let name = self.guard.name().clone();
        let token = self.guard.token();
        let begun = now();
        match (self.guard.release().await, self.passed_on) {
            (Ok(()), Some(at)) => Err(format!(
                "{name}: token {token} was said to be held until {begun:?}, and was passed on at \
                 {at:?}"
            )),
            (Ok(()), None) if self.is_retained => Ok(()),
            (Ok(()), None) => model.released(&name, token),
            (Err(error), _) if !is_honest(&error, model.breaks.may_be_broken(&name, token)) => Err(
                format!("{name}: token {token} was given back at {begun:?} with: {error}"),
            ),
            _ => Ok(()),
        }
    }
}

/// No server loses its state here, so a lock is lost only by its lease or by a break.
const fn is_honest(error: &ReleaseError, may_be_broken: bool) -> bool {
    match error {
        ReleaseError::NotHeld | ReleaseError::Lost(LossReason::Broken) => may_be_broken,
        ReleaseError::Lost(LossReason::SessionLost | LossReason::Diverged | LossReason::Closed) => {
            false
        }
        _ => true,
    }
}
