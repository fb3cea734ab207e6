//! Acquires a lock in a session of its own.
//!
//! Nobody but this request knows the session until it succeeds. So the request closes it in every
//! other case, also when it is dropped or the server stops: otherwise the lock would be granted to
//! nobody for a lease.

use std::time::Duration;

use tarpc::trace;
use tokio::sync::{oneshot, watch};
use tokio::time::{sleep, timeout};

use super::GatewayClient;
use super::acquire::Acquisition;
use super::session::closing;
use super::session::{GatewayError, GatewaySession, open};
use crate::config::{CALL_TIMEOUT, RETRY_DELAY_MAX};
use crate::server::rpc::ClientHandler;
use crate::service::{
    AcquireAttributes, LockMode, Record, Refusal, RequestHandler as _, SessionTerms,
};
use crate::types::{LockName, Ticket, Token};

/// Sending on it keeps a new session open. Dropping it closes the session.
type Keep = oneshot::Sender<()>;

impl GatewayClient {
    /// Opens a session, and acquires one lock in it, waiting for at most `wait`. For a `job`, does
    /// so only if that record does not exist.
    ///
    /// # Errors
    ///
    /// [`GatewayError`], except `NotHeld`. The session is closed.
    ///
    /// # Cancel safety
    ///
    /// Safe: the session is closed.
    pub async fn acquire(
        &self,
        terms: SessionTerms,
        name: &LockName,
        mode: LockMode,
        attributes: &AcquireAttributes,
        wait: Duration,
        job: Option<&Record>,
    ) -> Result<(Ticket, Token), GatewayError> {
        let acquisition = Acquisition::admit(self, name, mode, attributes, wait)?;
        let obstacle = acquisition.obstacle(false).await?;
        self.check_due(job).await?;
        if let Some(lock) = obstacle {
            return Err(acquisition.failure(lock));
        }
        let mut handing_over = self.shared.handing_over.subscribe();
        if *handing_over.borrow() {
            return Err(Refusal::NotReady.into());
        }
        let (tell, opened) = oneshot::channel();
        let owning = own_session(self.prepaid.clone(), terms, tell, handing_over.clone());
        self.runtime.spawn(owning);
        let (secret, keep) = opened.await.map_err(|_| Refusal::Interrupted)??;
        let session = GatewaySession::new(self, secret).for_job(job);
        let acquiring = async || acquisition.run(&session).await;
        let acquired = tokio::select! {
            biased;
            _ = handing_over.changed() => Err(Refusal::NotReady.into()),
            acquired = session.decide(acquiring) => acquired,
        };
        // After a failure, the session is closed before the response is sent, so that the client's
        // next request has room for a new session.
        if acquired.is_ok() || session.close(None).await.is_ok() {
            let _ = keep.send(());
        }
        match acquired {
            Err(GatewayError::DoneButHeld(_)) => Err(GatewayError::Done),
            acquired => Ok((secret, acquired?.token)),
        }
    }
}

/// Opens a session, and closes it unless the request keeps it. Runs as a separate task, which
/// outlives the request. `_handing_over` delays the server's handover until the task ends.
async fn own_session(
    handler: ClientHandler,
    terms: SessionTerms,
    tell: oneshot::Sender<Result<(Ticket, Keep), Refusal>>,
    _handing_over: watch::Receiver<bool>,
) {
    let send = |request| handler.handle(trace::Context::default(), request);
    let opened = open(terms, send).await;
    let (keep, kept) = oneshot::channel();
    drop(tell.send(opened.map(|secret| (secret, keep))));
    let (Ok(secret), Err(_)) = (opened, kept.await) else {
        return;
    };
    let closing = async {
        while send(closing(secret)).await.is_err() {
            sleep(RETRY_DELAY_MAX).await;
        }
    };
    // The retries last as long as those of a clerk's call, which is longer than a failover.
    let _ = timeout(CALL_TIMEOUT, closing).await;
}
