//! The answer to `status`: a server's role, and what it knows of the other servers.

use std::fmt;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::limits::StateLimits;
use super::{
    AccessStatus, DifferentLimits, LimitUsage, MemberTiming, Obstacle, RoleName, Versions,
};
use crate::config::EIGHTHS_FOR_LOCKS;
use crate::types::{ClusterId, Digest, MemberId, OpNumber, ProcessId, ServerId, Term, Token, View};

/// The additional status of a member of a cluster of three or five servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MemberStatus {
    /// Its id.
    pub id: MemberId,
    /// The term of consensus that it knows.
    pub term: Term,
    /// The member that leads, if it knows one.
    pub leader: Option<MemberId>,
    /// The last entry of its log.
    pub last: Option<u64>,
    /// The last entry that it knows to be committed.
    pub committed: Option<u64>,
    /// The last entry that it has applied.
    pub applied: Option<u64>,
    /// The last entry that its snapshot includes.
    pub snapshot: Option<u64>,
    /// The size of its log on disk, in bytes.
    pub log_bytes: u64,
    /// The size of its snapshot on disk, in bytes; 0 without one.
    pub snapshot_bytes: u64,
    /// How long ago that snapshot was written.
    pub snapshot_age: Option<Duration>,
    /// How many members the cluster has, as far as it knows.
    pub members: u64,
}

/// Another member, as a member sees it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PeerStatus {
    /// Its id.
    pub member: MemberId,
    /// Its advertised address.
    pub address: String,
    /// Whether it is connected, and has replied lately.
    pub is_reachable: bool,
    /// What is wrong with it, as text that follows its name. Only a leader knows whether a member
    /// that it reaches is in sync.
    pub problem: Option<String>,
}

/// An isolation address of a pair's server, as that server has last found it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct IsolationAddressStatus {
    /// The address.
    pub address: String,
    /// Why it did not answer; `None` if it did.
    pub problem: Option<String>,
}

impl fmt::Display for IsolationAddressStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the isolation address {} ", self.address)?;
        match &self.problem {
            None => f.write_str("answers"),
            Some(problem) => write!(f, "does not answer: {problem}"),
        }
    }
}

/// How far the transfer of a pair's state to a returning server is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum SyncProgress {
    /// This server has the state, and sends it.
    Sending {
        /// How much of its snapshot it has sent. The operations since then follow at 100.
        percent: u64,
    },
    /// This server receives the state.
    Receiving {
        /// How many locks have arrived, including the records of jobs.
        locks: u64,
    },
}

/// Text that follows the name of the server.
impl fmt::Display for SyncProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Sending { percent } => {
                write!(f, "is syncing its peer: {percent} % of the state is sent")
            }
            Self::Receiving { locks } => write!(
                f,
                "is receiving the state from its peer: {locks} locks and records so far"
            ),
        }
    }
}

/// A server's view of itself and its peer.
// A new field must be added at the end of this struct, even if only members of a cluster report it:
// see `Extensible`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct ServerStatus {
    /// The server's index in the list, if it belongs to a pair.
    pub server: Option<ServerId>,
    /// The server's cluster; `None` while it is starting.
    pub cluster: Option<ClusterId>,
    /// Its role.
    pub role: RoleName,
    /// Its view; `None` while it is starting.
    pub view: Option<View>,
    /// The last op that it applied.
    pub op: OpNumber,
    /// The digest of its state at that op.
    pub digest: Digest,
    /// The last op that the backup acknowledged; only at a primary.
    pub acked: Option<OpNumber>,
    /// Whether it is confirmed, and its stream with the peer works. A leader is in sync if all
    /// members are: [`Self::peers`] names those that are not. False while it is
    /// [`stopping`](Self::stopping).
    pub in_sync: bool,
    /// Whether the others must confirm it before it answers: it was paused or is cut off, and may
    /// have been replaced meanwhile, or it leads and no majority has answered it lately.
    pub unconfirmed: bool,
    /// How long ago it last heard from the other server of a pair, from its leader, or, if it
    /// leads, from a majority. `None` while it has no role.
    pub last_contact: Option<Duration>,
    /// Why it cannot pair with the other server.
    pub obstacle: Option<Obstacle>,
    /// The additional status of a member; `None` for a server of a pair.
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
    /// From this estimate on, the server refuses new locks; `None` without a memory limit.
    pub state_limit: Option<u64>,
    /// The memory limit of the process, in bytes; `None` without a limit.
    pub memory_limit: Option<u64>,
    /// How long the process has been serving.
    pub uptime: Duration,
    /// Identifies the process. The two servers of `lockd dev` share a process, and its processor
    /// time.
    pub process: ProcessId,
    /// How much processor time the process has used.
    pub cpu_time: Duration,
    /// How long the server's thread polls for the next message before it parks. Zero: not at all.
    pub busy_poll: Duration,
    /// The version of the server's package.
    pub version: String,
    /// How long its certificate is still valid; `None` without TLS.
    pub certificate: Option<Duration>,
    /// Its access policy; `None` if everybody may do everything.
    pub access: Option<AccessStatus>,
    /// What counts against its limits; `None` while it has no state.
    pub usage: Option<LimitUsage>,
    /// Its advertised address.
    pub address: String,
    /// The advertised addresses of all servers of its pair or cluster, as far as it knows.
    pub servers: Vec<String>,
    /// The advertised address of the primary or leader, if it knows one.
    pub leader: Option<String>,
    /// The latencies that a member measures; `None` for a server of a pair.
    pub timing: Option<MemberTiming>,
    /// Why a member serves no client, as text for people. `None` if it serves, and for a server of
    /// a pair.
    #[serde(default)]
    pub reason: Option<String>,
    /// The other members. Empty for a server of a pair.
    #[serde(default)]
    pub peers: Vec<PeerStatus>,
    /// Its limit of connections from clerks, if all of them are in use.
    #[serde(default)]
    pub connection_limit_reached: Option<u64>,
    /// Whether the tokens that it grants keep up with its clock. `None` unless it leads.
    #[serde(default)]
    pub tokens_follow_clock: Option<bool>,
    /// Whether it was asked to stop. It still serves while it moves its clients to other servers.
    #[serde(default)]
    pub stopping: bool,
    /// No token that it knows of is above this number. `None` while it has no state.
    #[serde(default)]
    pub highest_token: Option<Token>,
    /// How far that number is ahead of its clock, if by more than a minute. Until the clock has
    /// caught up, tokens can repeat after a restore.
    #[serde(default)]
    pub tokens_ahead: Option<Duration>,
    /// Whether neither its peer nor any of its isolation addresses answers, so that it serves no
    /// client. Always false without an isolation address.
    #[serde(default)]
    pub cut_off: bool,
    /// Its isolation addresses, once it has tried them. It does so about once a minute.
    #[serde(default)]
    pub isolation_addresses: Vec<IsolationAddressStatus>,
    /// Why a member's data would not survive a restart, and what to do, as text for people. Such a
    /// member still serves, but is not [in sync](Self::in_sync).
    #[serde(default)]
    pub data_fault: Option<String>,
    /// The time by its wall clock, since 1970.
    #[serde(default)]
    pub clock: Option<Duration>,
    /// For how long it still opens no session, because its pair has started empty, and holders from
    /// before may still work.
    #[serde(default)]
    pub opens_in: Option<Duration>,
    /// The cluster that has taken the place of this member's, as after a restore. It has the
    /// address of one of the members, the others that this one reaches are no majority, and this
    /// one has not served since it started. For a restored server, it is the cluster that serves at
    /// a listed address. A clerk whose list has that cluster skips this server.
    #[serde(default)]
    pub displaced_by: Option<ClusterId>,
    /// How far the sync is that a server of a pair sends or receives.
    #[serde(default)]
    pub sync: Option<SyncProgress>,
    /// Its own limits on the size of the state.
    #[serde(default)]
    pub limits: Option<StateLimits>,
    /// Whether the client that asks has a quota of sessions.
    #[doc(hidden)]
    #[serde(default)]
    pub has_session_quota: bool,
    /// The newest version of the protocol that it speaks; 0 before version 20.
    #[doc(hidden)]
    #[serde(default)]
    pub protocol: u16,
    /// When this process asked for the status, and when it had it.
    #[serde(skip)]
    pub(crate) exchange: Option<(Instant, Instant)>,
}

impl ServerStatus {
    /// What the server is called: its letter in the list, or its id.
    #[must_use]
    pub fn name(&self) -> String {
        let member = self.member.map(|member| member.id.to_string());
        let letter = self.server.map(|server| server.to_string());
        member.or(letter).unwrap_or_default()
    }

    /// The option of this member that is too small for the state, so that it would refuse clients
    /// as the leader.
    ///
    /// A cluster whose members have equal limits may be just above them, by its sessions and the
    /// records of running jobs. It is full, but no member is worse than the `others`.
    #[doc(hidden)]
    #[must_use]
    pub fn outgrown_option(&self, others: &[&Self]) -> Option<&'static str> {
        self.member?;
        let is_outgrown = |used: u64, limit: fn(&Self) -> Option<u64>| {
            let has_more = |own| others.iter().any(|it| limit(it).is_some_and(|it| it > own));
            limit(self).is_some_and(|own| used > own && has_more(own))
        };
        let memory = |it: &Self| Some(it.state_limit.unwrap_or(u64::MAX));
        let opens_no_session = self.state_bytes / 8 > memory(self)? / EIGHTHS_FOR_LOCKS;
        let usage = self.usage.unwrap_or_default();
        if opens_no_session || is_outgrown(self.state_bytes, memory) {
            Some("--max-memory")
        } else if is_outgrown(usage.locks, |it| Some(it.limits?.locks)) {
            Some("--max-locks")
        } else if is_outgrown(usage.clients, |it| Some(it.limits?.clients)) {
            Some("--max-clients")
        } else {
            None
        }
    }

    /// Notes between which moments of this process the server has read its clock.
    #[doc(hidden)]
    #[must_use]
    pub const fn exchanged(mut self, asked: Instant, answered: Instant) -> Self {
        self.exchange = Some((asked, answered));
        self
    }

    /// The least and the most seconds by which its clock is ahead of `other`'s, given the round
    /// trips. `None` if one of them has not told its time.
    #[doc(hidden)]
    #[must_use]
    pub fn clock_ahead_of(&self, other: &Self) -> Option<std::ops::RangeInclusive<f64>> {
        let (asked, answered) = self.exchange?;
        let (other_asked, other_answered) = other.exchange?;
        let after = |one: Instant, other: Instant| {
            (one - other).as_secs_f64() - (other - one).as_secs_f64()
        };
        let ahead = self.clock?.as_secs_f64() - other.clock?.as_secs_f64();
        Some(ahead - after(answered, other_asked)..=ahead - after(asked, other_answered))
    }
}

#[doc(hidden)]
impl ServerStatus {
    /// Returns the status of a server that has just started, for tests.
    #[must_use]
    pub fn starting(server: ServerId) -> Self {
        Self {
            server: Some(server),
            ..Self::blank()
        }
    }

    /// A status without a role, for the engine and then the server to fill in.
    pub(crate) const fn blank() -> Self {
        Self {
            server: None,
            cluster: None,
            role: RoleName::Starting,
            view: None,
            op: OpNumber(0),
            digest: Digest(0),
            acked: None,
            in_sync: false,
            unconfirmed: false,
            last_contact: None,
            obstacle: None,
            member: None,
            different_limits: None,
            clients: 0,
            locks: 0,
            unowned_locks: 0,
            waiters: 0,
            state_bytes: 0,
            state_limit: None,
            memory_limit: None,
            uptime: Duration::ZERO,
            process: ProcessId::from_u128(1),
            cpu_time: Duration::ZERO,
            busy_poll: Duration::ZERO,
            version: String::new(),
            certificate: None,
            access: None,
            usage: None,
            address: String::new(),
            servers: Vec::new(),
            leader: None,
            timing: None,
            reason: None,
            peers: Vec::new(),
            connection_limit_reached: None,
            tokens_follow_clock: None,
            stopping: false,
            highest_token: None,
            tokens_ahead: None,
            cut_off: false,
            isolation_addresses: Vec::new(),
            data_fault: None,
            clock: None,
            opens_in: None,
            displaced_by: None,
            sync: None,
            limits: None,
            has_session_quota: false,
            protocol: Versions::OURS.newest,
            exchange: None,
        }
    }
}
