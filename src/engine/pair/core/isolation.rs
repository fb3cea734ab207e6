//! Keeps a server whose own network is gone from acknowledging anything (rules M14 and M15).
//!
//! A server cannot tell a silent peer from its own isolation, so it continues alone in both cases.
//! If it is the isolated one, its state is old, and two kinds of answers would do harm:
//!
//! - **Answers after its return**, before it has met its peer. So a session's request waits for a
//!   *check*: a fresh probe, which finds the peer if the network is back.
//! - **Answers during the outage**, which TCP delivers later. So a request that arrived before the
//!   peer fell silent fails, unless a later request has passed a check.
//!
//! A server that cannot send still gets requests. So the checks end only when a request shows that
//! a client has heard from this server. Reads never wait, and prove nothing: a monitor may run on
//! the isolated host.

use std::collections::BTreeMap;
use std::mem;

use super::pending_answers::PendingAnswer;
use super::split_brain::SoloRecord;
#[cfg(test)]
use super::tests::Names;
use super::{Core, Effect, FailureCause, Now, Role, Via};
use crate::engine::Arrival;
use crate::engine::leader::PendingRequest;
use crate::engine::pair::protocol::SERVED_VERSION;
use crate::machine::Machine;
use crate::service::{Answer, CallId, Refusal, Request};
use crate::types::{Seq, SessionId, View};

/// The state of a standalone primary that may be cut off from its clients too.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Isolation<T> {
    /// A request that arrived later was not merely in flight when the peer fell silent.
    silent_since: Now,
    failed_over: Now,
    /// Whether a request had passed a check by the time of the failover.
    was_busy: bool,
    /// When the last check ended.
    checked: Option<Now>,
    /// When the check in progress ends.
    check_ends: Option<Now>,
    /// The requests that wait for that check. They count against the limit of calls.
    held: Vec<(PendingRequest<T>, Arrival<Now>)>,
    /// The first call of each session that this server has answered alone.
    answered: BTreeMap<SessionId, Seq>,
}

/// What happens to a session's request.
enum Admission {
    /// It is executed, and counts as served.
    Serve,
    /// It is executed, but its answer acknowledges nothing.
    Pass,
    /// It waits for a check.
    Hold,
    Refuse,
}

impl<T> Isolation<T> {
    pub(super) const fn check_ends(&self) -> Option<Now> {
        self.check_ends
    }

    /// Whether the request says that its client has this server's answer to an earlier call.
    fn follows_answer(&self, request: &mut Request) -> bool {
        let Some(id) = request.call_id() else {
            return false;
        };
        let answered = self.answered.get(&id.session);
        answered.is_some_and(|seq| id.first_incomplete > *seq)
    }

    /// Whether the request's client has heard from this server, which is in `view`, while the peer
    /// was silent.
    fn is_heard(&self, request: &mut Request, arrival: Arrival<Now>, view: View) -> bool {
        let knows_view = match request {
            Request::Poll { view: known, .. } | Request::LongPoll { view: known, .. } => {
                *known == view
            }
            _ => false,
        };
        let is_from_clerk = arrival.http_request.is_none();
        arrival.last_heard > Some(self.silent_since)
            || is_from_clerk && (knows_view || self.follows_answer(request))
    }

    #[cfg(test)]
    pub(super) fn canonicalize(&mut self, longest: std::time::Duration, names: &mut impl Names) {
        names.forget(&mut self.silent_since);
        names.forget(&mut self.failed_over);
        names.forget(&mut self.was_busy);
        self.checked.iter_mut().for_each(|it| names.forget(it));
        let check_ends = self.check_ends.iter_mut();
        check_ends.for_each(|it| names.due(it, longest));
    }
}

/// Whether the request may come from a client that only reads. Each clerk has a session without a
/// lease, which holds nothing, and which it replaces if the servers do not know it.
fn is_read(request: &mut Request, machine: &Machine) -> bool {
    match request {
        Request::OpenSession { terms, .. } => terms.is_none(),
        Request::KeepAlive { client, session } | Request::CloseSession { client, session } => {
            let info = machine.session(*session);
            info.is_some_and(|it| it.client.is_same(*client) && it.lease.is_none())
        }
        Request::RaiseTokens { .. } => false,
        _ => request.client_mut().is_none(),
    }
}

/// Whether the request only keeps a session or its wait alive.
const fn is_renewal(request: &Request) -> bool {
    matches!(
        request,
        Request::KeepAlive { .. }
            | Request::Poll { .. }
            | Request::LongPoll { .. }
            | Request::FindEntry { .. }
    )
}

/// Whether an isolated server may answer a request that was in flight when its peer fell silent. A
/// clerk's session that was closed here alone ends at the peer when it expires.
fn may_answer_late(request: &mut Request, machine: &Machine) -> bool {
    let closes = matches!(request, Request::CloseSession { client, .. } if !client.is_stateless());
    closes || is_renewal(request) || is_read(request, machine)
}

// The failover, and the requests that are in flight then.
impl<T> Core<T> {
    /// Whether the peer has the rules M13 to M15. Beside an older one, the higher view wins anyway.
    fn peer_compares_service(&self) -> bool {
        let peer = self.settings.peer_version;
        peer.is_none_or(|it| it.version >= SERVED_VERSION)
    }

    /// Notes a request that arrives while the peer is silent. The probe in progress is its check.
    pub(super) fn note_arrival(&mut self, now: Now, request: &mut Request, arrival: Arrival<Now>) {
        let arrived = arrival.http_request.unwrap_or(now);
        if self.detector.is_quiet(arrived)
            && self.has_partner()
            && self.peer_compares_service()
            && self.machine().is_some_and(|it| !is_read(request, it))
        {
            self.detector.note_request(arrived);
        }
    }

    /// Begins to apply the rules, if this server is about to leave `view` for a silent peer.
    pub(super) fn suspect_isolation(&mut self, now: Now, view: View, cause: FailureCause) {
        if cause != FailureCause::Silent || !self.peer_compares_service() {
            return;
        }
        let was_busy = self.detector.was_reached();
        let mut solo = SoloRecord::new(view);
        if was_busy {
            solo.count(None);
        }
        self.solo = Some(solo);
        self.isolation = Some(Isolation {
            silent_since: self.detector.quiet_deadline(),
            failed_over: now,
            was_busy,
            checked: was_busy.then_some(now),
            check_ends: None,
            held: Vec::new(),
            answered: BTreeMap::new(),
        });
    }

    /// Whether no session's request has passed a check since the peer fell silent.
    pub(super) fn is_unreached(&self) -> bool {
        let isolation = self.isolation.as_ref();
        isolation.is_some_and(|it| it.checked.is_none())
    }

    /// [M15] Returns the reply for an answer that waited for the backup until the failover.
    pub(super) fn release_answer(&mut self, mut pending: PendingAnswer<T>) -> Effect<T> {
        let request = &mut pending.request.request;
        let reports_grant = match &pending.result {
            Ok(Answer::Notifications(it)) => !it.answer.changes.is_empty(),
            _ => false,
        };
        let machine = self.machine();
        if reports_grant || !machine.is_some_and(|it| may_answer_late(request, it)) {
            if self.is_unreached() {
                return Effect::refusal(pending.request.to, Refusal::Interrupted);
            }
            self.note_answered(request.call_id(), true);
        }
        Effect::Reply(pending.into_reply())
    }

    /// [M15] Executes a request that this server had relayed until it became the primary.
    pub(super) fn execute_relay(
        &mut self,
        now: Now,
        mut pending: PendingRequest<T>,
        effects: &mut Vec<Effect<T>>,
    ) {
        let machine = self.machine();
        if !self.is_unreached() {
            self.route_request(now, pending, Arrival::UNKNOWN, effects);
        } else if machine.is_some_and(|it| may_answer_late(&mut pending.request, it)) {
            self.execute(now, pending, effects);
        } else {
            effects.push(Effect::refusal(pending.to, Refusal::Interrupted));
        }
    }
}

// The requests that arrive after the failover.
impl<T> Core<T> {
    /// Routes a request at a primary whose peer has fallen silent.
    pub(super) fn route_alone(
        &mut self,
        now: Now,
        mut pending: PendingRequest<T>,
        arrival: Arrival<Now>,
        effects: &mut Vec<Effect<T>>,
    ) {
        let request = &mut pending.request;
        if self.machine().is_some_and(|it| is_read(request, it)) {
            // The read may be the first sign that the network is back.
            if self.isolation.is_some() && !self.detector.has_fresh_probe(now) {
                self.probe(now, effects);
            }
            return self.execute(now, pending, effects);
        }
        match self.admit(now, request, arrival) {
            Admission::Serve => self.serve(now, pending, arrival, effects),
            Admission::Pass => self.execute(now, pending, effects),
            Admission::Hold => self.hold(now, pending, arrival, effects),
            Admission::Refuse => effects.push(Effect::refusal(pending.to, Refusal::NotReady)),
        }
    }

    fn admit(&self, now: Now, request: &mut Request, arrival: Arrival<Now>) -> Admission {
        let Some(isolation) = &self.isolation else {
            return Admission::Serve;
        };
        let is_recent = |moment| now.since(moment) < self.detector.check_time();
        if isolation.was_busy && is_recent(isolation.failed_over) {
            return Admission::Serve;
        }
        let Some(arrived) = arrival.http_request else {
            if isolation.follows_answer(request) {
                return Admission::Serve;
            }
            return Admission::Hold;
        };
        if arrived > isolation.checked.unwrap_or(isolation.silent_since) {
            return Admission::Hold;
        }
        // [M15] The gateway continues an older HTTP request, whose client may be out of reach.
        if isolation.checked.is_some_and(is_recent) {
            Admission::Serve
        } else if is_renewal(request) || matches!(request, Request::CloseSession { .. }) {
            Admission::Pass
        } else if isolation.check_ends.is_some() {
            Admission::Hold
        } else {
            Admission::Refuse
        }
    }

    /// [M14] Makes a request wait for a check, and begins one unless one is in progress.
    fn hold(
        &mut self,
        now: Now,
        pending: PendingRequest<T>,
        arrival: Arrival<Now>,
        effects: &mut Vec<Effect<T>>,
    ) {
        let Some(isolation) = &mut self.isolation else {
            return;
        };
        isolation.held.push((pending, arrival));
        if isolation.check_ends.is_none() {
            self.begin_check(now, effects);
        }
    }

    /// Only the first request after a quiet failover waits long enough for a second dial. The
    /// others belong to clients that have waited already.
    pub(super) fn begin_check(&mut self, now: Now, effects: &mut Vec<Effect<T>>) {
        let Some(isolation) = &mut self.isolation else {
            return;
        };
        let long = self.detector.check_time();
        let was_quiet = isolation.checked.is_none() && now.since(isolation.failed_over) >= long;
        let short = self.detector.probe_time();
        isolation.check_ends = Some(now.after(if was_quiet { long } else { short }));
        self.probe(now, effects);
    }

    /// Serves the requests whose check has found no peer with a better claim.
    pub(super) fn end_check_if_due(&mut self, now: Now, effects: &mut Vec<Effect<T>>) {
        if let Some(isolation) = &mut self.isolation
            && isolation.check_ends.take_if(|ends| *ends <= now).is_some()
        {
            isolation.checked = Some(now);
            for (pending, arrival) in mem::take(&mut isolation.held) {
                self.serve(now, pending, arrival, effects);
            }
        }
    }

    /// Ends the checks, and serves the requests that wait for one.
    pub(super) fn end_isolation(&mut self, now: Now, effects: &mut Vec<Effect<T>>) {
        for (pending, arrival) in self.isolation.take().into_iter().flat_map(|it| it.held) {
            self.serve(now, pending, arrival, effects);
        }
    }

    /// Passes the requests that wait for a check on to the peer, as this server has no state now.
    pub(super) fn reroute_held(&mut self, effects: &mut Vec<Effect<T>>) {
        for (pending, _) in self.isolation.take().into_iter().flat_map(|it| it.held) {
            let PendingRequest { to, via, request } = pending;
            if via == Via::Client && !self.retiring {
                self.relays.relay(to, request, false, effects);
            } else {
                effects.push(Effect::refusal(to, Refusal::NotReady));
            }
        }
    }

    /// Executes a session's request, and counts it.
    fn serve(
        &mut self,
        now: Now,
        mut pending: PendingRequest<T>,
        arrival: Arrival<Now>,
        effects: &mut Vec<Effect<T>>,
    ) {
        let (Some(solo), Role::Primary(primary)) = (&mut self.solo, &self.role) else {
            return;
        };
        if solo.yields {
            return effects.push(Effect::refusal(pending.to, Refusal::NotReady));
        }
        solo.count(arrival.http_request);
        let request = &mut pending.request;
        let is_heard = |it: &Isolation<T>| it.is_heard(request, arrival, primary.view);
        if self.isolation.as_ref().is_none_or(is_heard) {
            solo.served.is_heard = true;
            self.end_isolation(now, effects);
        }
        let call = pending.request.call_id();
        let before = self.progress();
        self.execute(now, pending, effects);
        self.note_answered(call, self.progress() != before);
    }

    fn note_answered(&mut self, call: Option<CallId>, has_written: bool) {
        if let Some(solo) = &mut self.solo {
            solo.has_written |= has_written;
        }
        // Only known sessions are remembered, so that the limit of sessions bounds the table.
        let is_known = |id| self.machine().is_some_and(|it| it.session(id).is_some());
        if let Some(id) = call.filter(|id| is_known(id.session))
            && let Some(isolation) = &mut self.isolation
        {
            isolation.answered.entry(id.session).or_insert(id.seq);
        }
    }
}
