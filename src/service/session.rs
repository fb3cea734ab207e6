//! The arguments and the answer of `open_session`.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::types::{ClientAddress, Lease, SessionId, SessionName, View};

/// The answer to `open_session`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Opened {
    /// The session that calls must name.
    pub session: SessionId,
    /// After this time without a request the session expires. With a lease, this is the lease.
    pub time_to_live: Duration,
    /// The open ancestors of the session, its parent first.
    pub inside: Vec<SessionId>,
    /// The view in which the session was opened.
    pub view: View,
}

/// The terms of a session with a lease.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SessionTerms {
    /// After this time without a renewal the session expires.
    pub lease: Lease,
    /// A name for the session, shown to people who inspect its locks.
    pub name: Option<SessionName>,
    /// The parent session, which keeps its locks until this session has ended.
    pub inside: Option<SessionId>,
    /// The client's address. The server that accepted the connection overwrites it.
    pub address: Option<ClientAddress>,
}

impl SessionTerms {
    /// Returns the terms of a session without a name.
    #[doc(hidden)]
    #[must_use]
    pub fn nameless(lease: Lease) -> Arc<Self> {
        Arc::new(Self {
            lease,
            name: None,
            inside: None,
            address: None,
        })
    }

    /// The length of its texts, in bytes.
    #[must_use]
    #[cfg(feature = "server")]
    pub(crate) fn text_bytes(&self) -> usize {
        let name = self.name.as_ref().map_or(0, |name| name.as_str().len());
        let address = self.address.as_ref();
        name + address.map_or(0, |address| address.as_str().len())
    }
}
