//! Lets clients in that speak another protocol, such as HTTP.
//!
//! They are clients like all others, with the same access policy, quotas, limits and audit log. But
//! behind a proxy, each request on a connection may come from somebody else. So who the client is,
//! and how many connections its identity has, is decided for each request.

mod secret;
mod session;

use std::fmt;
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tarpc::trace;
use tokio::runtime::Handle;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

pub use self::secret::{NoSecret, Secret};
pub use self::session::{GatewayError, GatewaySession};
use super::access::Caller;
use super::connection::{Permits, log_refusal, log_rejection, permit};
use super::observer::{Observer, SomeLocks, list};
use super::rpc::ClientHandler;
use super::{Shared, audit};
use crate::engine::RequestTrace;
use crate::rpc::Rejection;
use crate::service::{
    Answer, Denial, LockInfo, Mirror, QueueEntryInfo, Refusal, Request, RequestHandler as _, Right,
    Scope, Updates,
};
use crate::transport::{AccessToken, Security, Stream};
use crate::types::{ClientAddress, LockName};

/// Where clients of another protocol reach a server. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Gateway(pub(super) Observer);

/// A connection that speaks another protocol.
pub struct GatewayConnection {
    /// The runtime of the server, which answers there.
    runtime: Handle,
    shared: Arc<Shared>,
    who: String,
    security: Option<Arc<OnceLock<Security>>>,
}

/// The client that sends a request. It counts as connected until this is dropped.
pub struct GatewayClient {
    runtime: Handle,
    shared: Arc<Shared>,
    security: Option<Security>,
    caller: Option<Arc<Caller>>,
    address: ClientAddress,
    handler: ClientHandler,
    _permits: Permits,
}

impl Gateway {
    /// Waits until the server runs.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub async fn started(&self) {
        self.0.started().await;
    }

    /// Begins a connection from `who`. None if the server does not run.
    #[must_use]
    pub fn connect(&self, stream: &Stream, who: String) -> Option<GatewayConnection> {
        let (runtime, shared) = self.0.running()?;
        Some(GatewayConnection {
            runtime: runtime.clone(),
            shared,
            who,
            security: stream.shared_security(),
        })
    }
}

impl GatewayConnection {
    /// Notes an error of the stream: a refused certificate is counted and audited.
    pub fn failed(&self, error: io::Error) {
        log_refusal(&self.shared, &self.who, &error.into());
    }

    /// Finds out who sends a request, once it was read from the stream. A token that it shows says
    /// more than the connection, which may be that of a proxy.
    ///
    /// # Errors
    ///
    /// [`Rejection`] if the client does not get in.
    pub fn client(&self, token: Option<&str>) -> Result<GatewayClient, Rejection> {
        let (shared, who) = (&self.shared, &self.who);
        let connection = self.security.as_deref().and_then(OnceLock::get);
        let token = token.map(|token| Security::AccessToken(AccessToken::hash_of(token)));
        let security = token.as_ref().or(connection);
        let caller = shared.trust.caller_by(security).map(Arc::new);
        let permits = if shared.trust.is_too_open(connection) {
            Err(Rejection::Plaintext)
        } else {
            permit(shared, caller.as_deref())
        };
        let permits = permits.inspect_err(|why| {
            log_rejection(shared, caller.as_deref(), who, *why);
        });
        let address = ClientAddress::new(who);
        Ok(GatewayClient {
            _permits: permits?,
            runtime: self.runtime.clone(),
            shared: shared.clone(),
            security: security.cloned(),
            handler: ClientHandler::new(shared.clone(), address.clone(), caller.clone()),
            caller,
            address,
        })
    }
}

impl GatewayClient {
    /// Answers a request.
    ///
    /// # Errors
    ///
    /// [`Refusal`], as for every client.
    ///
    /// # Cancel safety
    ///
    /// Safe: the request is executed entirely or not at all.
    pub async fn request(&self, request: Request) -> Result<Answer, Refusal> {
        let handler = self.handler.clone();
        self.ask(async move { handler.handle(trace::Context::default(), request).await })
            .await
    }

    /// Whether the access policy gives the client this right.
    fn may(&self, right: Right, name: &LockName) -> Result<(), Denial> {
        let Some(caller) = &self.caller else {
            return Ok(());
        };
        let identity = caller.identity.as_ref().ok_or(Denial::Unknown)?;
        let has_right = identity.may(right, name);
        has_right.then_some(()).ok_or(Denial::Lacks(right))
    }

    /// The same, and counts and audits a denial.
    fn authorize(&self, right: Right, name: &LockName) -> Result<(), Refusal> {
        let allowed = self.may(right, name);
        if let (Some(caller), Err(denial)) = (&self.caller, allowed) {
            self.shared.metrics.count_denial(denial.into());
            audit::denied(caller, &self.address, Some(name), denial);
        }
        Ok(allowed?)
    }

    /// The holders and waiters of a lock, whether or not the client may see them.
    async fn inspect(&self, name: &LockName) -> Result<Box<LockInfo>, Refusal> {
        let (shared, name) = (self.shared.clone(), name.clone());
        let show = Request::Show { name };
        let lock = async move { shared.engine.submit(show, RequestTrace::default()).await };
        self.ask(lock).await?.try_into()
    }

    /// Waits until the client must prove again who it is. Returns the reason.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub async fn ends(&self) -> &'static str {
        let ends = self
            .shared
            .trust
            .ends(self.security.as_ref(), self.caller.clone());
        ends.await
    }

    /// The locks that the client may see and whose names begin with `prefix`, but no more than
    /// about `most`.
    ///
    /// # Errors
    ///
    /// [`Refusal`], as for every client.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub async fn list(&self, prefix: &str, most: usize) -> Result<SomeLocks, Refusal> {
        list(|request| self.request(request), prefix, most).await
    }

    /// Returns the version of a lock and all its holders, once the version differs from `known` or
    /// `wait` is over. Versions are the same at all servers, and have no order.
    ///
    /// # Errors
    ///
    /// [`Refusal`], as for every client.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub async fn observe(
        &self,
        name: &LockName,
        known: Option<u64>,
        wait: Duration,
    ) -> Result<(u64, Vec<QueueEntryInfo>), Refusal> {
        let deadline = Instant::now() + wait;
        let mut mirror = Mirror::new(Scope::Holders(name.clone()));
        loop {
            let hold = deadline.saturating_duration_since(Instant::now());
            let updates: Box<Updates> = self.request(mirror.request(hold)).await?.try_into()?;
            let is_complete = mirror.apply(*updates).is_some();
            if is_complete && (known != Some(mirror.version()) || Instant::now() >= deadline) {
                return Ok((mirror.version(), mirror.holders()));
            }
        }
    }

    /// Asks on the runtime of the server, which owns all its connections.
    async fn ask<T: Send + 'static>(
        &self,
        question: impl Future<Output = Result<T, Refusal>> + Send + 'static,
    ) -> Result<T, Refusal> {
        let answer = AbortOnDropHandle::new(self.runtime.spawn(question));
        // Its runtime ends with the server.
        answer.await.unwrap_or(Err(Refusal::Interrupted))
    }
}

impl fmt::Debug for GatewayConnection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("GatewayConnection").field(&self.who).finish()
    }
}

impl fmt::Debug for GatewayClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("GatewayClient").field(&self.handler).finish()
    }
}
