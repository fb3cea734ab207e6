//! Reports that a host has accepted a connection, before any handshake on it, or has refused it.
//!
//! The kernel accepts connections for a hung process. The hooks are task-local, so that they pass
//! through every [`Network`](super::Network) that decorates the system's, such as the one for TLS.

use std::io;
use std::sync::Arc;

use tokio::sync::Notify;

use super::Stream;

tokio::task_local! {
    static CONNECTED: Arc<Notify>;
    static REFUSED: Arc<Notify>;
}

/// Runs `dialing`, and notifies `connected` when one of its sockets has connected.
#[cfg(feature = "server")]
pub(crate) async fn notifying<F: Future>(connected: Arc<Notify>, dialing: F) -> F::Output {
    CONNECTED.scope(connected, dialing).await
}

/// Runs `dialing` until one of its sockets is refused, which returns `None`. By itself, a dial
/// reports a refusal only if every address of the name refuses, and the resolver confirms them.
#[cfg(feature = "server")]
pub(crate) async fn until_refused<F: Future>(dialing: F) -> Option<F::Output> {
    use futures::FutureExt as _;

    let refused = Arc::new(Notify::new());
    tokio::select! {
        biased;
        dialed = REFUSED.scope(refused.clone(), dialing) => {
            let was_refused = refused.notified().now_or_never().is_some();
            (!was_refused).then_some(dialed)
        }
        () = refused.notified() => None,
    }
}

pub(super) fn report(dialed: &io::Result<Stream>) {
    if dialed.is_ok() {
        // Most dials have no hook.
        let _ = CONNECTED.try_with(|connected| connected.notify_one());
    }
}

pub(super) fn report_refusal(error: &io::Error) {
    if error.kind() == io::ErrorKind::ConnectionRefused {
        let _ = REFUSED.try_with(|refused| refused.notify_one());
    }
}
