//! Logs and counts the leader's events, for both engines.

use super::leader::LeaderEvent;
use crate::metrics::Metrics;

/// Logs an event of the leader logic, and counts it.
pub(super) fn report_leader(event: &LeaderEvent, metrics: &Metrics) {
    match event {
        LeaderEvent::SessionsExpired { count, lost, .. } => {
            metrics.sessions_expired.add(*count as u64);
            metrics.sessions_lost.add(*lost as u64);
        }
        LeaderEvent::LockBroken { .. } => metrics.locks_broken.add(1),
        LeaderEvent::NearLimit { .. } | LeaderEvent::Refusing { .. } => {}
    }
    if event.needs_attention() {
        tracing::warn!("{event}");
    } else {
        tracing::info!("{event}");
    }
}
