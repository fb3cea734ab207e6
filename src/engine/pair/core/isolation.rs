//! Keeps a server whose own network is gone from acknowledging anything (rules M14 and M15).
//!
//! A server cannot tell a silent peer from its own isolation, so it continues alone in both cases.
//! If it is the isolated one, its state is old, and two kinds of answers would do harm:
//!
//! - **Answers after its return**, before it has met its peer. So a session's request waits for a
//!   *check*: a fresh probe, which finds the peer if the network is back.
//! - **Answers during the outage**, which TCP delivers later. So a request that arrived before the
//!   peer fell silent fails, unless there is a later sign that this server's network works.
//!
//! A server that cannot send still gets requests. So the checks end only when a request shows that
//! a client has heard from this server. Reads never wait, and prove nothing: a monitor may run on
//! the isolated host.

mod requests;

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use self::requests::{has_locks, is_heard_since, is_read, is_renewal, may_answer_late};
use super::failure_detector::Contact;
use super::pending_answers::PendingAnswer;
use super::split_brain::SoloRecord;
#[cfg(test)]
use super::tests::Names;
use super::{Core, Effect, FailureCause, Now, Role, Via};
use crate::engine::Arrival;
use crate::engine::leader::PendingRequest;
use crate::engine::pair::protocol::SERVED_VERSION;
use crate::service::{Answer, CallId, Refusal, Request};
use crate::types::{Seq, SessionId, View};

/// How often Linux repeats an ARP request. When a cable is plugged in again, a client can get
/// through that much sooner than a probe.
const ARP_INTERVAL: Duration = Duration::from_secs(1);

/// The state of a standalone primary that may be cut off from its clients too.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Isolation<T> {
    /// A request that arrived later was not merely in flight when the peer fell silent.
    silent_since: Now,
    failed_over: Now,
    /// The contact that had passed a check by the time of the failover.
    contact: Option<Contact>,
    /// When the last check ended.
    checked: Option<Now>,
    check: Option<Check>,
    /// The requests that wait for that check. The limits on requests in flight bound them.
    held: Vec<Held<T>>,
    held_renewals: Vec<Held<T>>,
    /// The first call of each session that this server has answered alone.
    answered: BTreeMap<SessionId, Seq>,
}

type Held<T> = (PendingRequest<T>, Arrival<Now>);

/// A check in progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Check {
    /// A renewal grants nothing, and a short lease has no time for a long check.
    ends_for_renewals: Now,
    ends: Now,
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
    /// When the check in progress ends for the next of its requests.
    pub(super) fn check_ends(&self) -> Option<Now> {
        let check = self.check?;
        if self.held_renewals.is_empty() {
            Some(check.ends)
        } else {
            Some(check.ends_for_renewals)
        }
    }

    /// Whether a request has arrived since the last check, unlike a step of an older HTTP request.
    fn is_fresh(&self, arrival: Arrival<Now>) -> bool {
        let since = self.checked.unwrap_or(self.silent_since);
        arrival.http_request.is_none_or(|arrived| arrived > since)
    }

    /// Whether a clerk's request says that it has this server's answer to an earlier call.
    fn follows_answer(&self, request: &mut Request, arrival: Arrival<Now>) -> bool {
        let Some(id) = request.call_id().filter(|_| arrival.http_request.is_none()) else {
            return false;
        };
        let answered = self.answered.get(&id.session);
        answered.is_some_and(|seq| id.first_incomplete > *seq)
    }

    #[cfg(test)]
    pub(super) fn canonicalize(&mut self, longest: Duration, names: &mut impl Names) {
        names.forget(&mut self.silent_since);
        names.forget(&mut self.failed_over);
        names.forget(&mut self.contact);
        self.checked.iter_mut().for_each(|it| names.forget(it));
        if let Some(check) = &mut self.check {
            names.due(&mut check.ends_for_renewals, longest);
            names.due(&mut check.ends, longest);
        }
    }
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
        let silent_since = self.detector.silent_since();
        if now < silent_since || self.machine().is_none_or(|it| is_read(request, it)) {
            return;
        }
        let contact = if arrival.last_heard > Some(silent_since) {
            Contact::TwoWay
        } else {
            Contact::Incoming
        };
        self.note_contact(arrival.http_request.unwrap_or(now), contact);
    }

    /// Notes that the peer's host has accepted a connection. So if the peer is silent, it hangs.
    pub(super) fn note_peer_host(&mut self, now: Now) {
        if !self.settings.peer_is_proxied {
            self.note_contact(now, Contact::TwoWay);
        }
    }

    fn note_contact(&mut self, at: Now, contact: Contact) {
        if self.has_partner() && self.peer_compares_service() {
            self.detector.note_contact(at, contact);
        }
    }

    /// Begins to apply the rules, if this server is about to leave `view` for a silent peer.
    pub(super) fn suspect_isolation(&mut self, now: Now, view: View, cause: FailureCause) {
        if cause != FailureCause::Silent || !self.peer_compares_service() {
            return;
        }
        let contact = self.detector.contact();
        self.solo = Some(SoloRecord::new(view, self.detector.silent_since()));
        self.isolation = Some(Isolation {
            silent_since: self.detector.silent_since(),
            failed_over: now,
            contact,
            checked: contact.map(|_| now),
            check: None,
            held_renewals: Vec::new(),
            held: Vec::new(),
            answered: BTreeMap::new(),
        });
    }

    /// Whether no contact has passed a check since the peer fell silent.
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
            self.note_served(request.call_id(), Arrival::UNKNOWN, true);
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
        if isolation.contact.is_some() && is_recent(isolation.failed_over) {
            return Admission::Serve;
        }
        if isolation.follows_answer(request, arrival) {
            return Admission::Serve;
        }
        if isolation.is_fresh(arrival) {
            return Admission::Hold;
        }
        // [M15] The gateway continues an older HTTP request, whose client may be out of reach.
        if isolation.contact == Some(Contact::TwoWay) || isolation.checked.is_some_and(is_recent) {
            Admission::Serve
        } else if self
            .machine()
            .is_some_and(|it| may_answer_late(request, it))
        {
            Admission::Pass
        } else if isolation.check.is_some() {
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
        let (Some(isolation), Role::Primary(primary)) = (&mut self.isolation, &self.role) else {
            return;
        };
        let is_new = isolation.check.is_none();
        if isolation.is_fresh(arrival) && is_renewal(&pending.request, &primary.machine) {
            isolation.held_renewals.push((pending, arrival));
        } else {
            isolation.held.push((pending, arrival));
        }
        if is_new {
            self.begin_check(now, effects);
        }
    }

    /// Only the first request after a quiet failover waits for a long check. The others belong to
    /// clients that have waited already.
    pub(super) fn begin_check(&mut self, now: Now, effects: &mut Vec<Effect<T>>) {
        let Some(isolation) = &mut self.isolation else {
            return;
        };
        let short = self.detector.probe_time();
        let mut long = self.detector.check_time();
        let was_quiet = isolation.checked.is_none() && now.since(isolation.failed_over) >= long;
        if self.settings.peer_is_remote {
            long = long.max(ARP_INTERVAL.min(self.settings.peer_timeout) + short);
        }
        isolation.check = Some(Check {
            ends_for_renewals: now.after(short),
            ends: now.after(if was_quiet { long } else { short }),
        });
        self.probe(now, effects);
    }

    /// Serves the requests whose check has found no peer with a better claim.
    pub(super) fn end_check_if_due(&mut self, now: Now, effects: &mut Vec<Effect<T>>) {
        let Some(isolation) = &mut self.isolation else {
            return;
        };
        if isolation.check_ends().is_none_or(|ends| ends > now) {
            return;
        }
        let mut due = mem::take(&mut isolation.held_renewals);
        if isolation.check.take_if(|it| it.ends <= now).is_some() {
            isolation.checked = Some(now);
            due.append(&mut isolation.held);
        }
        for (pending, arrival) in due {
            self.serve(now, pending, arrival, effects);
        }
        self.end_isolation_if_heard(now, effects);
    }

    /// A renewal that was let out of the first check does not end that check.
    fn end_isolation_if_heard(&mut self, now: Now, effects: &mut Vec<Effect<T>>) {
        if self.solo.as_ref().is_some_and(|it| it.served.is_heard) && !self.is_unreached() {
            self.end_isolation(now, effects);
        }
    }

    fn take_held(&mut self) -> impl Iterator<Item = Held<T>> + use<T> {
        let isolation = self.isolation.take().into_iter();
        isolation.flat_map(|it| it.held_renewals.into_iter().chain(it.held))
    }

    /// Ends the checks, and serves the requests that wait for one.
    pub(super) fn end_isolation(&mut self, now: Now, effects: &mut Vec<Effect<T>>) {
        for (pending, arrival) in self.take_held() {
            self.serve(now, pending, arrival, effects);
        }
    }

    /// Passes the requests that wait for a check on to the peer, as this server has no state now.
    pub(super) fn reroute_held(&mut self, effects: &mut Vec<Effect<T>>) {
        for (pending, _) in self.take_held() {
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
        let request = &mut pending.request;
        let isolation = self.isolation.as_ref();
        let is_heard = is_heard_since(solo.silent_since, request, arrival, primary.view)
            || isolation.is_some_and(|it| it.follows_answer(request, arrival));
        solo.served.is_heard |= is_heard || isolation.is_none();
        if is_heard && arrival.is_remote {
            solo.note_remote_contact(now);
        }
        solo.served.has_renewed_locks |= has_locks(request, &primary.machine);
        self.end_isolation_if_heard(now, effects);
        let call = pending.request.call_id();
        let before = self.progress();
        self.execute(now, pending, effects);
        self.note_served(call, arrival, self.progress() != before);
    }

    fn note_served(&mut self, call: Option<CallId>, arrival: Arrival<Now>, has_written: bool) {
        if let Some(solo) = &mut self.solo {
            solo.count(arrival.http_request);
            solo.served.has_written |= has_written;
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
