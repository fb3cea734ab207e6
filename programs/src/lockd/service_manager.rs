//! Tells the service manager, such as systemd, when `lockd` is ready, what its role is, and when it
//! stops.
//!
//! Ready means that the addresses are bound, not that clients are answered: a server that starts
//! needs its peers for that, and they may be started only after it.

use std::env;
use std::future::pending;
use std::slice;
use std::time::Duration;

use sd_notify::NotifyState;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use lockservice::internals::server::Observer;

/// How often to look whether the role has changed.
const PERIOD: Duration = Duration::from_secs(2);

pub(super) fn ready() {
    notify(&NotifyState::Ready);
}

pub(super) fn stopping() {
    notify(&NotifyState::Stopping);
}

/// Tells the roles of the servers whenever they change, for as long as it is polled.
#[expect(
    clippy::disallowed_methods,
    reason = "without a manager there is nobody to tell, and this is how it says that it is there"
)]
pub(super) async fn tell_roles(servers: Vec<Observer>) {
    if env::var_os("NOTIFY_SOCKET").is_none() {
        return pending().await;
    }
    let mut told = String::new();
    loop {
        let mut roles = Vec::new();
        for server in &servers {
            roles.extend(server.status().await.map(|status| status.role.to_string()));
        }
        let roles = roles.join(", ");
        if roles != told {
            told.clone_from(&roles);
            // The notification can block until the service manager reads it.
            let _ = spawn_blocking(move || notify(&NotifyState::Status(&roles))).await;
        }
        sleep(PERIOD).await;
    }
}

/// Does nothing if no service manager has started this process.
fn notify(state: &NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(slice::from_ref(state)) {
        tracing::error!("cannot notify the service manager of `{state}`: {error}");
    }
}
