//! Reports that a host has accepted a connection, before any handshake on it.
//!
//! The kernel accepts connections for a hung process. The hook is task-local, so that it passes
//! through every [`Network`](super::Network) that decorates the system's, such as the one for TLS.

use std::io;
use std::sync::Arc;

use tokio::sync::Notify;

use super::Stream;

tokio::task_local! {
    static CONNECTED: Arc<Notify>;
}

/// Runs `dialing`, and notifies `connected` when one of its sockets has connected.
#[cfg(feature = "server")]
pub(crate) async fn notifying<F: Future>(connected: Arc<Notify>, dialing: F) -> F::Output {
    CONNECTED.scope(connected, dialing).await
}

pub(super) fn report(dialed: &io::Result<Stream>) {
    if dialed.is_ok() {
        // Most dials have no hook.
        let _ = CONNECTED.try_with(|connected| connected.notify_one());
    }
}
