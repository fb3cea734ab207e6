//! Detects a cluster id mismatch: a list of servers that belong to different clusters.
//!
//! A server sends its cluster id in the handshake. That id may be stale, as servers that have all
//! lost their state form a new cluster. So before the clerk fails a call for a mismatch, it asks
//! the servers that differ for their current ids.
//!
//! A server that reports that another cluster of the list has displaced it is no mismatch, and is
//! skipped. Having no leader is not enough: the right cluster may be restarting, beside a mistyped
//! address of another one.

use std::sync::Arc;

use futures::future::join_all;
use tokio::time::{Instant, timeout_at};

use super::connection::{Connection, Live};
use super::retry_policy::RedialDelays;
use super::server_list::ServerList;
use crate::clerk::error::{AttemptError, MixedClusters};
use crate::config::DIAL_TIMEOUT;
use crate::poison::locked;
use crate::types::ClusterId;

impl ServerList {
    /// Returns the connection to `server` if requests may be sent on it.
    ///
    /// Another cluster may have taken over the address of a replaced member. The address is
    /// skipped for as long as a learned member of the clerk's own cluster responds.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub(super) async fn connect(
        &self,
        server: &Arc<Connection>,
        delays: RedialDelays,
    ) -> Result<Arc<Live>, AttemptError> {
        if self.is_disconnected() {
            return Err(AttemptError::NotSent("the clerk is closed".to_owned()));
        }
        let live = server.connect(delays).await?;
        // A server that has not joined a cluster executes nothing, so it needs no check.
        let Some(cluster) = live.cluster else {
            return Ok(live);
        };
        let differs = move |other: Option<ClusterId>| other.is_some_and(|it| it != cluster);
        let limit = self.hedge_delay + 2 * live.dial_time;
        if server.advertised_by.is_none() {
            let mut members = self.all();
            members.retain(|member| differs(member.advertised_by));
            let deadline = Instant::now() + limit.max(DIAL_TIMEOUT);
            let asked = members.iter().map(|member| member.status(deadline));
            if join_all(asked).await.iter().any(Result::is_ok) {
                *locked(&server.named) = None;
                return Err(AttemptError::NotAMember);
            }
            *locked(&server.named) = live.cluster;
        }
        let members = self.given.iter().map(|other| async move {
            let mut named = *locked(&other.named);
            if differs(named) {
                let status = other.status(Instant::now() + limit).await.ok()?;
                *locked(&other.named) = status.cluster;
                named = status
                    .cluster
                    .filter(|_| status.displaced_by != Some(cluster));
            }
            Some((other.addr.clone(), named?))
        });
        let mix = MixedClusters::of(join_all(members).await.into_iter().flatten());
        if let Some(mix) = &mix {
            // A server that does not answer is no mismatch either, and gets no request.
            let status = server.status(Instant::now() + limit).await;
            let status = status.map_err(|_| AttemptError::NoConnection)?;
            let mut clusters = mix.members().iter().map(|(_, cluster)| Some(*cluster));
            if clusters.any(|it| it == status.displaced_by) {
                return Err(AttemptError::NotAMember);
            }
        }
        self.set_mixed(mix.is_some());
        mix.map_or(Ok(live), |mix| Err(mix.into()))
    }

    /// Checks the given servers, whose dials have `begun`. The wait grows with the round-trip
    /// time, or a distant client would check nothing.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub(in crate::clerk) async fn check_given(&self, begun: Instant) -> Result<(), MixedClusters> {
        let dial_time = self.preferred().open().map(|live| live.dial_time);
        let wait = self.hedge_delay + 2 * dial_time.unwrap_or_default();
        for server in self.given.iter().filter(|_| !self.is_disconnected()) {
            // A hung server gets its time once, or it would fail every request with a short limit.
            let deadline = server.dialling_since().unwrap_or(begun).min(begun) + wait;
            if let Ok(Ok(_)) = timeout_at(deadline, server.connect(RedialDelays::CALL)).await
                && let Err(AttemptError::MixedClusters(mix)) =
                    self.connect(server, RedialDelays::CALL).await
            {
                return Err(mix);
            }
        }
        Ok(())
    }
}
