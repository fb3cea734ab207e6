//! Initializes a cluster without an administrator (`--bootstrap`), and never a second one.
//!
//! Every listed server does what `lockc members init` does, which needs *all* of them to respond,
//! and none to belong to another cluster. A wiped server has a new id, so a single listed server
//! that still has its data prevents a second cluster.
//!
//! A list of one server has no such witness. That server, the *founder*, may keep `--servers SELF
//! --bootstrap` after its cluster has grown. If it were wiped and bootstrapped again, two clusters
//! would grant the same locks: split brain. So:
//!
//! - The founder listens for a while before it bootstraps. A dial for its former member id shows
//!   that its cluster exists.
//! - Raft stops dialing a member that was removed. So every other member stores the founder's
//!   address, and dials it once per election timeout while no member has that address. Members that
//!   join after the founder's removal do not.
//! - The founder asks each IP address of its own host name, because replicas that share a name
//!   would each find only themselves.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use super::Shared;
use super::metadata::Founder;
use super::raft_state::RaftState;
use crate::administration::{FormError, ReachError, Survey, describe, find};
use crate::rpc::{DialError, Purpose, Rejection, dial};
use crate::transport::Addr;

/// The pause between attempts. It can be long, because the last server to start finds all others.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

impl Shared {
    /// Initializes the cluster of `servers`, unless this member has a log or gets one.
    pub(super) async fn bootstrap(&self, servers: &[Addr]) {
        self.membership_loaded().await;
        let mut raft_state = self.raft_state.clone();
        while raft_state.borrow().membership.members.is_empty() {
            match self.try_to_bootstrap(servers).await {
                Ok(()) => break,
                Err(FormError::Belongs { address, cluster }) => {
                    tracing::warn!(
                        "not bootstrapping: {address} already belongs to cluster {cluster}; add \
                         this server with `lockc members add {}`. If it has lost its data, first \
                         remove its old member with `lockc members remove`",
                        self.address
                    );
                    break;
                }
                Err(error) => {
                    if let Some(skipped) = self.warnings.pass(&error.to_string()) {
                        tracing::info!("waiting to bootstrap: {error}{skipped}");
                    }
                }
            }
            sleep(RETRY_INTERVAL).await;
        }
        let has_outgrown = |it: &RaftState| it.membership.members.len() > servers.len();
        if raft_state.wait_for(has_outgrown).await.is_ok() {
            tracing::warn!(
                "the cluster has more members than --servers lists: update the list or remove \
                 --bootstrap, or the listed servers form a second cluster if all lose their data"
            );
        }
    }

    async fn try_to_bootstrap(&self, servers: &[Addr]) -> Result<(), FormError> {
        let survey = Survey::of(&self.network, servers, 3 * self.timeouts.reach).await?;
        if let Some(why) = self.reason_not_to_bootstrap(servers, &survey).await? {
            tracing::warn!("not bootstrapping: {why}");
            return Ok(());
        }
        let cluster = survey.form().await?;
        tracing::info!("bootstrapped cluster {cluster}");
        if servers.len() == 1 {
            tracing::warn!(
                "a cluster of one tolerates no failure: grow it with `lockc members add`"
            );
        }
        Ok(())
    }

    /// Why this server must not initialize a cluster of `servers`, and what to do instead.
    async fn reason_not_to_bootstrap(
        &self,
        servers: &[Addr],
        survey: &Survey,
    ) -> Result<Option<String>, FormError> {
        let address = &self.address;
        let shared_name = format!(
            "another server responds at {address} too; give each server a name of its own in \
             --advertise, and list all of them in --servers"
        );
        if !survey.includes(self.me) {
            let unlisted = format!(
                "--servers does not list this server ({address}); list it, or add it to a cluster \
                 with `lockc members add {address}`"
            );
            let is_own = matches!(servers, [only] if only == address);
            return Ok(Some(if is_own { shared_name } else { unlisted }));
        }
        if servers.len() > 1 || !survey.is_new() {
            return Ok(None);
        }
        sleep(self.timeouts.reply + self.timeouts.election).await;
        let is_shared = self.shares_name().await?;
        if let Some(cluster) = self.expected_in.get() {
            return Ok(Some(format!(
                "cluster {cluster} has a member at this address, or began here; run `lockc members \
                 remove` if it still lists that member, and `lockc members add {address}`. For a \
                 separate cluster, run `lockc members init`"
            )));
        }
        Ok(is_shared.then_some(shared_name))
    }

    /// Whether another server responds at any IP address of the advertised name. An address without
    /// a server does not count: a name often has an IPv6 address that nothing listens on.
    async fn shares_name(&self) -> Result<bool, FormError> {
        let address = &self.address;
        let networks = self.network.per_address(address).await;
        let networks = networks.map_err(|error| FormError::Unreachable {
            address: address.clone(),
            why: error.to_string(),
        })?;
        let deadline = Instant::now() + self.timeouts.reach;
        let replies = join_all(networks.iter().map(|it| describe(it, address, deadline))).await;
        Ok(replies.iter().any(|reply| match reply {
            Ok((_, it)) => it.member != self.me,
            // This server has just accepted its own call, so a rejection must come from another
            // server.
            Err(error) => matches!(
                error,
                ReachError::Dial(DialError::Rejected(Rejection::NotAdmin))
            ),
        }))
    }

    /// Dials the founder's address whenever no member has that address. Returns if no other member
    /// is known to have bootstrapped the cluster alone, and fails if the disk does.
    pub(super) async fn remind_founder(&self) -> io::Result<()> {
        let metadata = &self.storage.metadata;
        let mut founder = match metadata.founder() {
            Some(stored) => stored,
            None => match self.find_founder().await {
                Some(found) => metadata.store_founder(found).await?,
                None => return Ok(()),
            },
        };
        loop {
            let members = self.known_members();
            match members.get(&founder.member).cloned() {
                Some(address) if address != founder.address => {
                    let moved = Founder { address, ..founder };
                    founder = metadata.store_founder(moved).await?;
                }
                _ if members.values().any(|it| *it == founder.address) => {}
                _ => self.dial_founder(&founder).await,
            }
            // The founder is dialed as often as a link dials a server that rejects it.
            sleep(self.timeouts.election).await;
        }
    }

    /// Asks the other members for the bootstrap configuration, until an initial member has replied
    /// or all members have.
    async fn find_founder(&self) -> Option<Founder> {
        let mut raft_state = self.raft_state.clone();
        let is_listed = raft_state.wait_for(|it| it.membership.members.contains_key(&self.me));
        is_listed.await.ok()?;
        if self.identity.borrow().as_ref()?.bootstrap.is_some() {
            return None;
        }
        let mut replied = BTreeSet::from([self.me]);
        loop {
            let mut others = self.known_members();
            others.retain(|member, _| !replied.contains(member));
            if others.is_empty() {
                return None;
            }
            let deadline = Instant::now() + self.timeouts.reach;
            let others = others.iter();
            let asked = others.map(|(member, at)| find(&self.network, *member, at, deadline));
            for (_, it) in join_all(asked).await.into_iter().flatten() {
                let member = it.member;
                let address = it.address;
                if let Some(bootstrap) = it.bootstrap {
                    return (bootstrap.members.len() == 1).then_some(Founder { member, address });
                }
                replied.insert(member);
            }
            sleep(self.timeouts.election).await;
        }
    }

    async fn dial_founder(&self, founder: &Founder) {
        let cluster = *self.cluster.borrow();
        let Some(cluster) = cluster else { return };
        let purpose = Purpose::Member {
            from: self.me,
            to: founder.member,
            cluster,
        };
        // The preface carries the cluster id, which is all that a wiped server needs to see.
        let dialing = dial(&*self.network, &founder.address, purpose);
        let _ = timeout(self.timeouts.reply, dialing).await;
    }
}
