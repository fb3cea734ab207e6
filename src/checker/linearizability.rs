//! Decides whether a history is linearizable, that is, whether locks that execute one call at a
//! time can explain it.
//!
//! Each lock is checked by itself: is there an order of its calls that respects real time and
//! explains every answer? A call without an answer may take effect at any time after its start, or
//! never. The algorithm is Wing and Gong's (1993) in Lowe's just-in-time form (2017): go through
//! the history in time order, and order calls only when an answer is due that is not explained yet.
//!
//! In general this search has to keep many configurations, and may have to give up. For a lock,
//! three rules leave a single one. Each rule turns any valid order into one that obeys it:
//!
//! - A call that changes nothing (`false`) is ordered as soon as its answer is right, because the
//!   others do not depend on it.
//! - Of the pending calls that would make the same change, the one that is answered first makes it,
//!   and unanswered ones come last. In an order that has two of them the other way round, they can
//!   be swapped.
//! - Only as many changes are made as the due answer needs. In an order with two more before it,
//!   the due call can be swapped with the first of the same kind, and the rest can wait.
//!
//! So it takes `n log n` steps for `n` calls, even for a wrong history. The tests compare it with a
//! search through all orders.

mod search;

#[cfg(test)]
mod tests;

use std::fmt;

pub(crate) use self::search::Known;
use self::search::Search;
use super::history::{History, Operation};

/// The first answer that no order of the calls explains, and the calls around it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[doc(alias = "NotLinearizable")]
pub struct Inexplicable {
    /// The call whose answer cannot be explained.
    pub call: Operation,
    /// The calls of the same lock since the last change that ended before it, at most
    /// [`Self::MAX_CALLS`].
    pub around: Vec<Operation>,
}

impl Inexplicable {
    /// The maximum length of [`Self::around`].
    pub const MAX_CALLS: usize = 24;

    fn new(operations: &[&Operation], call: &Operation) -> Self {
        let since = operations
            .iter()
            .filter(|other| other.result() == Some(true) && !other.may_be_after(call.called))
            .max_by_key(|other| other.answered())
            .map_or(call.called, |change| change.called);
        let mut around: Vec<_> = operations
            .iter()
            .filter(|other| other.may_be_after(since) && !call.is_over_before(other))
            .filter(|other| other.answered().is_some() || other.called >= since)
            .map(|&other| other.clone())
            .collect();
        around.drain(..around.len().saturating_sub(Self::MAX_CALLS));
        Self {
            call: call.clone(),
            around,
        }
    }
}

impl fmt::Display for Inexplicable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "no order of the calls of {:?} explains", self.call.name)?;
        writeln!(f, "    {}", self.call)?;
        write!(f, "among these calls:")?;
        self.around
            .iter()
            .try_for_each(|operation| write!(f, "\n    {operation}"))
    }
}

impl std::error::Error for Inexplicable {}

/// Checks a history that starts with every lock free.
///
/// # Errors
///
/// [`Inexplicable`] if it is not linearizable.
///
/// # Examples
///
/// ```
/// use lockservice::testkit::{History, linearizability};
///
/// let granted_twice: History = "c1 lock 0..3 true jobs\n\
///                               c2 lock 1..2 true jobs\n"
///     .parse()?;
/// assert!(linearizability::check(&granted_twice).is_err());
/// # Ok::<(), lockservice::testkit::HistoryError>(())
/// ```
pub fn check(history: &History) -> Result<(), Inexplicable> {
    history.by_name().values().try_for_each(|operations| {
        check_lock(operations, Known::default())?;
        Ok(())
    })
}

/// Checks the calls of one lock. `before` is the state that earlier calls left, and the result is
/// the state after these. Every earlier call that is ever answered must be answered before the
/// first of these calls.
pub(crate) fn check_lock(operations: &[&Operation], before: Known) -> Result<Known, Inexplicable> {
    Search::new(operations, before)
        .run()
        .map_err(|call| Inexplicable::new(operations, operations[call]))
}
