//! Sorts requests by the harm that an answer from an old state would do, and by what they prove.

use crate::config::MAX_HOLDINGS;
use crate::engine::{Arrival, Now};
use crate::machine::Machine;
use crate::service::{HoldingState, Request};
use crate::types::{Seq, SessionId, Token, View};

/// Whether the request may come from a client that only reads. Each clerk has a session without a
/// lease, which holds nothing, and which it replaces if the servers do not know it.
pub(super) fn is_read(request: &Request, machine: &Machine) -> bool {
    match request {
        Request::OpenSession { terms, .. } => terms.is_none(),
        Request::KeepAlive { client, session } | Request::CloseSession { client, session } => {
            let info = machine.session(*session);
            info.is_some_and(|it| it.client.is_same(*client) && it.lease.is_none())
        }
        Request::RaiseTokens { .. } => false,
        _ => request.client().is_none(),
    }
}

/// Whether the request tells its client of no new lock, however late its answer arrives. A session
/// that was closed here alone ends at the peer when it expires.
pub(super) fn may_answer_late(request: &Request, machine: &Machine) -> bool {
    match request {
        Request::KeepAlive { .. }
        | Request::Poll { .. }
        | Request::LongPoll { .. }
        | Request::FindEntry { .. }
        | Request::CloseSession { .. } => true,
        _ => is_read(request, machine),
    }
}

/// Whether a request that has just arrived only renews a session that this server knows. One that
/// lists the session's grants does more if the peer may lack one: it has those up to `replicated`.
pub(super) fn is_renewal(
    request: &Request,
    machine: &Machine,
    own_view: View,
    replicated: Token,
) -> bool {
    let (client, session) = match *request {
        Request::KeepAlive { client, session } => (client, session),
        // HTTP sessions and tickets renew by these.
        Request::Grants {
            client,
            session,
            from,
        }
        | Request::Holdings {
            client,
            session,
            from,
        } if !lists_token_above(replicated, machine, session, from) => (client, session),
        // The answer to a poll in another view has only this server's view.
        Request::Poll {
            client,
            session,
            view,
            ..
        }
        | Request::LongPoll {
            client,
            session,
            view,
            ..
        } if view != own_view => (client, session),
        // The clerks of the first releases renew by polls.
        Request::Poll {
            client,
            session,
            since,
            ..
        } if machine.notifications(session, since, 1).changes.is_empty() => (client, session),
        _ => return false,
    };
    let info = machine.session(session);
    info.is_some_and(|it| it.client.is_same(client))
}

/// Whether a clerk on another host compares its guards with this server's state. It would give up
/// those that the peer has granted. A ticket sends the same request, but has no other way to renew.
pub(super) fn is_remote_reconciliation(request: &Request, arrival: Arrival<Now>) -> bool {
    let is_from_clerk = arrival.http_request.is_none() && !arrival.is_for_ticket;
    matches!(request, Request::Holdings { .. }) && is_from_clerk && arrival.is_remote
}

fn lists_token_above(limit: Token, machine: &Machine, session: SessionId, from: Seq) -> bool {
    let page = machine.holdings(session, from, MAX_HOLDINGS);
    let mut states = page.holdings.iter().map(|it| it.state);
    states.any(|it| matches!(it, HoldingState::Held { token, .. } if token > limit))
}

/// Whether the request's session holds a lock or waits for one.
pub(super) fn has_locks(request: &Request, machine: &Machine) -> bool {
    session_of(request).is_some_and(|it| machine.queue_entries_of(it) > 0)
}

pub(super) fn session_of(request: &Request) -> Option<SessionId> {
    match *request {
        Request::KeepAlive { session, .. }
        | Request::Poll { session, .. }
        | Request::LongPoll { session, .. }
        | Request::Holdings { session, .. }
        | Request::Grants { session, .. }
        | Request::FindEntry { session, .. }
        | Request::HeldName { session, .. }
        | Request::AcquireEntry { session, .. } => Some(session),
        Request::ChangeEntry { id, .. } => Some(id.session),
        _ => request.call_id().map(|id| id.session),
    }
}

/// Whether the request's connection, or the view that it names, shows that its client has heard
/// from this server after `since`. The server has made its `view` after that time.
pub(super) fn is_heard_since(
    since: Now,
    request: &Request,
    arrival: Arrival<Now>,
    view: View,
) -> bool {
    let knows_view = match request {
        Request::Poll { view: known, .. } | Request::LongPoll { view: known, .. } => *known == view,
        _ => false,
    };
    let is_from_clerk = arrival.http_request.is_none();
    arrival.last_heard > Some(since) || is_from_clerk && knows_view
}
