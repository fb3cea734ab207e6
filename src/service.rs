//! The tarpc service between clients and servers, and its messages.
//!
//! [`LockService`] is plain tarpc with postcard as the codec. The service between servers belongs
//! to their engine. The preface of a connection names its service (see
//! [`rpc::preface`](crate::rpc::preface)).

mod access;
mod batch;
mod claim;
mod detailed;
mod dispatch;
mod extensible;
mod limits;
mod listing;
mod obstacle;
mod owned;
mod quota;
mod session;
mod status;
mod timing;
mod versions;
mod watch;

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::types::{
    ClientAddress, ClientId, LockName, LockPatterns, LockValue, NameError, Retention, Seq,
    SessionId, Token, View,
};

pub use self::access::{AccessStatus, Denial, Right};
#[cfg(feature = "server")]
pub(crate) use self::batch::relays;
pub use self::batch::{Answers, Envelope, MAX_BATCH_REQUESTS};
pub(crate) use self::batch::{BATCHES_SINCE, Class, Fits, sole_answer};
pub use self::claim::Claim;
pub use self::detailed::{Claims, Detailed};
#[cfg(test)]
pub(crate) use self::dispatch::tests::exchanges;
pub use self::dispatch::{Dispatch, RequestHandler};
pub use self::extensible::Extensible;
pub use self::limits::{DifferentLimits, LimitUsage, StateLimits};
pub(crate) use self::listing::find_locks;
pub use self::obstacle::Obstacle;
pub use self::owned::{
    AcquireOptions, Acquired, Change, Cursor, FoundEntry, Holding, HoldingState, Holdings, InView,
    LockInfo, LockMode, Notifications, Page, QueueEntryInfo, Revision, SessionEntry,
};
pub use self::quota::Quota;
pub use self::session::{Opened, SessionTerms};
pub use self::status::{MemberStatus, ServerStatus};
pub use self::timing::{MemberTiming, PeerTiming};
#[cfg(test)]
pub(crate) use self::versions::formats;
pub use self::versions::{Outdated, PeerVersion, Versions};
pub use self::watch::{
    EntryState, Position, ScanCursor, Scope, Update, Updates, WatchCursor, WatchRequest,
};
pub(crate) use self::watch::{Mirror, Progress, Transition};

/// The service for clients. Any server answers, because a backup relays to its primary.
///
/// Every answer except that of `status` is sent only once the backup has everything that led to it,
/// or if there is no backup.
///
/// Large answers are boxed, because every request and every connection reserves memory for the
/// largest answer.
#[tarpc::service]
pub trait LockService {
    /// Opens a session for the calls of `client`: with terms it has a lease and can own locks.
    async fn open_session(
        client: ClientId,
        session: Option<Arc<SessionTerms>>,
    ) -> Result<Opened, Refusal>;
    /// Locks `name`: true when it was free and is now held, false when it was held.
    async fn lock(id: CallId, name: String) -> Result<bool, Refusal>;
    /// Unlocks `name`: true when it was held and is now free, false when it was free.
    async fn unlock(id: CallId, name: String) -> Result<bool, Refusal>;
    /// Acquires `name` for the session, or queues for it.
    async fn acquire(
        id: CallId,
        name: String,
        options: AcquireOptions,
    ) -> Result<Acquired, Refusal>;
    /// Releases the lock that the session acquired by the call `acquired`, or leaves its queue:
    /// true if the lock was held. If that call has not arrived yet, it will never acquire.
    async fn release(id: CallId, acquired: Seq) -> Result<bool, Refusal>;
    /// Takes the lock `name` from the session that holds it by `token`, and notifies that session:
    /// true if it was held by that token. The server logs `reason`.
    async fn break_lock(
        id: CallId,
        name: String,
        token: Token,
        reason: String,
    ) -> Result<bool, Refusal>;
    /// Returns the holders of the lock `name`, and its waiters.
    async fn show(name: String) -> Result<Box<LockInfo>, Refusal>;
    /// Returns a page of the held locks whose names begin with `prefix`, in no useful order. A lock
    /// that is held throughout the listing is on one of its pages; one that is taken or released
    /// meanwhile may be missing.
    async fn list(prefix: String, from: Cursor) -> Result<Box<Page>, Refusal>;
    /// Renews the lease of a session. Returns when there are notifications for the session later
    /// than `since`, or after a quarter of its lease; at once, and without notifications, if the
    /// primary's view is not `view`.
    async fn poll(
        client: ClientId,
        session: SessionId,
        since: Revision,
        view: View,
    ) -> Result<Box<InView<Notifications>>, Refusal>;
    /// Renews a session, with or without a lease.
    async fn keep_alive(client: ClientId, session: SessionId) -> Result<(), Refusal>;
    /// Closes a session.
    async fn close_session(client: ClientId, session: SessionId) -> Result<(), Refusal>;
    /// Returns how this server sees itself and its peer.
    async fn status() -> Extensible<ServerStatus>;
    /// Keeps the lock that the session acquired by the call `acquired` held for at least
    /// `retention` from now on, even if it is released or the session ends: true if it is held.
    async fn retain(id: CallId, acquired: Seq, retention: Retention) -> Result<bool, Refusal>;
    /// Renews the lease of a session, and returns a page of its queue entries, beginning with that
    /// of the call `from`.
    async fn holdings(
        client: ClientId,
        session: SessionId,
        from: Seq,
    ) -> Result<Box<InView<Holdings>>, Refusal>;
    /// Renews the lease of a session, and returns its queue entry for the lock `name`, with the
    /// number of its next call.
    ///
    /// So a client without any memory can act for the session. If it gives its next call that
    /// number, also as the first incomplete one, the call is executed only if no other call of the
    /// session was executed since.
    async fn find_entry(
        client: ClientId,
        session: SessionId,
        name: String,
    ) -> Result<Box<InView<FoundEntry>>, Refusal>;
    /// Executes requests in their order, and answers them together. A batch is no transaction: each
    /// request is authorized, counted and refused by itself. A request that the server may hold, or
    /// whose answer may be large, must be alone in its batch.
    async fn batch(requests: Vec<Request>) -> Detailed<Answers>;
}

/// A request or a response that names its method.
pub trait Kind {
    /// The name of the method.
    fn kind(&self) -> &'static str;
}

/// Implements [`Kind`] for the requests and responses of a service.
macro_rules! kinds {
    ($request:ident, $response:ident: $($method:ident),*) => {
        impl $crate::service::Kind for $request {
            fn kind(&self) -> &'static str {
                match self {
                    $(Self::$method { .. } => stringify!($method),)*
                }
            }
        }

        impl $crate::service::Kind for $response {
            fn kind(&self) -> &'static str {
                match self {
                    $(Self::$method(_) => stringify!($method),)*
                }
            }
        }
    };
}

#[cfg(feature = "server")]
pub(crate) use kinds;

kinds!(
    LockServiceRequest, LockServiceResponse:
    OpenSession, Lock, Unlock, Acquire, Release, Retain, BreakLock, Show, List, Poll, Holdings,
    KeepAlive, CloseSession, Status, FindEntry, Batch
);

/// Identifies a call, so that a repeated one is recognised (RIFL, Lee et al. 2015).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CallId {
    /// The client.
    pub client: ClientId,
    /// The session that the client opened.
    pub session: SessionId,
    /// The number of the call in that session.
    pub seq: Seq,
    /// The lowest call without an answer that the client has not given up.
    pub first_incomplete: Seq,
}

/// What a call does to its lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Verb {
    /// Take it if it is free.
    Lock,
    /// Free it if it is held.
    Unlock,
}

/// A client's request, as it is batched and relayed.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Request {
    /// See [`LockService::open_session`].
    OpenSession {
        /// The client that opens it.
        client: ClientId,
        /// The terms of a session with a lease; `None` for one without.
        terms: Option<Arc<SessionTerms>>,
    },
    /// See [`LockService::lock`] and [`LockService::unlock`].
    Call {
        /// The id of the call.
        id: CallId,
        /// Whether to lock or unlock.
        verb: Verb,
        /// The name of the lock.
        name: LockName,
    },
    /// See [`LockService::acquire`].
    Acquire {
        /// The id of the call.
        id: CallId,
        /// The name of the lock.
        name: LockName,
        /// The mode, and whether to wait.
        options: AcquireOptions,
    },
    /// See [`LockService::release`].
    Release {
        /// The id of the call.
        id: CallId,
        /// The call that acquired.
        acquired: Seq,
    },
    /// See [`LockService::break_lock`].
    Break {
        /// The id of the call.
        id: CallId,
        /// The name of the lock.
        name: LockName,
        /// The token of the holder.
        token: Token,
        /// The reason, for the log.
        reason: String,
        /// The address of the client, for the log.
        address: Option<ClientAddress>,
    },
    /// See [`LockService::show`].
    Show {
        /// The name of the lock.
        name: LockName,
    },
    /// See [`LockService::list`].
    List {
        /// The start of the names to list.
        prefix: String,
        /// Where the listing continues.
        from: Cursor,
        /// The locks that the client may see; `None` for all.
        visible: Option<LockPatterns>,
    },
    /// See [`LockService::poll`].
    Poll {
        /// The client.
        client: ClientId,
        /// The client's session.
        session: SessionId,
        /// The last revision that the client knows.
        since: Revision,
        /// The view in which the client learned of that revision.
        view: View,
    },
    /// See [`LockService::keep_alive`].
    KeepAlive {
        /// The client.
        client: ClientId,
        /// The client's session.
        session: SessionId,
    },
    /// See [`LockService::close_session`].
    CloseSession {
        /// The client.
        client: ClientId,
        /// The client's session.
        session: SessionId,
    },
    /// See [`LockService::retain`].
    Retain {
        /// The id of the call.
        id: CallId,
        /// The call that acquired.
        acquired: Seq,
        /// How long the lock stays held, at least.
        retention: Retention,
    },
    /// See [`LockService::holdings`].
    Holdings {
        /// The client.
        client: ClientId,
        /// The client's session.
        session: SessionId,
        /// The first call to include.
        from: Seq,
    },
    /// See [`LockService::find_entry`].
    FindEntry {
        /// The client.
        client: ClientId,
        /// The client's session.
        session: SessionId,
        /// The name of the lock.
        name: LockName,
    },
    /// `Acquire` with a weight or a value.
    AcquireWith {
        /// The id of the call.
        id: CallId,
        /// The name of the lock.
        name: LockName,
        /// The mode, and whether to wait.
        options: AcquireOptions,
        /// The weight and the value.
        claim: Arc<Claim>,
    },
    /// Replaces the value of a lock that the session holds: true if it does. The token stays.
    SetValue {
        /// The id of the call.
        id: CallId,
        /// The call that acquired.
        acquired: Seq,
        /// The new value.
        value: LockValue,
    },
    /// `Show` by a method whose answer has no weights and values. They must not crowd out entries
    /// then, because the client could not tell that some are missing.
    ShowReleased {
        /// The name of the lock.
        name: LockName,
    },
    /// Returns the next updates of some locks, and may wait for them.
    Watch(Box<WatchRequest>),
}

impl Request {
    /// What the request means if it has arrived outside a batch.
    pub(crate) fn unbatched(self) -> Self {
        match self {
            Self::Show { name } => Self::ShowReleased { name },
            request => request,
        }
    }

    /// Returns the request that acquires a lock, in the oldest form that can express `claim`.
    #[must_use]
    pub fn acquire(id: CallId, name: LockName, options: AcquireOptions, claim: Claim) -> Self {
        if claim.is_default() {
            return Self::Acquire { id, name, options };
        }
        Self::AcquireWith {
            id,
            name,
            options,
            claim: claim.into(),
        }
    }

    /// The oldest version of the protocol that has it.
    pub(crate) const fn since(&self) -> u16 {
        match self {
            Self::AcquireWith { .. } | Self::SetValue { .. } | Self::Watch(_) => 13,
            Self::FindEntry { .. } => 12,
            _ => Versions::OURS.oldest,
        }
    }

    /// The client that sends it, if it matters.
    pub const fn client_mut(&mut self) -> Option<&mut ClientId> {
        match self {
            Self::Call { id, .. }
            | Self::Acquire { id, .. }
            | Self::AcquireWith { id, .. }
            | Self::SetValue { id, .. }
            | Self::Release { id, .. }
            | Self::Retain { id, .. }
            | Self::Break { id, .. } => Some(&mut id.client),
            Self::OpenSession { client, .. }
            | Self::Poll { client, .. }
            | Self::Holdings { client, .. }
            | Self::FindEntry { client, .. }
            | Self::KeepAlive { client, .. }
            | Self::CloseSession { client, .. } => Some(client),
            Self::Show { .. } | Self::ShowReleased { .. } | Self::List { .. } | Self::Watch(_) => {
                None
            }
        }
    }
}

/// The answer to a [`Request`].
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Answer {
    /// To `OpenSession`.
    Opened(Opened),
    /// To `Call`: whether it locked or unlocked. To `Release`, `Retain`, `SetValue` and `Break`:
    /// whether the lock was held.
    Call(bool),
    /// To `Acquire` and `AcquireWith`.
    Acquired(Acquired),
    /// To `Poll`.
    Notifications(Box<InView<Notifications>>),
    /// To `Show`.
    Lock(Box<LockInfo>),
    /// To `List`.
    Page(Box<Page>),
    /// To `KeepAlive` and `CloseSession`.
    Done,
    /// To `Holdings`.
    Holdings(Box<InView<Holdings>>),
    /// To `FindEntry`.
    Entry(Box<InView<FoundEntry>>),
    /// To `Watch`.
    Updates(Box<Updates>),
}

/// Why a server refused a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
#[non_exhaustive]
pub enum Refusal {
    /// The server has not met its peer yet, or has no role. This attempt was not executed; an
    /// earlier one may have been.
    #[error("the server is not ready: it waits for other servers, or stops; its log says more")]
    NotReady,
    /// The server lost its role before it could answer. The call may have been executed.
    #[error("the server lost its role before it could answer")]
    Interrupted,
    /// The server has reached a limit. This attempt was not executed.
    #[error("the server is overloaded: too many {0}")]
    Overloaded(Resource),
    /// The client's session has expired, was closed, or belonged to a pair that is gone. This
    /// attempt was not executed.
    #[error("the client's session is not known")]
    UnknownSession,
    /// The call is below `first_incomplete`, so its outcome has been forgotten. This attempt was
    /// not executed.
    #[error("the call was given up by its client")]
    GivenUp,
    /// The call is too far ahead of `first_incomplete`. This attempt was not executed.
    #[error("too many calls of one client are unanswered")]
    WindowFull,
    /// The name is not a valid lock name. Nothing was changed.
    #[error(transparent)]
    InvalidName(#[from] NameError),
    /// The lock is owned by a session, and only that session can release it. Nothing was changed.
    #[error("the lock is owned: only its owner can release it")]
    Owned,
    /// The session has no lease, so it cannot own locks. Nothing was changed.
    #[error("the session has no lease")]
    NoLease,
    /// The server failed while it handled the call, which may have been executed.
    #[error("the server failed internally")]
    Internal,
    /// The server is a member of no cluster yet. This attempt was not executed.
    #[error("the server belongs to no cluster yet: begin one with `lockc members init`")]
    NoCluster,
    /// The access policy of the server denies the request. This attempt was not executed.
    #[error(transparent)]
    Denied(#[from] Denial),
    /// A server does not support the request. This attempt was not executed.
    #[error(transparent)]
    Outdated(#[from] Outdated),
    /// The request takes more permits than its mode has. Nothing was changed.
    #[error("the weight must not exceed the number of permits, {permits}, but is {weight}")]
    Overweight {
        /// The weight of the request.
        weight: u32,
        /// The permits of its mode; 1 for an exclusive lock.
        permits: u32,
    },
}

impl Refusal {
    /// Whether this attempt may have been executed in spite of the refusal.
    #[must_use]
    pub const fn may_have_executed(self) -> bool {
        matches!(self, Self::Interrupted | Self::Internal)
    }
}

/// A resource that a server limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Resource {
    /// Unanswered calls.
    Calls,
    /// Sessions.
    Clients,
    /// Held locks.
    Locks,
    /// Broken locks that a session has not released yet.
    Broken,
    /// Memory for locks and clients.
    Memory,
    /// What all clients of one identity may use together, by the access policy.
    Quota(Quota),
}

impl Resource {
    /// Whether waiting does not help.
    #[must_use]
    pub const fn is_lasting(self) -> bool {
        !matches!(self, Self::Calls | Self::Quota(Quota::CallsPerSecond(_)))
    }
}

impl std::fmt::Display for Resource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Calls => "calls in flight",
            Self::Clients => "clients",
            Self::Locks => "held locks",
            Self::Broken => "broken locks of one session",
            Self::Memory => "locks and clients for their memory",
            Self::Quota(quota) => return quota.fmt(f),
        })
    }
}

/// A server's role in the pair.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum RoleName {
    /// It has not met its peer, or is being synced, and answers no client.
    #[default]
    Starting,
    /// It is a primary without a backup.
    #[serde(rename = "alone")]
    Standalone,
    /// It is a primary with a backup.
    Primary,
    /// It is a backup.
    Backup,
    /// It leads a cluster of three or five.
    Leader,
    /// It follows the leader of such a cluster.
    Follower,
    /// It is a member that has no vote yet.
    Learner,
}

impl RoleName {
    /// Whether the server executes requests itself. The others relay them to it.
    #[must_use]
    pub const fn leads(self) -> bool {
        matches!(self, Self::Standalone | Self::Primary | Self::Leader)
    }
}

impl std::fmt::Display for RoleName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Starting => "starting",
            Self::Standalone => "primary (alone)",
            Self::Primary => "primary",
            Self::Backup => "backup",
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::Learner => "learner",
        })
    }
}
