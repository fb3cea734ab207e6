//! Collects the final state of the servers, for the invariants.

use super::History;
use super::invariants::FinalState;
use super::pair::SOON;
use super::wait::Wait;
use crate::clerk::{Clerk, ServerReport};
use crate::service::ServerStatus;

/// Reads the final state of the servers that `clerk` asks, and that give these reports.
pub(super) async fn read<R: Future<Output = Vec<ServerReport>>>(
    clerk: Clerk,
    history: &History,
    reports: impl Fn() -> R,
) -> FinalState {
    let mut end = FinalState::default();
    for name in history.by_name().into_keys() {
        let free = clerk.lock(name.as_str()).await.expect("a server answers");
        if free {
            clerk.unlock(name.as_str()).await.expect("a server answers");
        }
        end.held.insert(name.clone(), !free);
    }
    clerk.close().await;
    let wait = Wait::new("servers at rest", SOON);
    loop {
        let reports = reports().await.into_iter();
        end.servers = reports.filter_map(|report| report.status.ok()).collect();
        if are_level(&end.servers) {
            return end;
        }
        wait.pause().await;
    }
}

/// Whether a server runs, and all running servers are at the same op.
fn are_level(servers: &[ServerStatus]) -> bool {
    !servers.is_empty() && servers.windows(2).all(|pair| pair[0].op == pair[1].op)
}
