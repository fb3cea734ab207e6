//! Keeps a status from mixing replies from before a failure with the silence after it.
//!
//! Servers that run reply at once, while those that hang take a timeout to count as unreachable. By
//! then the first replies are old: a leader may have lost the majority that it reported.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;

use lockservice::clerk::{ServerReport, status_at};
use lockservice::transport::Network;

/// Whether the replies may be outdated: not all servers have replied, nor a majority that includes
/// the leader.
pub(crate) fn needs_recheck(reports: &[ServerReport]) -> bool {
    let replied = reports.iter().filter(|it| it.status.is_ok()).count();
    let leads = |report: &ServerReport| report.status.as_ref().is_ok_and(|it| it.role.leads());
    replied < reports.len() && !(2 * replied > reports.len() && reports.iter().any(leads))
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
