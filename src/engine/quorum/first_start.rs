//! Keeps a restored server from serving beside another cluster of the same servers.
//!
//! A restored server is the only voter, so nobody else could stop it. It listens before it asks
//! the others, so of two that start at once, at least one finds the other.

use std::future::pending;
use std::time::Duration;

use tokio::time::sleep;

use super::disk::RestoreDir;
use super::restore::has_never_served;
use super::{MemberConfig, Shared};
use crate::administration::{ListedServers, OtherCluster};
use crate::poison::locked;
use crate::types::ClusterId;

/// The pause between two checks. An operator has to act meanwhile, so it can be long.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the listed servers, if this member was restored and has never served.
pub(super) fn servers_to_ask(config: &MemberConfig) -> Option<ListedServers> {
    let storage = &config.storage;
    has_never_served(&storage.log.0, storage.me).then(|| ListedServers {
        addresses: config.servers.clone(),
        network: config.network.clone(),
        plain: config.plain_network.clone(),
    })
}

impl Shared {
    /// Waits until no listed server has a cluster other than `own`.
    ///
    /// Never returns once such a cluster has served, and no later start serves either. Its holders
    /// would outlast a restart of its servers, during which their addresses are unreachable.
    pub(super) async fn until_only_cluster(&self, listed: Option<ListedServers>, own: ClusterId) {
        let Some(listed) = listed else { return };
        loop {
            let found = listed.check(Some(own)).await.err();
            if let Some(OtherCluster::Serves(..)) = found {
                self.undo_restore().await;
            }
            locked(&self.other_cluster).clone_from(&found);
            match found {
                None => return,
                Some(OtherCluster::Serves(..)) => pending().await,
                Some(_) => sleep(RETRY_INTERVAL).await,
            }
        }
    }

    async fn undo_restore(&self) {
        let disk = self.storage.snapshots().disk();
        let marked = disk.clone();
        if let Ok(Err(error)) = disk.run(move || RestoreDir::mark(&*marked)).await {
            tracing::error!("{}; do not restart this server", error.problem());
        }
    }
}
