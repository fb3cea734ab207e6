//! The error for a cluster id mismatch in the list of servers.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use crate::transport::Addr;
use crate::types::ClusterId;

/// The servers of the list are members of different clusters, so one does not know what another
/// grants. No call is sent until all are members of one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MixedClusters(Arc<[(Addr, ClusterId)]>);

impl MixedClusters {
    /// Returns none if all `members` are of one cluster.
    pub(in crate::clerk) fn of(
        members: impl IntoIterator<Item = (Addr, ClusterId)>,
    ) -> Option<Self> {
        let members: Arc<[_]> = members.into_iter().collect();
        let is_mix = members.iter().any(|(_, cluster)| *cluster != members[0].1);
        is_mix.then_some(Self(members))
    }

    /// The servers that have named their clusters, each with its cluster.
    #[must_use]
    pub fn members(&self) -> &[(Addr, ClusterId)] {
        &self.0
    }
}

impl fmt::Display for MixedClusters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let clusters: BTreeSet<_> = self.0.iter().map(|(_, cluster)| cluster.0).collect();
        match clusters.len() {
            2 => f.write_str("the list of servers mixes two clusters: ")?,
            more => write!(f, "the list of servers mixes {more} clusters: ")?,
        }
        let last = self.0.len() - 1;
        for (index, (address, cluster)) in self.0.iter().enumerate() {
            match index {
                0 => write!(f, "{address} belongs to {cluster}")?,
                _ if index == last => write!(f, " and {address} to {cluster}")?,
                _ => write!(f, ", {address} to {cluster}")?,
            }
        }
        f.write_str("; correct the list, or after a restore, stop the cluster that must not serve")
    }
}

impl std::error::Error for MixedClusters {}
