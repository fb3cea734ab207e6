//! Collects the final state of the servers, for the invariants.

use super::History;
use super::invariants::FinalState;
use super::pair::SOON;
use super::wait::wait_until;
use crate::clerk::{Clerk, ServerReport};
use crate::service::ServerStatus;

/// Reads the final state of the servers that `clerk` asks, and that give these reports.
pub(super) async fn read(
    clerk: Clerk,
    history: &History,
    reports: impl AsyncFn() -> Vec<ServerReport>,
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
    wait_until("servers at rest", SOON, async || {
        let reports = reports().await.into_iter();
        end.servers = reports.filter_map(|report| report.status.ok()).collect();
        are_level(&end.servers)
    })
    .await;
    end
}

/// Whether a server runs, and all running servers are at the same op.
fn are_level(servers: &[ServerStatus]) -> bool {
    !servers.is_empty() && servers.windows(2).all(|pair| pair[0].op == pair[1].op)
}
