//! Whether a server serves, by its own status.
//!
//! | who asks | for what | the answer |
//! |---|---|---|
//! | `/readyz` | to send new clients there | it has no [`Unready`] |
//! | `lockc health` | to keep a container running | the same, but it may be `NoMajority` |
//! | a clerk | to send its next call there | [`ServerStatus::has_current_role`] |
//! | `lockc`, the status page | to find the leader | [`ServerStatus::executes_requests`] |

use super::{RoleName, ServerStatus};

/// Why a server should get no new clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unready {
    /// It was asked to stop.
    Stopping,
    /// Its pair has started empty, and opens no session yet.
    Opening,
    /// It belongs to a pair, and was frozen or is cut off. It may have lost the role that it keeps.
    WaitsForPeer,
    /// It neither executes nor relays requests.
    NoRole,
    /// It leads a cluster, and no majority has answered it lately.
    NoMajority,
}

#[doc(hidden)]
impl ServerStatus {
    /// The first reason why it should get no new clients.
    #[must_use]
    pub fn unready(&self) -> Option<Unready> {
        let reasons = [
            (self.stopping, Unready::Stopping),
            (self.opens_in.is_some(), Unready::Opening),
            (self.waits_for_peer(), Unready::WaitsForPeer),
            (self.role == RoleName::Starting, Unready::NoRole),
            (self.unconfirmed, Unready::NoMajority),
        ];
        reasons
            .into_iter()
            .find_map(|(applies, it)| applies.then_some(it))
    }

    /// Whether it executes or relays requests, as far as it can know.
    #[must_use]
    pub fn has_current_role(&self) -> bool {
        self.role != RoleName::Starting && !self.waits_for_peer()
    }

    /// Whether it is the primary or leader, and the others have confirmed that.
    #[must_use]
    pub const fn executes_requests(&self) -> bool {
        self.role.leads() && !self.unconfirmed
    }

    const fn waits_for_peer(&self) -> bool {
        self.unconfirmed && self.member.is_none()
    }
}
