//! Keeps a sole voter from serving beside another cluster of the same servers.
//!
//! Nobody else could stop such a server. So at each start, it asks the listed servers before it
//! stands for election. It listens before it asks, so of two restored servers that start at once,
//! at least one finds the other.
//!
//! | this server | waits for | if another cluster serves |
//! |---|---|---|
//! | is restored, and has never served | any that may have another cluster | it never serves |
//! | has served | only a cluster that serves, or is about to | it waits until that one is gone |
//!
//! A server that has served may have the right state, so nothing is done to its data.

use std::future::pending;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::disk::RestoreDir;
use super::restore::has_never_served;
use super::status::Outage;
use super::{MemberConfig, Shared};
use crate::administration::{ListedServers, OtherCluster};
use crate::poison::locked;
use crate::transport::Addr;
use crate::types::ClusterId;

/// The pause between two checks. An operator has to act meanwhile, so it can be long.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// How long to wait whether a server with another cluster begins to serve. 5 s: its own check takes
/// 3 s beside a silent host, and then it needs an election. The cluster with the lower id waits
/// longer, so that two which start together do not give up together.
const PATIENCE: [Duration; 2] = [Duration::from_secs(5), Duration::from_secs(7)];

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

    /// A cluster that was seen to serve is given up only when that server answers without it. Its
    /// holders outlast its elections, stalls and restarts.
    async fn until_no_other_serves(&self, listed: &ListedServers, own: ClusterId) {
        let Some((mut address, mut other)) = find_serving(listed, own).await else {
            return;
        };
        loop {
            self.hold_up(Some(Outage::TwoClusters {
                own,
                other,
                address: address.clone(),
            }));
            sleep(RETRY_INTERVAL).await;
            let (mut has_left, mut remains) = (false, false);
            for (at, found) in listed.answers(own).await {
                match found {
                    Some(OtherCluster::Serves(_, cluster)) => {
                        (address, other, remains) = (at, cluster, true);
                    }
                    Some(OtherCluster::HasData(_, cluster)) if cluster == other => remains = true,
                    _ => has_left |= at == address,
                }
            }
            if has_left && !remains {
                return;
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

/// Returns a server that serves another cluster, or begins to as it has just started too.
async fn find_serving(listed: &ListedServers, own: ClusterId) -> Option<(Addr, ClusterId)> {
    let begun = Instant::now();
    let mut answers = listed.answers(own).await;
    loop {
        let (mut addresses, mut patience) = (Vec::new(), Duration::ZERO);
        for (address, found) in answers {
            match found {
                Some(OtherCluster::Serves(_, other)) => return Some((address, other)),
                Some(OtherCluster::HasData(_, other)) => {
                    addresses.push(address);
                    patience = patience.max(PATIENCE[usize::from(own.0 < other.0)]);
                }
                Some(OtherCluster::Unknown(_)) | None => {}
            }
        }
        if begun.elapsed() >= patience {
            return None;
        }
        sleep(RETRY_INTERVAL / 4).await;
        let starting = ListedServers {
            addresses,
            ..listed.clone()
        };
        answers = starting.answers(own).await;
    }
}
