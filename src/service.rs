//! The tarpc service between clients and servers, and its messages.
//!
//! [`LockService`] is plain tarpc with postcard as the codec. The service between servers belongs
//! to their engine. The preface of a connection names its service (see
//! [`rpc::preface`](crate::rpc::preface)).

mod access;
mod attributes;
mod batch;
mod detailed;
mod dispatch;
mod extensible;
mod limits;
mod listing;
mod obstacle;
mod owned;
mod quota;
mod refusal;
mod request;
mod session;
mod status;
mod timing;
mod versions;
mod watch;

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::types::{ClientId, Retention, Seq, SessionId, Token, View};

pub use self::access::{AccessStatus, Denial, Right};
pub use self::attributes::AcquireAttributes;
#[cfg(feature = "server")]
pub(crate) use self::batch::relays;
pub use self::batch::{Answers, Envelope, MAX_BATCH_REQUESTS};
pub(crate) use self::batch::{BATCHES_SINCE, Class, Fits, sole_answer};
pub use self::detailed::{Detailed, HasAttributes};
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
pub use self::refusal::{Refusal, Resource};
pub use self::request::{Answer, Request};
pub use self::session::{Opened, SessionTerms};
pub use self::status::{MemberStatus, PeerStatus, ServerStatus};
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
