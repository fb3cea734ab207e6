//! The engine's part of a server's status.

use std::time::Duration;

use crate::service::{DifferentLimits, LimitUsage, MemberStatus, Obstacle, RoleName};
use crate::types::{ClusterId, Digest, OpNumber, View};

/// The part of [`ServerStatus`](crate::service::ServerStatus) that the engine knows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct EngineStatus {
    /// The cluster of the server.
    pub cluster: Option<ClusterId>,
    /// Its role.
    pub role: RoleName,
    /// Its view.
    pub view: Option<View>,
    /// The last op that it applied.
    pub op: OpNumber,
    /// The digest of its state at that op.
    pub digest: Digest,
    /// The last op that the backup acknowledged; only at a primary.
    pub acked: Option<OpNumber>,
    /// Whether it is confirmed, and its stream with the peer works.
    pub in_sync: bool,
    /// Whether others must confirm it before it answers.
    pub unconfirmed: bool,
    /// How long ago it last heard from the server that it depends on.
    pub last_contact: Option<Duration>,
    /// Why it cannot pair with the other server.
    pub obstacle: Option<Obstacle>,
    /// The status that only a member of a cluster has.
    pub member: Option<MemberStatus>,
    /// The limits of both servers of a pair, where they differ. The smaller ones apply.
    pub different_limits: Option<DifferentLimits>,
    /// Open sessions.
    pub clients: u64,
    /// Held locks.
    pub locks: u64,
    /// Those of them that no session owns.
    pub unowned_locks: u64,
    /// Waiters in the queues of all locks.
    pub waiters: u64,
    /// An upper estimate of the memory that locks and sessions take, in bytes.
    pub state_bytes: u64,
    /// New locks are refused from this estimate on, if not from the server's own limit on.
    pub state_limit: Option<u64>,
    /// What counts against the other limits.
    pub usage: LimitUsage,
}
