//! Closes the sessions that were opened for nobody.
//!
//! Each attempt to open a session opens another one. Slow servers get the most hedges and
//! cancellations, so these would use up the limit of sessions just when a crowd needs it.

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tarpc::context::Context;
use tokio::runtime::Handle;
use tokio::time::timeout;

use crate::config::CALL_TIMEOUT;
use crate::rpc::{Batcher, Reply, unhurried};
use crate::service::{Answer, LockServiceRequest, Request};
use crate::types::ClientId;

/// Sends a `request` that opens a session for `client`.
///
/// # Cancel safety
///
/// Safe: a task awaits the reply, and closes the session. Failing that, the session expires.
pub(super) async fn open_session(
    batcher: &Batcher<LockServiceRequest>,
    client: ClientId,
    request: &Request,
    context: Context,
) -> Reply {
    let (sender, request) = (batcher.clone(), request.clone());
    let asked = async move { sender.ask(request, || context).await };
    let mut attempt = Attempt {
        batcher,
        client,
        reply: None,
    };
    let reply = attempt.reply.insert(asked.boxed()).await;
    attempt.reply = None;
    reply
}

struct Attempt<'a> {
    batcher: &'a Batcher<LockServiceRequest>,
    client: ClientId,
    /// None once the caller has it.
    reply: Option<BoxFuture<'static, Reply>>,
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        let (Some(reply), Ok(runtime)) = (self.reply.take(), Handle::try_current()) else {
            return;
        };
        let (batcher, client) = (self.batcher.clone(), self.client);
        let closed = async move {
            if let Ok(Ok(Answer::Opened(opened))) = reply.await {
                let session = opened.session;
                let close = Request::CloseSession { client, session };
                let _ = batcher.ask(close, unhurried).await;
            }
        };
        runtime.spawn(async { timeout(CALL_TIMEOUT, closed).await });
    }
}
