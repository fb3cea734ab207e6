//! The id of a call, and the operation of a call on an unowned lock.

use serde::{Deserialize, Serialize};

use crate::types::{ClientId, Seq, SessionId};

/// Identifies a call, so that the servers recognise a retry (RIFL, Lee et al. 2015).
///
/// Every attempt of a call carries the same id, and no two calls of a session share a `seq`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CallId {
    /// The client.
    pub client: ClientId,
    /// The session that the client opened.
    pub session: SessionId,
    /// The sequence number of the call in that session. It must be less than 4,096 ahead of
    /// `first_incomplete`, or the call gets [`WindowFull`](crate::clerk::Refusal::WindowFull).
    pub seq: Seq,
    /// The lowest sequence number that the client may still retry: at most `seq`. The servers drop
    /// the results of earlier calls, and refuse those calls with
    /// [`GivenUp`](crate::clerk::Refusal::GivenUp).
    pub first_incomplete: Seq,
}

/// The operation of a call on an unowned lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Verb {
    /// Take the lock if it is free.
    Lock,
    /// Free the lock if it is held.
    Unlock,
}
