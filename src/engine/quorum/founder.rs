//! Keeps the first server of a grown cluster of one from bootstrapping again.
//!
//! That server may still have `--servers SELF --bootstrap`. Once it is wiped, only a dial from
//! another member [tells it of its cluster](super::bootstrap), and consensus dials no member that
//! was removed. So each member asks the others how the cluster began, stores the address of a sole
//! founder, and dials it whenever no member has it.

use std::collections::BTreeSet;
use std::io;

use futures::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

use super::Shared;
use crate::administration::find;
use crate::rpc::{Purpose, dial};
use crate::transport::Addr;
use crate::types::MemberId;

/// The only initial member of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Founder {
    pub(super) member: MemberId,
    /// Its last address as a member.
    pub(super) address: Addr,
}

impl Shared {
    /// Dials the founder's address whenever no member has it. Returns if this member knows of no
    /// other that founded the cluster alone, and errors if the disk fails.
    pub(super) async fn remind_founder(&self) -> io::Result<()> {
        let versions = &self.storage.versions;
        let mut founder = match versions.founder() {
            Some(stored) => stored,
            None => match self.find_founder().await {
                Some(found) => versions.store_founder(found).await?,
                None => return Ok(()),
            },
        };
        loop {
            let members = self.known_members();
            match members.get(&founder.member).cloned() {
                Some(address) if address != founder.address => {
                    let moved = Founder { address, ..founder };
                    founder = versions.store_founder(moved).await?;
                }
                _ if members.values().any(|it| *it == founder.address) => {}
                _ => self.dial_founder(&founder).await,
            }
            // As often as a link dials a server that rejects it.
            sleep(self.timeouts.election).await;
        }
    }

    /// Asks the other members, until an initial one has replied or all have.
    async fn find_founder(&self) -> Option<Founder> {
        let mut raft_state = self.raft_state.clone();
        let is_listed = raft_state.wait_for(|it| it.membership.members.contains_key(&self.me));
        is_listed.await.ok()?;
        if self.belonging.borrow().as_ref()?.founding.is_some() {
            return None;
        }
        let mut replied = BTreeSet::from([self.me]);
        loop {
            let mut others = self.known_members();
            others.retain(|member, _| !replied.contains(member));
            if others.is_empty() {
                return None;
            }
            let deadline = Instant::now() + self.reach_timeout();
            let others = others.iter();
            let asked = others.map(|(member, at)| find(&self.network, *member, at, deadline));
            for it in join_all(asked).await.into_iter().flatten() {
                let (member, address) = (it.member, it.address);
                if let Some(founding) = it.founding {
                    return (founding.members.len() == 1).then_some(Founder { member, address });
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
        // The preface says it all, and an empty server rejects it.
        let dialing = dial(&*self.network, &founder.address, purpose);
        let _ = timeout(self.timeouts.reply, dialing).await;
    }
}
