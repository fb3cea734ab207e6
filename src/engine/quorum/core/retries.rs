//! The retries of calls whose first attempt is not applied yet.
//!
//! The machine knows only the calls that it has applied. If each retry were proposed, a slow disk
//! would cause retries, and each retry another write.

use std::collections::BTreeMap;

use xxhash_rust::xxh3::xxh3_64;

use crate::service::{CallId, Request};
use crate::types::{ClientId, Seq, SessionId};

/// What all attempts of a call have in common.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum CallKey {
    Numbered(SessionId, Seq, ClientId),
    /// A clerk opens one session with a lease, and one without, at a time. Other clients may not.
    Open {
        clerk: ClientId,
        has_lease: bool,
    },
    Close(SessionId, ClientId),
    /// The gateway's requests about one lock take turns, as each depends on the last one's outcome.
    /// The number is a hash of the name: a collision only makes a request wait.
    Entry(SessionId, u64),
}

impl CallKey {
    pub(super) fn of(request: &Request) -> Option<Self> {
        if let Request::OpenSession { client, terms } = request {
            let clerk = *client;
            let has_lease = terms.is_some();
            return clerk
                .confirms_grants()
                .then_some(Self::Open { clerk, has_lease });
        }
        if let Some((client, session)) = request.closed_session() {
            return Some(Self::Close(session, client));
        }
        if let Request::AcquireEntry { session, name, .. }
        | Request::FindEntry { session, name, .. }
        | Request::ChangeEntry {
            id: CallId { session, .. },
            name,
            ..
        } = request
        {
            return Some(Self::Entry(*session, xxh3_64(name.as_str().as_bytes())));
        }
        // Calls that a gateway has numbered are never treated as retries: different calls can share
        // a number, and rely on their order in the log.
        let id = request.call_id().filter(|id| !id.client.is_stateless())?;
        Some(Self::Numbered(id.session, id.seq, id.client))
    }
}

/// The calls that are planned or proposed, each with its retries. `T` is where an answer goes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Retries<T>(BTreeMap<CallKey, Vec<(T, Request)>>);

impl<T> Retries<T> {
    pub(super) const fn new() -> Self {
        Self(BTreeMap::new())
    }

    pub(super) fn begin(&mut self, call: CallKey) {
        self.0.insert(call, Vec::new());
    }

    /// The retries that wait for `call`, if that is in flight.
    pub(super) fn of(&mut self, call: CallKey) -> Option<&mut Vec<(T, Request)>> {
        self.0.get_mut(&call)
    }

    /// Notes that `call` is applied or never will be, and returns its retries.
    pub(super) fn end(&mut self, call: Option<CallKey>) -> Vec<(T, Request)> {
        let retries = call.and_then(|call| self.0.remove(&call));
        retries.unwrap_or_default()
    }
}
