//! Records the requests of a run to break locks, and checks their answers.

use std::cell::RefCell;
use std::fmt;
use std::time::Duration;

use lockservice::types::{LockName, Token};

use super::lock_model::now;

/// All requests of a run to break a lock.
#[derive(Debug, Default)]
pub(crate) struct Breaks(RefCell<Vec<Break>>);

/// A request to take a lock from the session that holds it by a token.
#[derive(Debug, Clone)]
pub(crate) struct Break {
    pub(crate) name: LockName,
    pub(crate) token: Token,
    pub(crate) asked: Duration,
    /// When the answer came, and whether the lock was held by that token.
    answered: Option<(Duration, bool)>,
}

/// Identifies a request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BreakId(usize);

impl Break {
    fn is_of(&self, name: &LockName, token: Token) -> bool {
        (&self.name, self.token) == (name, token)
    }

    /// Returns whether it has broken the lock, or still may.
    fn may_happen(&self) -> bool {
        self.answered.is_none_or(|(_, was_held)| was_held)
    }
}

impl fmt::Display for Break {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = &self.name;
        let asked = self.asked.as_millis();
        match self.answered {
            Some((at, was_held)) => {
                write!(f, "break {name} {asked}..{} {was_held}", at.as_millis())
            }
            None => write!(f, "break {name} {asked}..?"),
        }
    }
}

impl Breaks {
    /// Records a request that is about to be sent.
    pub(crate) fn ask(&self, name: LockName, token: Token) -> BreakId {
        let mut breaks = self.0.borrow_mut();
        breaks.push(Break {
            name,
            token,
            asked: now(),
            answered: None,
        });
        BreakId(breaks.len() - 1)
    }

    /// Records the answer. Errors if a grant was broken twice.
    pub(crate) fn answer(&self, id: BreakId, was_held: bool) -> Result<Break, String> {
        let known = self.0.borrow()[id.0].clone();
        let before = self.since(&known.name, known.token);
        self.0.borrow_mut()[id.0].answered = Some((now(), was_held));
        if let Some(before) = before.filter(|_| was_held) {
            let Break { name, token, .. } = known;
            return Err(format!(
                "{name}: token {token} was broken at {before:?} and again at {:?}",
                now()
            ));
        }
        Ok(known)
    }

    /// Returns whether the grant with this token may have been broken.
    pub(crate) fn may_be_broken(&self, name: &LockName, token: Token) -> bool {
        let breaks = self.0.borrow();
        let mut breaks = breaks.iter().filter(|it| it.is_of(name, token));
        breaks.any(Break::may_happen)
    }

    /// Returns whether a grant that was requested at `asked` may have been broken before its owner
    /// learned of it.
    pub(crate) fn may_have_come_before(&self, name: &LockName, asked: Duration) -> bool {
        let breaks = self.0.borrow();
        let mut breaks = breaks.iter().filter(|it| it.name == *name);
        breaks.any(|it| it.asked >= asked && it.may_happen())
    }

    /// Returns since when this grant is known to be broken.
    pub(crate) fn since(&self, name: &LockName, token: Token) -> Option<Duration> {
        let breaks = self.0.borrow();
        let breaks = breaks.iter().filter(|it| it.is_of(name, token));
        let known = breaks.filter_map(|it| it.answered.filter(|(_, was_held)| *was_held));
        known.map(|(at, _)| at).min()
    }

    /// Returns all requests, in their order.
    pub(crate) fn take(&self) -> Vec<Break> {
        self.0.take()
    }
}

/// Returns how many requests have broken a lock.
pub(crate) fn broken(breaks: &[Break]) -> u64 {
    let broken = breaks
        .iter()
        .filter(|it| matches!(it.answered, Some((_, true))));
    broken.count() as u64
}
