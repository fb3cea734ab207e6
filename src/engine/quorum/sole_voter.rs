//! Keeps a sole voter from serving beside another cluster of the same servers.
//!
//! Nobody else could stop such a server. So at each start, it asks the listed servers before it
//! stands for election. It listens before it asks, so of two restored servers that start at once,
//! at least one finds the other.
//!
//! | this server | waits for | if another cluster serves |
//! |---|---|---|
//! | is restored, and has never served | any that may have another cluster | it never serves |
//! | has served | only a cluster that serves | it waits until that one is gone |
//!
//! A server that has served may have the right state, so nothing is done to its data.

use std::future::pending;
use std::time::Duration;

use tokio::time::sleep;

use super::disk::RestoreDir;
use super::restore::has_never_served;
use super::status::Outage;
use super::{MemberConfig, Shared};
use crate::administration::{ListedServers, OtherCluster};
use crate::poison::locked;
use crate::types::ClusterId;

/// The pause between two checks. An operator has to act meanwhile, so it can be long.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Whom a member asks at its start, and how strictly.
pub(super) struct StartCheck {
    listed: ListedServers,
    has_never_served: bool,
}

impl StartCheck {
    pub(super) fn of(config: &MemberConfig) -> Self {
        Self {
            listed: ListedServers {
                addresses: config.servers.clone(),
                network: config.network.clone(),
                plain: config.plain_network.clone(),
            },
            has_never_served: has_never_served(&config.storage.log.0, config.storage.me),
        }
    }
}

impl Shared {
    /// Waits until this member of the cluster `own` may stand for election.
    pub(super) async fn until_only_cluster(&self, check: StartCheck, own: ClusterId) {
        let mut listed = check.listed;
        self.membership_loaded().await;
        if !self.raft_state.borrow().membership.is_sole_voter(self.me) {
            return;
        }
        // Under an access policy, a move needs the trust of another member or of an administrator.
        // A sole voter has only itself, as after a restore with the default address.
        if self.addresses.of(self.me).as_ref() != Some(&self.address) {
            self.addresses
                .note([(self.me, self.address.clone())].into());
        }
        self.hold_up(Some(Outage::Asking));
        if check.has_never_served {
            self.until_no_other_data(&listed, own).await;
        } else {
            listed.addresses.retain(|it| *it != self.address);
            self.until_no_other_serves(&listed, own).await;
        }
        self.hold_up(None);
    }

    fn hold_up(&self, by: Option<Outage>) {
        *locked(&self.held_up) = by;
    }

    /// Never returns once another cluster has served, and no later start serves either. Its holders
    /// would outlast a restart of its servers, during which their addresses are unreachable.
    async fn until_no_other_data(&self, listed: &ListedServers, own: ClusterId) {
        while let Err(found) = listed.check(Some(own)).await {
            if let OtherCluster::Serves(..) = found {
                self.undo_restore().await;
                self.hold_up(Some(Outage::Restored(found)));
                return pending().await;
            }
            self.hold_up(Some(Outage::Restored(found)));
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// A cluster that was seen to serve still counts during its elections and stalls.
    async fn until_no_other_serves(&self, listed: &ListedServers, own: ClusterId) {
        let mut serving = listed.find_serving(own).await;
        while let Some((address, other)) = serving {
            self.hold_up(Some(Outage::TwoClusters {
                own,
                other,
                address: address.clone(),
            }));
            sleep(RETRY_INTERVAL).await;
            let findings = listed.findings(Some(own)).await;
            serving = findings.into_iter().find_map(|found| match found {
                OtherCluster::Serves(address, cluster) => Some((address, cluster)),
                OtherCluster::HasData(address, cluster) => {
                    (cluster == other).then_some((address, other))
                }
                OtherCluster::Unknown(servers) => {
                    let mut addresses = servers.into_iter().map(|(it, _)| it);
                    Some((addresses.find(|it| *it == address)?, other))
                }
            });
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
