//! Acquires a lock in a session of its own.
//!
//! Nobody but this request knows the session until it succeeds. So the request closes it in every
//! other case, also when it is dropped: otherwise the lock would be granted to nobody for a lease.

use std::time::Duration;

use tarpc::trace;
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};

use super::acquire::Acquisition;
use super::session::{GatewayError, GatewaySession, open};
use super::{GatewayClient, Secret};
use crate::config::{CALL_TIMEOUT, RETRY_DELAY_MAX};
use crate::server::rpc::ClientHandler;
use crate::service::{Claim, LockMode, Refusal, RequestHandler as _, SessionTerms};
use crate::types::{LockName, Token};

/// A session whose client has not learned of it. Dropping this closes it.
struct Unclaimed {
    runtime: Handle,
    handler: ClientHandler,
    secret: Secret,
    is_settled: bool,
}

impl GatewayClient {
    /// Opens a session, and acquires one lock in it, waiting for at most `wait`.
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
        claim: &Claim,
        wait: Duration,
    ) -> Result<(Secret, Token), GatewayError> {
        let acquisition = Acquisition::admit(self, name, mode, claim, wait)?;
        if let Some(lock) = acquisition.obstacle(false).await? {
            return Err(acquisition.failure(lock));
        }
        let mut unclaimed = self.open_unclaimed(terms).await?;
        let session = GatewaySession::new(self, unclaimed.secret);
        let acquired = acquisition.run(&session).await;
        unclaimed.is_settled = acquired.is_ok() || session.close().await.is_ok();
        Ok((unclaimed.secret, acquired?.token))
    }

    /// In a task that outlives the request, because only the reply names the session.
    async fn open_unclaimed(&self, terms: SessionTerms) -> Result<Unclaimed, Refusal> {
        let (runtime, handler) = (self.runtime.clone(), self.prepaid.clone());
        let opening = self.runtime.spawn(async move {
            let send = |request| handler.handle(trace::Context::default(), request);
            Ok(Unclaimed {
                secret: open(terms, send).await?,
                runtime,
                handler,
                is_settled: false,
            })
        });
        opening.await.unwrap_or(Err(Refusal::Interrupted))
    }
}

impl Drop for Unclaimed {
    fn drop(&mut self) {
        if self.is_settled {
            return;
        }
        let (handler, secret) = (self.handler.clone(), self.secret);
        // It tries for as long as a clerk would, which outlasts a failover.
        self.runtime.spawn(async move {
            let close = || handler.handle(trace::Context::default(), secret.close());
            let closing = async {
                while close().await.is_err() {
                    sleep(RETRY_DELAY_MAX).await;
                }
            };
            let _ = timeout(CALL_TIMEOUT, closing).await;
        });
    }
}
