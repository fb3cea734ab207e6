//! The service that initializes a cluster and changes its members, and its clients.
//!
//! [`Administration`] is a separate tarpc service, so that a client can be authorized to use locks
//! but not to change the cluster. A follower replies with the address of the leader.

mod client;
mod command;
mod form;
mod other_cluster;
mod search;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use self::client::{Client, connect};
pub(crate) use self::client::{ReachError, check_advertised, describe, find};
pub use self::command::{Command, CommandError};
pub use self::form::{FormError, Survey, form};
pub use self::other_cluster::{ListedServers, OtherCluster};
use crate::service::{Refusal, kinds};
use crate::transport::Addr;
use crate::types::{ClusterId, MemberId, OpNumber, Term};

/// The service that initializes a cluster and changes its members.
#[tarpc::service]
pub trait Administration {
    /// Returns the identity of this server.
    async fn describe() -> Description;
    /// Makes the server an initial member of a new cluster, permanently.
    async fn found(founding: BootstrapConfig) -> Result<(), Refused>;
    /// Makes the server a member of an existing cluster, permanently. The leader calls this.
    async fn join(cluster: ClusterId) -> Result<(), Refused>;
    /// Starts consensus among the initial members. Succeeds if it has started already.
    async fn begin() -> Result<(), Refused>;
    /// Gives the server the current addresses of the members, which it trusts until it has caught
    /// up.
    async fn meet(members: BTreeMap<MemberId, Addr>);
    /// Returns the members. Only the leader answers.
    async fn members() -> Result<Vec<MemberInfo>, Refused>;
    /// Adds the server at an address, and returns when it has a vote.
    async fn add(address: Addr) -> Result<MemberId, Refused>;
    /// Removes a member.
    async fn remove(member: MemberId) -> Result<(), Refused>;
    /// Transfers leadership to a member.
    async fn transfer(member: MemberId) -> Result<(), Refused>;
    /// Updates the address of a member. A member calls this when it hears from no leader.
    async fn locate(member: MemberId, address: Addr) -> Result<(), Refused>;
    /// Returns the members in this server's log, even without a leader.
    async fn roster() -> Roster;
    /// Returns this server's current term and the index of its last entry, once it has loaded its
    /// log.
    async fn progress() -> Option<(Term, u64)>;
}

kinds!(
    AdministrationRequest, AdministrationResponse:
    Describe, Found, Join, Begin, Meet, Members, Add, Remove, Transfer, Locate, Roster, Progress
);

/// The members in the log of one server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roster {
    /// The server's cluster.
    pub cluster: Option<ClusterId>,
    /// The term and index of the entry that lists them.
    pub entry: Option<(Term, u64)>,
    /// Where they are.
    pub members: BTreeMap<MemberId, Addr>,
}

/// The identity of a server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Description {
    /// Its id, which its data directory keeps.
    pub member: MemberId,
    /// Where others reach it.
    pub address: Addr,
    /// The cluster that it belongs to; none while it is new.
    pub cluster: Option<ClusterId>,
    /// The op number that a cluster would start from now: the time in microseconds.
    pub base: OpNumber,
    /// The bootstrap configuration, if the server is an initial member.
    #[serde(rename = "founding")]
    pub bootstrap: Option<BootstrapConfig>,
}

/// The initial configuration of a cluster, which all its initial members store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Founding")] // tests/formats.txt records the type under this name.
pub struct BootstrapConfig {
    /// The cluster id.
    pub cluster: ClusterId,
    /// The op number that its state starts from.
    pub base: OpNumber,
    /// The initial members, and their addresses.
    pub members: BTreeMap<MemberId, Addr>,
}

/// A member, as the leader sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberInfo {
    /// Its id.
    pub member: MemberId,
    /// Where it is.
    pub address: Addr,
    /// Whether it leads.
    pub leads: bool,
    /// Whether it is a voter. A learner becomes a voter once it has caught up.
    pub votes: bool,
    /// How many entries of the log it is behind; none if the leader does not know.
    pub lag: Option<u64>,
    /// Whether it has answered the leader lately.
    pub answers: bool,
}

/// Why a server did not do what it was asked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum Refused {
    /// Another member leads, or none.
    #[error("not the leader")]
    NotLeader {
        /// Where the leader is, if there is one.
        leader: Option<Addr>,
    },
    /// The server belongs to a cluster for good.
    #[error(
        "the server at {address} already belongs to cluster {cluster}; a new member needs an empty \
         data directory"
    )]
    BelongsElsewhere {
        /// The server.
        address: Addr,
        /// Its cluster.
        cluster: ClusterId,
    },
    /// The server belongs to no cluster.
    #[error("{}", Refusal::NoCluster)]
    NoCluster,
    /// The server that is to join, move or lead does not respond.
    #[error("the leader cannot use the server at {address}: {why}")]
    Unreachable {
        /// The server.
        address: Addr,
        /// What happened.
        why: String,
    },
    /// There is no such member.
    #[error("there is no member {0}: `lockc members list` shows them")]
    Unknown(MemberId),
    /// Too few members that answer would be left.
    #[error(
        "the cluster would have no majority: only {answering} of the {voters} remaining members \
         respond, are up to date and are not stopping"
    )]
    NoMajority {
        /// How many would be left.
        voters: usize,
        /// How many of them answer now.
        answering: usize,
    },
    /// Another change is under way.
    #[error("another membership change is in progress: try again later")]
    InProgress,
    /// The change was not confirmed. It may still take effect.
    #[error("{0}")]
    Failed(String),
    /// No other member votes.
    #[error(
        "member {0} is the last voter, and has the locks: to delete the cluster, stop its \
         servers and remove their data directories"
    )]
    Last(MemberId),
    /// No majority follows this leader.
    #[error("the leader cannot reach a majority of the members")]
    Unfollowed,
    /// Another member is listed where the server to be added is.
    #[error(
        "member {member} is listed at {address}, where another server runs now: remove the old \
         one first, with `lockc members remove {member}`"
    )]
    Taken {
        /// Where both are.
        address: Addr,
        /// The old member.
        member: MemberId,
    },
    /// A member runs twice.
    #[error(
        "member {member} runs at {address} already, with another copy of this data directory: \
         only one copy may run, so leave this server stopped while that one does"
    )]
    Copied {
        /// The member.
        member: MemberId,
        /// Where the members know it to be.
        address: Addr,
    },
    /// A server lacks a vote or entries that its member had stored. Only a server that answers
    /// `progress` gets this refusal.
    #[error(
        "this data directory is an older copy of the data of member {0}: start the member on its \
         current data, or replace the member if that is lost"
    )]
    StaleCopy(MemberId),
}
