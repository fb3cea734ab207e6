//! Closes orphaned sessions: those whose `open_session` was cancelled, or lost to a hedge.
//!
//! Each attempt to open a session opens another session. Slow servers get the most hedges and
//! cancellations, so orphans would exhaust the limit of sessions just when the load is highest.

use futures::FutureExt as _;
use tarpc::context::Context;
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::config::CALL_TIMEOUT;
use crate::rpc::{Batcher, Reply, without_deadline};
use crate::service::{Answer, LockServiceRequest, Request};
use crate::types::ClientId;

/// Sends a `request` that opens a session for `client`.
///
/// # Cancel safety
///
/// Safe: a task awaits the reply, and closes the session. Failing that, the session expires.
pub(in crate::clerk) async fn open_session(
    batcher: &Batcher<LockServiceRequest>,
    client: ClientId,
    request: &Request,
    context: Context,
) -> Reply {
    let sender = batcher.clone();
    let request = request.clone();
    let asked = async move { sender.ask(request, || context).await }.shared();
    let batcher = batcher.clone();
    let late = asked.clone();
    let closed = async move {
        if let Ok(Ok(Answer::Opened(opened))) = late.await {
            let session = opened.session;
            let close = Request::CloseSession { client, session };
            let _ = batcher.ask(close, without_deadline).await;
        }
    };
    on_cancel(asked, closed).await
}

/// Runs `work`. If this is dropped before that is done, a task runs `cleanup`.
pub(in crate::clerk) async fn on_cancel<T>(
    work: impl Future<Output = T>,
    cleanup: impl Future<Output = ()> + Send + 'static,
) -> T {
    let (done, finished) = oneshot::channel();
    tokio::spawn(async {
        if finished.await.is_err() {
            let _ = timeout(CALL_TIMEOUT, cleanup).await;
        }
    });
    let output = work.await;
    let _ = done.send(());
    output
}
