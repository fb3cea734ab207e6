//! The requests that a leader answers without a command.

use super::polls::PollRequest;
use super::{Leader, Now, Plan};
use crate::config::MAX_NOTIFICATIONS;
use crate::machine::Machine;
use crate::service::{Answer, Cursor, InView, LockInfo, Notifications, Page, Refusal};
use crate::types::{LockName, View};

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
    pub(super) fn show(&self, now: Now, mut lock: LockInfo) -> Plan {
        self.update_remaining_time(now, &mut lock);
        Plan::Read(Ok(Answer::Lock(lock.into())))
    }

    pub(super) fn list(
        &self,
        now: Now,
        machine: &Machine,
        is_listed: &impl Fn(&LockName) -> bool,
        from: &Cursor,
    ) -> Page {
        let mut page = machine.list(is_listed, from);
        let locks = page.locks.iter_mut();
        locks.for_each(|lock| self.update_remaining_time(now, lock));
        page
    }

    fn update_remaining_time(&self, now: Now, lock: &mut LockInfo) {
        for entry in &mut lock.entries {
            if let (Some(left), Some(token)) = (&mut entry.retained_for, entry.token) {
                *left = self.retentions.left(token, now).unwrap_or(*left);
            }
        }
    }
}
