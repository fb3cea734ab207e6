//! Reconciles the locks that a session believes it holds with the servers' state.
//!
//! After a split brain, the servers of a pair keep one of their two histories. So whenever the view
//! changes, the clerk reads the session's holdings, page by page. A lock that the clerk held when
//! it asked, and that the servers do not list, is lost. A listed lock that no acquisition expects
//! is released.
//!
//! A request that was sent before the clerk knew the current view may have been answered from the
//! discarded history, however late the reply arrives. After such an `acquire` the session
//! reconciles again; such a `release` is repeated.

use std::collections::BTreeMap;

use super::{AcquisitionTable, Acquisitions, Entry, Known};
use crate::clerk::error::LossReason;
use crate::clerk::untaken::Untaken;
use crate::service::{Holding, HoldingState, Holdings, InView, Revision};
use crate::types::{Seq, View};

/// A reconciliation in progress.
#[derive(Debug)]
pub(in crate::clerk::session) struct Reconciliation {
    view: View,
    /// How often a reconciliation had become due when this one began.
    times_due: u64,
    /// The number of the current page.
    page: u64,
    /// The first call of the current page.
    from: Seq,
    /// The revision of the first page: notifications report what changes later.
    through: Option<Revision>,
    /// Whether other processes act for the session too, and so add and release its locks.
    is_shared: bool,
}

impl Acquisitions {
    /// Waits until the session has to reconcile.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub(in crate::clerk::session) async fn reconciliation_due(&self) {
        loop {
            let due = self.due.notified();
            if self.table().must_reconcile() {
                return;
            }
            due.await;
        }
    }

    pub(in crate::clerk::session) fn reconcile(&self, is_shared: bool) -> Reconciliation {
        let table = self.table();
        Reconciliation {
            view: table.view,
            times_due: table.times_due,
            page: 0,
            from: Seq::default(),
            through: None,
            is_shared,
        }
    }

    /// Notes that the next page is about to be requested. Returns its first call.
    pub(in crate::clerk::session) fn begin_page(&self, reconciliation: &mut Reconciliation) -> Seq {
        let mut table = self.table();
        table.pages += 1;
        reconciliation.page = table.pages;
        reconciliation.from
    }

    /// Compares the acquisitions with a page of holdings. Returns whether to request another page:
    /// not after the last one, nor if the view has changed since the first.
    pub(in crate::clerk::session) fn compare(
        &self,
        reconciliation: &mut Reconciliation,
        page: InView<Holdings>,
    ) -> bool {
        let table = &mut *self.table();
        self.note_view(table, page.view);
        if page.view != reconciliation.view {
            return false;
        }
        let Holdings {
            through,
            holdings,
            next,
        } = page.answer;
        let unexpected = table.compare(reconciliation, &holdings, next);
        for acquired in unexpected.into_iter().filter(|_| !reconciliation.is_shared) {
            table.to_release.push(acquired, None);
            self.released.notify_waiters();
        }
        let through = *reconciliation.through.get_or_insert(through);
        if let Some(next) = next.filter(|next| *next > reconciliation.from) {
            reconciliation.from = next;
            return true;
        }
        table.revision = through;
        table.reconciled = table.reconciled.max(reconciliation.times_due);
        false
    }
}

impl AcquisitionTable {
    /// Compares the acquisitions of a page with the holdings. Returns the calls of holdings that no
    /// acquisition expects.
    fn compare(
        &mut self,
        reconciliation: &Reconciliation,
        holdings: &[Holding],
        next: Option<Seq>,
    ) -> Vec<Seq> {
        let from = reconciliation.from;
        let pages = self.pages;
        let holdings = holdings.iter().map(|it| (it.acquired, it.state));
        let mut unexpected: BTreeMap<_, _> = holdings.collect();
        let entries = self.acquisitions.range_mut(from..);
        for (acquired, entry) in entries.take_while(|(it, _)| next.is_none_or(|next| **it < next)) {
            let found = unexpected.get(acquired).copied();
            if entry.compare(found, reconciliation, pages, &self.untaken) {
                unexpected.remove(acquired);
            }
        }
        unexpected.into_keys().collect()
    }
}

impl Entry {
    /// Compares an acquisition with what the servers have of it, according to the current page of
    /// a reconciliation. Returns whether the acquisition expects it.
    fn compare(
        &mut self,
        found: Option<HoldingState>,
        by: &Reconciliation,
        pages: u64,
        untaken: &Untaken,
    ) -> bool {
        if self.is_leaving {
            return true;
        }
        if let Some(reason) = self.acquisition.loss() {
            // A lock that has reached its hold limit is still expected, because it stays held for a
            // margin in which the work can stop.
            return reason == LossReason::HeldTooLong;
        }
        let is_known_before = self.known_since < by.page;
        match (self.known, found) {
            (_, Some(HoldingState::Broken)) => self.acquisition.lose(LossReason::Broken),
            (Some(Known::Granted(known)), Some(HoldingState::Held { token, contended }))
                if known == token =>
            {
                self.acquisition.contend(contended);
            }
            (Some(Known::Granted(_)), _) if by.is_shared => {
                self.acquisition.lose(LossReason::SessionLost);
            }
            (Some(Known::Granted(_)), _) if is_known_before => {
                self.acquisition.lose(LossReason::Diverged);
                return false;
            }
            (Some(Known::Queued), None) if is_known_before => {
                self.acquisition.lose(LossReason::Diverged);
            }
            (None | Some(Known::Queued), Some(HoldingState::Held { token, contended })) => {
                return self.grant(token, contended, pages, untaken);
            }
            (_, _) => {}
        }
        true
    }
}
