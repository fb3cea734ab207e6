//! The secret of a session has the format of a clerk's ticket, so each is valid as the other.

pub use crate::types::{ParseTicketError as NoSecret, Ticket as Secret};

use crate::service::Request;

impl Secret {
    /// The request that closes the session.
    pub(super) const fn close(self) -> Request {
        let Self { client, session } = self;
        Request::CloseSession { client, session }
    }
}
