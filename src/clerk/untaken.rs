//! Warns of a grant that its request does not take.
//!
//! A future that is kept but no longer polled still gets its lock, and the session renews that for
//! ever. Nearly every grant is taken at once, so no grant has a timer. One task counts ticks for
//! all grants of a clerk, and runs only while one is untaken.

use std::collections::VecDeque;
use std::mem;
use std::sync::atomic::AtomicU8;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::time::sleep;

use super::events;
use crate::poison::locked;
use crate::types::LockName;

const TICK: Duration = Duration::from_millis(250);

/// The age at which the warning comes. An age begins at 1, within a tick, so that is after 5 s: a
/// busy runtime is late by far less.
const OVERDUE: u8 = 22;

/// The bit of an [`Age`] that says that a list has the grant.
const LISTED: u8 = 0x80;

/// What a request has yet to take: a grant of the servers, or the turn at a mutex.
pub(super) trait Offer: Send + Sync {
    fn name(&self) -> &LockName;

    fn age(&self) -> &Age;

    /// Whether nothing is left to take.
    fn is_void(&self) -> bool;

    /// Whether the offer keeps the lock held, without a guard.
    fn holds_lock(&self) -> bool;
}

/// For how many ticks an offer has stood; 0 once it is taken.
#[derive(Debug, Default)]
pub(super) struct Age(AtomicU8);

impl Age {
    pub(super) fn note_taken(&self) {
        self.0.fetch_and(LISTED, SeqCst);
    }

    fn ticks(&self) -> u8 {
        self.0.load(SeqCst) & !LISTED
    }

    /// Begins to count, unless it does. Returns whether a list must get the offer.
    fn begin(&self) -> bool {
        let begun = |age: u8| LISTED | (age & !LISTED).max(1);
        self.0.update(SeqCst, SeqCst, begun) & LISTED == 0
    }

    /// Returns the new age. The list must drop an offer whose age is 0.
    fn tick(&self) -> u8 {
        let older = |age: u8| match age & !LISTED {
            0 => 0,
            ticks => LISTED | (ticks + 1).min(OVERDUE + 1),
        };
        older(self.0.update(SeqCst, SeqCst, older)) & !LISTED
    }
}

/// The offers of a clerk that may not be taken yet.
#[derive(Debug, Clone, Default)]
pub(super) struct Untaken(Arc<Mutex<List>>);

#[derive(Debug, Default)]
struct List {
    offers: VecDeque<Weak<dyn Offer>>,
    is_ticking: bool,
}

/// Lets the next offer start another task, if a runtime has dropped this one.
struct Ticking(Option<Untaken>);

impl Drop for Ticking {
    fn drop(&mut self) {
        if let Some(untaken) = &self.0 {
            locked(&untaken.0).is_ticking = false;
        }
    }
}

impl Untaken {
    /// Notes that a request can take `offer` from now on.
    pub(super) fn offer(&self, offer: &Arc<impl Offer + 'static>) {
        if !offer.age().begin() {
            return;
        }
        let mut list = locked(&self.0);
        // An entry keeps the memory of its offer, which the next request can reuse.
        while list
            .offers
            .pop_front_if(|it| it.strong_count() == 0)
            .is_some()
        {}
        // The task may be on a runtime that is idle, and drop nothing.
        let offers = &mut list.offers;
        if offers.len() == offers.capacity() {
            offers.retain(|it| it.strong_count() > 0);
            offers.reserve(offers.len());
        }
        let offer = Arc::downgrade(offer);
        list.offers.push_back(offer);
        if !list.is_ticking
            && let Ok(runtime) = Handle::try_current()
        {
            list.is_ticking = true;
            drop(list);
            let mut ticking = Ticking(Some(self.clone()));
            runtime.spawn(async move {
                while let Some(untaken) = &ticking.0 {
                    sleep(TICK).await;
                    if !untaken.tick() {
                        ticking.0 = None;
                    }
                }
                drop(ticking);
            });
        }
    }

    /// Whether an untaken grant holds the lock `name`.
    pub(super) fn holds(&self, name: &LockName) -> bool {
        let offers = locked(&self.0).offers.clone();
        let mut offers = offers.iter().filter_map(Weak::upgrade);
        offers.any(|it| it.name() == name && it.age().ticks() > 0 && it.holds_lock())
    }

    /// Returns whether to go on. The offers are called without the list's mutex, because they
    /// call the list under their own.
    fn tick(&self) -> bool {
        let mut offers = mem::take(&mut locked(&self.0).offers);
        offers.retain(|offer| {
            let Some(offer) = offer.upgrade() else {
                return false;
            };
            if offer.is_void() {
                offer.age().note_taken();
            }
            let age = offer.age().tick();
            if age == OVERDUE {
                events::self_deadlock(format_args!(
                    "a request for {:?} has not been polled for 5s since its turn came, and may \
                     block others: drop a future that is no longer awaited",
                    offer.name()
                ));
            }
            age > 0
        });
        let mut list = locked(&self.0);
        list.offers.append(&mut offers);
        list.is_ticking = !list.offers.is_empty();
        list.is_ticking
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Grant(LockName, Age);

    impl Offer for Grant {
        fn name(&self) -> &LockName {
            &self.0
        }

        fn age(&self) -> &Age {
            &self.1
        }

        fn is_void(&self) -> bool {
            false
        }

        fn holds_lock(&self) -> bool {
            true
        }
    }

    #[test]
    fn the_list_stays_short_without_its_task() {
        let grant = || Arc::new(Grant("x".parse().expect("a name"), Age::default()));
        let (untaken, kept) = (Untaken::default(), grant());
        untaken.offer(&kept);
        (0..1_000).for_each(|_| untaken.offer(&grant()));
        assert!(untaken.holds(&kept.0) && locked(&untaken.0).offers.len() < 10);
    }
}
