//! Jobs that succeed once, by the records and the rules of the clerk's `hold/once`.
//!
//! **The read that decides is made under the job's lock.** A request also reads the record before
//! it queues, and while it waits, because it may wait for longer than a record is kept.
//!
//! **A job that is done ends no grant that an acquire has returned.** The request may be a late
//! copy, so it only *declines*, which the leader refuses for such a grant. The deciding read
//! therefore comes before the grant is confirmed.
//!
//! **Recording does not release the job's lock.** So a repeated request finds the lock as the first
//! one did, and a lock that is gone always means a loss. Each request continues with whichever step
//! is missing: take the record, retain it, and leave it.

use super::GatewayClient;
use super::session::{GatewayError, GatewaySession};
use crate::service::{
    AcquireOptions, Acquired, EntryChange, FoundEntry, LockMode, Record, Refusal, Request,
    StoredRecord,
};
use crate::types::{LockName, Seq, Token};

impl GatewayClient {
    /// Errors with [`GatewayError::Done`] if there is a job, and it has succeeded.
    pub(super) async fn check_due(&self, job: Option<&Record>) -> Result<(), GatewayError> {
        let Some(record) = job else {
            return Ok(());
        };
        let name = record.name.clone();
        if self.step(Request::IsRecorded { name }).await?.try_into()? {
            return Err(GatewayError::Done);
        }
        Ok(())
    }
}

impl GatewaySession<'_> {
    /// Runs `acquiring`, unless the session's job is done. Then the session withdraws its entry for
    /// the lock `name`, which an earlier poll may have made.
    pub(super) async fn unless_done<T>(
        &self,
        name: &LockName,
        acquiring: impl AsyncFnOnce() -> Result<T, GatewayError>,
    ) -> Result<T, GatewayError> {
        let own = match self.decide(acquiring).await {
            Err(GatewayError::Done) => None,
            Err(GatewayError::DoneButHeld(token)) => Some(token),
            result => return result,
        };
        let held = self.withdraw(name, own).await?;
        Err(held.map_or(GatewayError::Done, GatewayError::DoneButHeld))
    }

    /// Returns the token of a grant that stays. `own` is one that this request has got at once.
    async fn withdraw(
        &self,
        name: &LockName,
        own: Option<Token>,
    ) -> Result<Option<Token>, Refusal> {
        let found = self.find(name).await?.answer;
        let Some(entry) = found.entry else {
            return Ok(None);
        };
        let is_own = own.is_some() && own == entry.token;
        // A session that has done the job itself does not wait for it, so its grant is for other
        // work.
        let change = if !is_own && self.has_recorded().await? {
            EntryChange::Withdraw
        } else {
            EntryChange::Decline { is_own }
        };
        self.change(name, &found, entry.acquired, change).await?;
        Ok(self.find(name).await?.answer.entry.and_then(|it| it.token))
    }

    /// Whether this session has made the record of its job.
    async fn has_recorded(&self) -> Result<bool, Refusal> {
        let Some(record) = self.job else {
            return Ok(false);
        };
        let lock = self.client.inspect(&record.name).await?;
        Ok(lock.holders().any(|it| it.session == self.secret.session))
    }

    /// Like `unless_done`, but leaves the session's entry to the caller.
    pub(super) async fn decide<T>(
        &self,
        acquiring: impl AsyncFnOnce() -> Result<T, GatewayError>,
    ) -> Result<T, GatewayError> {
        if self.job.is_some() {
            self.check_can_record()?;
        }
        self.client.check_due(self.job).await?;
        let result = acquiring().await;
        // The record is read even if the lock was not acquired, because the lock's holder may be
        // another candidate that only reads the record, or one that runs for another key.
        if matches!(result, Err(GatewayError::Held(_))) {
            self.client.check_due(self.job).await?;
        }
        result
    }

    /// Records the success of a job, if the session is still the only holder of `name`, by `token`.
    ///
    /// # Errors
    ///
    /// [`GatewayError::NotHeld`] if the lock was lost; then this request has recorded nothing. Also
    /// [`GatewayError::RecordHeld`], [`GatewayError::ClerkTicket`] and [`GatewayError::Refused`].
    pub async fn record(
        &self,
        name: &LockName,
        token: Token,
        record: &Record,
    ) -> Result<(), GatewayError> {
        self.check_can_record()?;
        let as_a_whole = Request::IsRecorded {
            name: record.name.clone(),
        };
        self.client.handler.admit(as_a_whole)?;
        let entry = self.find(name).await?.answer.entry;
        if !entry.is_some_and(|it| it.token == Some(token) && it.mode == LockMode::Exclusive) {
            return Err(GatewayError::NotHeld);
        }
        while !self.advance_record(record).await? {}
        Ok(())
    }

    /// Takes the next step of a recording. Returns whether the record is complete.
    async fn advance_record(&self, record: &Record) -> Result<bool, GatewayError> {
        let found = self.find(&record.name).await?.answer;
        let own = found.entry.and_then(|it| it.token);
        let lock = self.client.inspect(&record.name).await?;
        // A concurrent copy of the request may have completed the record before this one took it.
        let exists = lock
            .holders()
            .any(|it| it.token != own && it.retained_for.is_some());
        let Some(entry) = found.entry else {
            if !exists {
                self.take_record(record).await?;
            }
            return Ok(exists);
        };
        if entry.token.is_none() {
            return Err(GatewayError::RecordHeld(record.name.clone()));
        }
        // This fails if a concurrent copy of the request has already left the record.
        let is_retained = exists || self.retain_record(record, &found, entry.acquired).await?;
        if is_retained {
            self.change(&record.name, &found, entry.acquired, EntryChange::Release)
                .await?;
        }
        Ok(is_retained)
    }

    async fn take_record(&self, record: &Record) -> Result<(), GatewayError> {
        let stored = StoredRecord::new(record.lifetime);
        let request = Request::AcquireEntry {
            client: self.secret.client,
            session: self.secret.session,
            name: record.name.clone(),
            options: AcquireOptions {
                mode: stored.mode,
                waits: false,
            },
            attributes: stored.attributes.into(),
        };
        match self.client.step(request).await?.try_into()? {
            Acquired::Held => Err(GatewayError::RecordHeld(record.name.clone())),
            Acquired::Granted(_) | Acquired::Queued | Acquired::Ended => Ok(()),
        }
    }

    async fn retain_record(
        &self,
        Record { name, lifetime, .. }: &Record,
        found: &FoundEntry,
        acquired: Seq,
    ) -> Result<bool, Refusal> {
        let request = Request::ChangeEntry {
            id: self.call_id(found.next_call),
            name: name.clone(),
            acquired,
            change: EntryChange::Retain(StoredRecord::new(*lifetime).retention),
        };
        self.client.step(request).await?.try_into()
    }

    /// The leader numbers no call of a clerk's ticket, and a retention cannot be emulated.
    const fn check_can_record(&self) -> Result<(), GatewayError> {
        if self.secret.client.is_stateless() {
            Ok(())
        } else {
            Err(GatewayError::ClerkTicket)
        }
    }
}
