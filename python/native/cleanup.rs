//! Waits for the releases that the clerk sends in the background after a cancelled call.

use std::time::Duration;

use lockservice::{Clerk, LockName};
use tokio::time::sleep;

/// How often a cleanup checks whether the session of a dropped ticket is closed.
const TICKET_CLEANUP_INTERVAL: Duration = Duration::from_millis(5);

/// Waits until the clerk has released the dropped guards and requests of the locks `names`.
pub(crate) async fn locks_released(clerk: Clerk, names: Vec<String>) {
    for name in names.iter().flat_map(|it| it.parse::<LockName>()) {
        clerk.await_releases(&name).await;
    }
}

pub(crate) async fn tickets_released(clerk: &Clerk) {
    while clerk.has_pending_releases() {
        sleep(TICKET_CLEANUP_INTERVAL).await;
    }
}
