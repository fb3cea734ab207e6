//! Acquires a lock for a session, by the rules of [`session`](super::session).
//!
//! **A try never queues**, where it would keep others out. Its call leaves no trace if the lock is
//! full, and its reply may belong to another call. So a read of the lock decides that it failed.
//!
//! **One request makes the entry.** Concurrent requests of a session send the same call, and a
//! repeated call gets the reply of the first. So each sends a fence along, which makes the machine
//! forget that reply.
//!
//! **A waiter that was taken for dead queues again.** The leader releases the entries of a silent
//! session with a long lease. So an entry that is gone was withdrawn by the client only if this
//! request has kept the session alive since a fence, which ends any release in flight.

use std::cmp::min;
use std::time::Duration;

use tokio::time::Instant;

use super::GatewayClient;
use super::session::{GatewayError, GatewaySession};
use crate::config::WAITER_LEASE;
use crate::engine::Permit;
use crate::server::policy::Identity;
use crate::service::{
    AcquireAttributes, AcquireOptions, Acquired, Answer, CallId, FoundEntry, LockInfo, LockMode,
    QueueEntryInfo, Refusal, Request, Revision, Right, SessionEntry,
};
use crate::types::{ClientId, LockName, Seq, SessionId, Token};

/// A lock that a session holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Grant {
    /// The fencing token.
    pub token: Token,
    /// Whether another request of the session has acquired it, or has queued for it.
    pub is_repeated: bool,
}

/// A request for a lock that the access policy has allowed and counted.
pub(super) struct Acquisition<'a> {
    client: &'a GatewayClient,
    name: &'a LockName,
    mode: LockMode,
    attributes: &'a AcquireAttributes,
    deadline: Instant,
    waiting: Waiting,
}

enum Waiting {
    /// It is a try.
    Unwanted,
    Permitted {
        _permit: Permit,
    },
    /// Too many wait. It still gets a lock that is free.
    Refused,
}

impl GatewaySession<'_> {
    /// Acquires a lock, waiting for at most `wait`. Succeeds also if the session has held it
    /// before.
    ///
    /// # Errors
    ///
    /// [`GatewayError`], except `NotHeld`.
    ///
    /// # Cancel safety
    ///
    /// The session keeps its place in the queue, where the next request continues to wait.
    pub async fn acquire(
        &self,
        name: &LockName,
        mode: LockMode,
        attributes: &AcquireAttributes,
        wait: Duration,
    ) -> Result<Grant, GatewayError> {
        let acquisition = Acquisition::admit(self.client, name, mode, attributes, wait)?;
        acquisition.run(self).await
    }
}

impl<'a> Acquisition<'a> {
    pub(super) fn admit(
        client: &'a GatewayClient,
        name: &'a LockName,
        mode: LockMode,
        attributes: &'a AcquireAttributes,
        wait: Duration,
    ) -> Result<Self, Refusal> {
        let waiting = match (!wait.is_zero()).then(|| client.permit_to_wait()) {
            None => Waiting::Unwanted,
            Some(Some(permit)) => Waiting::Permitted { _permit: permit },
            Some(None) => Waiting::Refused,
        };
        let acquisition = Self {
            client,
            name,
            mode,
            attributes,
            deadline: Instant::now() + wait,
            waiting,
        };
        client.handler.admit(acquisition.as_a_whole())?;
        attributes.check(mode)?;
        Ok(acquisition)
    }

    pub(super) async fn run(&self, session: &GatewaySession<'_>) -> Result<Grant, GatewayError> {
        let (mut fenced, mut had_entry, mut has_left) = (Revision(0), false, false);
        let (mut own_call, mut has_called) = (None, false);
        let mut last_read = None::<Instant>;
        loop {
            let (sent, found) = (Instant::now(), session.find(self.name).await?);
            let was_silent =
                (last_read.replace(sent)).is_none_or(|it| it.elapsed() > WAITER_LEASE / 2);
            let may_seem_dead = was_silent && session.has_long_lease();
            if may_seem_dead && sent >= self.deadline {
                has_left |= had_entry;
            } else if may_seem_dead {
                had_entry = false;
                if found.answer.entry.is_some() {
                    fenced = session.fence(&found.answer).await?;
                    continue;
                }
            }
            match found.answer.entry {
                Some(entry)
                    if entry.mode != self.mode || found.answer.attributes != *self.attributes =>
                {
                    return Err(GatewayError::OtherMode);
                }
                Some(SessionEntry {
                    token: Some(token),
                    acquired,
                    ..
                }) => {
                    if token.0 <= fenced.0 {
                        let is_repeated = own_call != Some(acquired);
                        return Ok(Grant { token, is_repeated });
                    }
                    fenced = session.fence(&found.answer).await?;
                }
                Some(_) if matches!(self.waiting, Waiting::Refused) => return Err(self.crowded()),
                Some(entry) if Instant::now() >= self.deadline => {
                    session.give_up(&found.answer, entry.acquired).await?;
                    has_left = true;
                }
                Some(entry) => session.wait(&found, entry.acquired, self.deadline).await?,
                None if has_left => return Err(self.failure(self.client.inspect(self.name).await?)),
                None if had_entry => return Err(GatewayError::Withdrawn),
                None => match self.obstacle(has_called).await? {
                    None => {
                        own_call = self.call(session, &found.answer).await?;
                        has_called = true;
                    }
                    // Another request of the session may have filled the lock.
                    Some(_) if session.find(self.name).await?.answer.entry.is_some() => {}
                    Some(lock) => return Err(self.failure(lock)),
                },
            }
            had_entry = found.answer.entry.is_some();
        }
    }

    /// Returns the lock if it keeps out a request that does not wait. So a client that polls a held
    /// lock writes nothing. `has_called`: a call has had no effect already.
    pub(super) async fn obstacle(
        &self,
        has_called: bool,
    ) -> Result<Option<Box<LockInfo>>, Refusal> {
        if self.waits() {
            return Ok(None);
        }
        let lock = self.client.inspect(self.name).await?;
        let mut is_full = lock.is_unowned || lock.waiters > 0 || !self.fits(&lock.entries);
        if !is_full && lock.may_omit_holders() {
            is_full = match self.client.all_holders(self.name).await {
                Ok(holders) => !self.fits(&holders),
                // An older leader, or one without room for a scan: the call has to tell.
                Err(_) => has_called,
            };
        }
        Ok(is_full.then_some(lock))
    }

    /// Why the request ends without `lock`.
    pub(super) fn failure(&self, lock: Box<LockInfo>) -> GatewayError {
        if matches!(self.waiting, Waiting::Refused) {
            return self.crowded();
        }
        let may_look = |identity: &Identity| identity.may(Right::Look, self.name);
        let caller = self.client.caller.as_ref();
        let is_visible = caller.is_none_or(|it| it.identity.as_deref().is_some_and(may_look));
        GatewayError::Held(is_visible.then_some(lock))
    }

    fn crowded(&self) -> GatewayError {
        self.client.refuse_to_wait(&self.as_a_whole())
    }

    /// Sends the call that acquires. Returns its number if this request has made the entry.
    async fn call(
        &self,
        session: &GatewaySession<'_>,
        found: &FoundEntry,
    ) -> Result<Option<Seq>, Refusal> {
        let id = session.next_call(found);
        let next = Seq(id.seq.0 + 1);
        let fence = Request::Release {
            id: CallId {
                seq: next,
                first_incomplete: next,
                ..id
            },
            acquired: next,
        };
        match self.client.steps(vec![self.request(id), fence]).await {
            Ok(Answer::Acquired(Acquired::Granted(_) | Acquired::Queued)) => Ok(Some(id.seq)),
            Ok(_) | Err(Refusal::GivenUp) => Ok(None),
            Err(refusal) => Err(refusal),
        }
    }

    fn request(&self, id: CallId) -> Request {
        let (mode, waits) = (self.mode, self.waits());
        let options = AcquireOptions { mode, waits };
        Request::acquire(id, self.name.clone(), options, self.attributes.clone())
    }

    /// What the access policy and the metrics see. It is never sent, so it needs no session.
    fn as_a_whole(&self) -> Request {
        self.request(CallId {
            client: ClientId::from_u128(0),
            session: SessionId(0),
            seq: Seq(0),
            first_incomplete: Seq(0),
        })
    }

    const fn waits(&self) -> bool {
        matches!(self.waiting, Waiting::Permitted { .. })
    }

    /// Whether these holders leave room.
    fn fits(&self, holders: &[QueueEntryInfo]) -> bool {
        let limits = holders.iter().map(|holder| holder.mode.most_holders());
        let most = limits.fold(self.mode.most_holders(), min);
        let used: u64 = holders.iter().map(|holder| u64::from(holder.weight)).sum();
        used + u64::from(self.attributes.weight.get()) <= u64::from(most)
    }
}
