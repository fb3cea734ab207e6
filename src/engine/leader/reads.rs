//! The requests that a leader answers without a command.

use std::sync::Arc;

use super::polls::PollRequest;
use super::watches::Watched;
use super::{Leader, Plan, PlanContext};
use crate::config::MAX_NOTIFICATIONS;
use crate::machine::Machine;
use crate::service::{
    Answer, EntryState, InView, LockInfo, Notifications, Page, QueueEntryInfo, Refusal, Search,
    WatchRequest,
};
use crate::types::View;

/// Returns the answer to a poll that does not wait, or has waited long enough.
pub(crate) fn poll_answer(
    machine: &Machine,
    view: View,
    request: PollRequest,
) -> Result<Answer, Refusal> {
    match machine.session(request.session) {
        Some(_) => Ok(Answer::Notifications(
            notifications(machine, view, request).into(),
        )),
        None => Err(Refusal::UnknownSession),
    }
}

/// Returns the notifications for a poll. If the poll names another view, its revision may belong to
/// another history, so the answer has only the current view.
pub(super) fn notifications(
    machine: &Machine,
    view: View,
    request: PollRequest,
) -> InView<Notifications> {
    let PollRequest { session, since, .. } = request;
    let answer = if request.view == view {
        machine.notifications(session, since, MAX_NOTIFICATIONS)
    } else {
        Notifications {
            through: since,
            ..Notifications::default()
        }
    };
    InView { view, answer }
}

impl<T> Leader<T> {
    /// Answers with the entries of a lock. The machine knows the remaining time of a
    /// retention only roughly, so the leader's timers replace it.
    pub(super) fn show(&self, context: PlanContext<'_>, mut lock: LockInfo) -> Plan {
        self.update_remaining_time(context, &mut lock);
        Plan::Read(Ok(Answer::Lock(lock.into())))
    }

    pub(super) fn list(&self, context: PlanContext<'_>, search: &Search) -> Page {
        let mut page = context.machine.list(search);
        let locks = page.locks.iter_mut();
        locks.for_each(|lock| self.update_remaining_time(context, lock));
        page
    }

    pub(super) fn watch(&mut self, context: PlanContext<'_>, request: &WatchRequest) -> Plan {
        let mut updates = match self.watches.plan(context, request) {
            Ok(Watched::Answer(updates)) => updates,
            Ok(Watched::Hold(hold)) => return Plan::Hold(hold),
            Err(refusal) => return Plan::Read(Err(refusal)),
        };
        // `Arc::get_mut` selects the updates of a scan, which get the current remaining time.
        // Updates from the journal are shared and describe the past, so they stay as they are.
        for update in updates.page.iter_mut().filter_map(Arc::get_mut) {
            if let EntryState::Owned(entry) = &mut update.state {
                self.update_retention(context, &mut entry.0);
            }
        }
        Plan::Read(Ok(Answer::Updates(updates.into())))
    }

    fn update_remaining_time(&self, context: PlanContext<'_>, lock: &mut LockInfo) {
        for entry in &mut lock.entries {
            self.update_retention(context, entry);
        }
    }

    fn update_retention(&self, context: PlanContext<'_>, entry: &mut QueueEntryInfo) {
        if let (Some(left), Some(token)) = (&mut entry.retained_for, entry.token) {
            let timed = self.retentions.left(token, context.machine, context.now);
            *left = timed.unwrap_or(*left);
        }
    }
}
