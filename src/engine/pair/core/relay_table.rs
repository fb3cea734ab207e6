//! The requests that a backup has relayed to the primary.
//!
//! A relayed request whose connection failed may have been executed. So may a request that this
//! server executed as primary before it stepped down. No later refusal of such a request may claim
//! that it was not executed: the client would repeat the call under a new number, and the call
//! could run twice.

use std::collections::BTreeMap;

#[cfg(test)]
use super::tests::Names;
use super::{Effect, RelayId, Reply, Via};
use crate::engine::leader::PendingRequest;
use crate::service::{Answer, Refusal, Request};

/// How many attempts a relay has before its client gets an error.
const MAX_FAILURES: u32 = 3;

/// The requests that this server has relayed to the primary and that are not answered yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RelayTable<T> {
    outstanding: BTreeMap<RelayId, RelayedRequest<T>>,
    next: RelayId,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct RelayedRequest<T> {
    to: T,
    request: Request,
    /// Whether an earlier attempt may have been executed.
    uncertain: bool,
    failures: u32,
    /// False while the request waits for a probe to confirm the primary.
    sent: bool,
}

/// What became of a relayed request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RelayEnd {
    /// The request has left the table.
    Done,
    /// The attempt failed. The request waits for [`RelayTable::resend`], or for a takeover.
    Retry,
}

impl<T> RelayTable<T> {
    pub(super) const fn new() -> Self {
        Self {
            outstanding: BTreeMap::new(),
            next: RelayId(0),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.outstanding.len()
    }

    /// Where the answer to a relayed request goes.
    pub(super) fn caller(&self, relay: RelayId) -> Option<&T> {
        Some(&self.outstanding.get(&relay)?.to)
    }

    /// Sends a request to the primary. `uncertain` says that it may have been executed already.
    pub(super) fn relay(
        &mut self,
        to: T,
        request: Request,
        uncertain: bool,
        effects: &mut Vec<Effect<T>>,
    ) {
        let relay = self.next;
        self.next = RelayId(relay.0 + 1);
        effects.push(Effect::Relay {
            relay,
            request: request.clone(),
        });
        let entry = RelayedRequest {
            to,
            request,
            uncertain,
            failures: 0,
            sent: true,
        };
        self.outstanding.insert(relay, entry);
    }

    /// Processes the primary's answer, or `None` if the connection failed.
    pub(super) fn finish(
        &mut self,
        relay: RelayId,
        result: Option<Result<Answer, Refusal>>,
        is_backup: bool,
        effects: &mut Vec<Effect<T>>,
    ) -> RelayEnd {
        let Some(mut entry) = self.outstanding.remove(&relay) else {
            return RelayEnd::Done;
        };
        // A primary that is not ready is giving up its role, so the next primary will answer.
        let is_sent_back = result == Some(Err(Refusal::NotReady));
        let may_try_again = is_backup && entry.failures + 1 < MAX_FAILURES;
        let result = match result.filter(|_| !(is_sent_back && may_try_again)) {
            Some(Err(_)) if entry.uncertain => Err(Refusal::Interrupted),
            Some(result) => result,
            None if may_try_again => {
                entry.uncertain |= !is_sent_back;
                entry.failures += 1;
                entry.sent = false;
                self.outstanding.insert(relay, entry);
                return RelayEnd::Retry;
            }
            None => Err(Refusal::Interrupted),
        };
        let to = entry.to;
        effects.push(Effect::Reply(Reply { to, result }));
        RelayEnd::Done
    }

    /// Resends the requests whose connection failed.
    pub(super) fn resend(&mut self, effects: &mut Vec<Effect<T>>) {
        for (relay, entry) in &mut self.outstanding {
            if !entry.sent {
                entry.sent = true;
                effects.push(Effect::Relay {
                    relay: *relay,
                    request: entry.request.clone(),
                });
            }
        }
    }

    /// Relays a request that this server executed as primary but could not answer. The new primary
    /// detects the duplicate. A request that came from the peer is refused, or it could circle.
    pub(super) fn reroute(&mut self, pending: PendingRequest<T>, effects: &mut Vec<Effect<T>>) {
        let PendingRequest { to, via, request } = pending;
        match via {
            Via::Client => self.relay(to, request, true, effects),
            Via::Peer => effects.push(Effect::Reply(Reply {
                to,
                result: Err(Refusal::Interrupted),
            })),
        }
    }

    /// Removes all requests, each with where its answer goes.
    pub(super) fn take_all(&mut self) -> impl Iterator<Item = (T, Request)> + use<T> {
        let outstanding = std::mem::take(&mut self.outstanding).into_values();
        outstanding.map(|relay| (relay.to, relay.request))
    }

    /// Removes the polls and watches, and returns where their answers go.
    pub(super) fn take_polls(&mut self) -> impl Iterator<Item = T> {
        let is_poll = |_: &RelayId, relay: &mut RelayedRequest<T>| {
            matches!(
                relay.request,
                Request::Poll { .. } | Request::LongPoll { .. } | Request::Watch(_)
            )
        };
        let polls = self.outstanding.extract_if(.., is_poll);
        polls.map(|(_, relay)| relay.to)
    }

    #[cfg(test)]
    pub(super) fn callers(&self) -> impl Iterator<Item = (RelayId, &T)> {
        let outstanding = self.outstanding.iter();
        outstanding.map(|(id, relay)| (*id, &relay.to))
    }

    #[cfg(test)]
    pub(super) fn canonicalize(&mut self, names: &mut impl Names) {
        let outstanding = std::mem::take(&mut self.outstanding).into_iter();
        self.outstanding = outstanding
            .map(|(mut id, relay)| {
                names.relay(&mut id);
                (id, relay)
            })
            .collect();
        names.relay(&mut self.next);
    }
}
