//! Emulates the gateway's requests by those of a clerk, at the cost of more writes.
//!
//! This serves a clerk's ticket, whose calls no leader numbers.
//!
//! **Every change is a compare-and-swap.** It is sent with the number that the session's next call
//! had at the last read, so the machine executes it only if no other call was executed since. The
//! reply may belong to another call with that number, so only the next read tells the outcome.
//!
//! **A grant is reported only after a fence**, which is a call without effect that uses up the
//! session's next number. The emulation withdraws a waiter by `Release`, which also frees a lock
//! that was granted after its read. After a fence, that call has been executed, or never will be.

use super::acquire::Acquisition;
use super::session::GatewaySession;
use crate::service::{
    Acquired, Answer, CallId, EntryChange, FoundEntry, HoldingState, Holdings, InView, Refusal,
    Request,
};
use crate::types::{LockName, Seq};

impl GatewaySession<'_> {
    /// Emulates [`Request::AcquireEntry`]. Reports a new entry as queued, even if it is granted.
    pub(super) async fn fenced_acquire_entry(
        &self,
        acquisition: &Acquisition<'_>,
    ) -> Result<Acquired, Refusal> {
        let mut last_reply = None;
        loop {
            // The lock is read before the session's entry. If another request of this session has
            // filled the lock, the second read then finds that request's entry.
            let obstacle = acquisition.obstacle(last_reply.is_some()).await?;
            let found = self.find(acquisition.name).await?.answer;
            if let Some(entry) = found.entry {
                return Ok(match last_reply {
                    Some((call, true)) if call == entry.acquired => Acquired::Queued,
                    _ => Acquired::Ended,
                });
            }
            if obstacle.is_some() {
                return Ok(Acquired::Held);
            }
            // Concurrent requests of the session send the same call number. The fence makes the
            // machine forget the call's outcome, so that only one request concludes that it has
            // made the entry.
            let call = found.next_call;
            let steps = vec![
                acquisition.as_call(self.call_id(call)),
                fence(self.call_id(Seq(call.0 + 1))),
            ];
            let has_entered = match self.client.steps(steps).await {
                Ok(Answer::Acquired(Acquired::Granted(_) | Acquired::Queued)) => true,
                Ok(_) | Err(Refusal::GivenUp) => false,
                Err(refusal) => return Err(refusal),
            };
            last_reply = Some((call, has_entered));
        }
    }

    /// Emulates [`Request::ChangeEntry`], after the read `found`.
    pub(super) async fn fenced_change_entry(
        &self,
        name: &LockName,
        found: &FoundEntry,
        acquired: Seq,
        change: &EntryChange,
    ) -> Result<bool, Refusal> {
        let mut next_call = found.next_call;
        loop {
            call(self, change.as_call(self.call_id(next_call), acquired)).await?;
            let found = self.find(name).await?.answer;
            let Some(entry) = found.entry.filter(|entry| entry.acquired == acquired) else {
                return Ok(false);
            };
            match change {
                EntryChange::Withdraw if entry.token.is_some() => return Ok(false),
                EntryChange::SetValue(value) if found.attributes.value.as_ref() == Some(value) => {
                    return Ok(true);
                }
                _ => next_call = found.next_call,
            }
        }
    }

    /// Emulates [`Request::Grants`].
    pub(super) async fn fenced_grants(&self, from: Seq) -> Result<Holdings, Refusal> {
        // The lock name is arbitrary: a read of any lock returns the session's next call number.
        let found = self.find(&LockName::new("-")?).await?.answer;
        let id = self.call_id(found.next_call);
        call(self, fence(id)).await?;
        let request = Request::Holdings {
            client: id.client,
            session: id.session,
            from,
        };
        let mut page: Box<InView<Holdings>> = self.client.step(request).await?.try_into()?;
        page.answer.holdings.retain(|holding| match holding.state {
            HoldingState::Held { token, .. } => token.0 <= found.through.0,
            HoldingState::Queued | HoldingState::Broken => true,
        });
        Ok(page.answer)
    }
}

const fn fence(id: CallId) -> Request {
    let acquired = id.seq;
    Request::Release { id, acquired }
}

/// Sends a call whose sequence number another call of the session may have used. `GivenUp` is no
/// error, because only the next read tells the outcome.
async fn call(session: &GatewaySession<'_>, request: Request) -> Result<(), Refusal> {
    match session.client.step(request).await {
        Ok(_) | Err(Refusal::GivenUp) => Ok(()),
        Err(refusal) => Err(refusal),
    }
}
