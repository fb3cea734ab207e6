//! The queue of one lock that sessions own or wait for: first come, first served.
//!
//! Each queue entry has an ordinal, the op number of its command. The queue is ordered by
//! ordinal, on every server and after every snapshot transfer. A new request waits behind the
//! waiters, even if it could share the lock with the holders, so no waiter starves.
//!
//! A mode limits the total weight of the holders. The next waiter is granted the lock as soon as
//! neither its own limit nor a holder's is exceeded. Several can be granted together.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::holders::Holders;
use super::queue_entry::{AcquireRequest, Grant, Holder, Ordinal, QueueEntry};
use crate::service::{LockMode, SessionTerms};
use crate::types::{ClientId, IdentityHash, LockName, Retention};

/// An unowned lock that is held.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Unowned {
    /// Whose quota it counts against.
    pub(super) identity: Option<IdentityHash>,
}

/// The holders and waiters of one lock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Owned {
    /// Set while it is held as an unowned lock. Sessions wait until it is unlocked.
    pub(super) unowned: Option<Unowned>,
    /// The smallest limit of all holders, stored so that a grant need not search for it.
    most_holders: u32,
    /// The total weight of the holders.
    weight: u64,
    holders: Holders,
    queue: BTreeMap<Ordinal, AcquireRequest>,
}

impl Default for Owned {
    fn default() -> Self {
        Self {
            unowned: None,
            most_holders: u32::MAX,
            weight: 0,
            holders: Holders::new(),
            queue: BTreeMap::new(),
        }
    }
}

impl Owned {
    pub(super) fn unowned(identity: Option<IdentityHash>) -> Self {
        Self {
            unowned: Some(Unowned { identity }),
            ..Self::default()
        }
    }

    /// Whether it is unowned and held, without waiters, and counts against no quota.
    pub(super) fn is_only_unowned(&self) -> bool {
        self.unowned == Some(Unowned::default()) && self.holders.is_empty() && self.queue.is_empty()
    }

    /// Whether a new request would be granted at once.
    pub(super) fn admits(&self, mode: LockMode, weight: NonZeroU32) -> bool {
        self.queue.is_empty() && self.has_room_for(mode, weight)
    }

    fn has_room_for(&self, mode: LockMode, weight: NonZeroU32) -> bool {
        let most = self.most_holders.min(mode.most_holders());
        self.unowned.is_none() && self.weight + u64::from(weight.get()) <= u64::from(most)
    }

    pub(super) fn is_owned(&self) -> bool {
        !self.holders.is_empty()
    }

    /// Whether it has no holders and no waiters.
    pub(super) fn is_free(&self) -> bool {
        self.unowned.is_none() && self.holders.is_empty() && self.queue.is_empty()
    }

    pub(super) fn entry(&self, ordinal: Ordinal) -> Option<QueueEntry> {
        if let Some(holder) = self.holders.get(ordinal) {
            return Some(holder.entry());
        }
        let request = *self.queue.get(&ordinal)?;
        Some(QueueEntry {
            request,
            grant: None,
        })
    }

    pub(super) const fn holders(&self) -> &Holders {
        &self.holders
    }

    pub(super) fn waiters(&self) -> u64 {
        self.queue.len() as u64
    }

    /// All queue entries from the ordinal `from` on, in order: holders come before waiters.
    pub(super) fn entries(&self, from: Ordinal) -> impl Iterator<Item = (Ordinal, QueueEntry)> {
        let holders = self.holders.iter_from(from);
        let holders = holders.map(|holder| (holder.ordinal, holder.entry()));
        let queue = self.queue.range(from..);
        holders.chain(queue.map(|(ordinal, request)| {
            let request = *request;
            (
                *ordinal,
                QueueEntry {
                    request,
                    grant: None,
                },
            )
        }))
    }

    /// Inserts a queue entry. Returns false if its ordinal is not new.
    pub(super) fn insert(&mut self, ordinal: Ordinal, entry: QueueEntry) -> bool {
        if self.entry(ordinal).is_some() {
            return false;
        }
        match entry.grant {
            Some(grant) => {
                let request = entry.request;
                let holder = Holder {
                    ordinal,
                    request,
                    grant,
                };
                self.holders.insert(holder);
                self.weight += u64::from(request.weight.get());
                self.most_holders = self.most_holders.min(request.mode.most_holders());
            }
            None => drop(self.queue.insert(ordinal, entry.request)),
        }
        true
    }

    /// Grants the lock to an entry, or changes its grant. Returns the entry as it was.
    pub(super) fn grant(&mut self, ordinal: Ordinal, grant: Grant) -> Option<QueueEntry> {
        if let Some(holder) = self.holders.get_mut(ordinal) {
            let before = holder.entry();
            holder.grant = grant;
            return Some(before);
        }
        let before = self.remove(ordinal)?;
        let grant = Some(grant);
        self.insert(ordinal, QueueEntry { grant, ..before });
        Some(before)
    }

    pub(super) fn remove(&mut self, ordinal: Ordinal) -> Option<QueueEntry> {
        if let Some(holder) = self.holders.remove(ordinal) {
            self.weight -= u64::from(holder.request.weight.get());
            if holder.request.mode.most_holders() == self.most_holders {
                self.most_holders = self.smallest_limit();
            }
            return Some(holder.entry());
        }
        let request = self.queue.remove(&ordinal)?;
        if self.queue.is_empty() {
            // An emptied `BTreeMap` keeps its last node allocated, and a new map has no node.
            self.queue = BTreeMap::new();
        }
        Some(QueueEntry {
            request,
            grant: None,
        })
    }

    /// The first waiter, if it can be granted the lock.
    pub(super) fn next_in_turn(&self) -> Option<Ordinal> {
        let (ordinal, request) = self.queue.first_key_value()?;
        self.has_room_for(request.mode, request.weight)
            .then_some(*ordinal)
    }

    /// The new `most_holders` after a holder has left. The search is rarely long, because most
    /// holders have the same mode.
    fn smallest_limit(&self) -> u32 {
        let mut least = u32::MAX;
        for holder in self.holders.iter() {
            least = least.min(holder.request.mode.most_holders());
            if least == self.most_holders {
                break;
            }
        }
        least
    }

    /// The holders that have not been notified yet that others wait.
    pub(super) fn unaware(&self) -> Vec<Ordinal> {
        if self.queue.is_empty() {
            return Vec::new();
        }
        // All current holders are notified together, so the holders that have not been notified are
        // the newest ones.
        let newest_first = self.holders.iter().rev();
        newest_first
            .take_while(|holder| holder.grant.contended.is_none())
            .map(|holder| holder.ordinal)
            .collect()
    }
}

/// The session that held a lock.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Owner {
    pub(super) client: ClientId,
    pub(super) terms: Option<Arc<SessionTerms>>,
}

/// A retained lock.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct RetainedLock {
    pub(super) name: LockName,
    #[serde(rename = "ticket")] // as `tests/formats.txt` records it
    pub(super) ordinal: Ordinal,
    pub(super) left: Retention,
    /// Its holder, once the session has released it.
    pub(super) left_by: Option<Owner>,
}

impl RetainedLock {
    /// An upper bound of its size on the wire, in bytes.
    pub(super) fn encoded_bytes(&self) -> usize {
        const NUMBERS: usize = 80;
        let terms = self.left_by.as_ref().and_then(|it| it.terms.as_ref());
        let text = terms.map_or(0, |terms| terms.text_bytes());
        NUMBERS + self.name.as_str().len() + text
    }
}
