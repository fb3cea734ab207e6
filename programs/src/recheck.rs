//! Keeps a status from mixing replies from before a failure with the silence after it.
//!
//! Servers that run reply at once, while those that hang take a timeout to count as unreachable. By
//! then the first replies are old: a leader may have lost the majority that it reported.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;

use lockservice::clerk::{ServerReport, ServerStatus, status_at};
use lockservice::transport::Network;

/// Whether the replies may be outdated, as they do not show a majority with its leader. That also
/// holds if all have replied: a frozen leader may have done so only after its successor's election.
pub(crate) fn needs_recheck(reports: &[ServerReport]) -> bool {
    let mut replies = reports.iter().filter_map(|it| it.status.as_ref().ok());
    let has_majority = 2 * replies.clone().count() > reports.len();
    !(has_majority && replies.any(ServerStatus::executes_requests))
}

/// Asks the servers that have replied a second time.
pub(crate) async fn recheck(
    network: &Arc<dyn Network>,
    reports: &mut [ServerReport],
    timeout: Duration,
) {
    let ask = async |report: &mut ServerReport| {
        // Behind a load balancer, a different server may reply, so the names are compared.
        if let Ok(old) = &mut report.status
            && let Ok(new) = status_at(network, &report.address, timeout).await
            && new.name() == old.name()
        {
            *old = new;
        }
    };
    join_all(reports.iter_mut().map(ask)).await;
}
