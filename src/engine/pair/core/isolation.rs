//! Keeps a server whose own network is gone from acknowledging anything (rules M14 and M15).
//!
//! A server cannot tell a silent peer from its own isolation, so it continues alone in both cases.
//! If it is the isolated one, its state is old, and two kinds of answers would do harm:
//!
//! - **Answers during the outage**, which TCP delivers later. A server that cannot send still gets
//!   requests, so it refuses them until one shows that its client hears this server.
//! - **Answers after its return**, before it has met its peer. That is just when clients hear it
//!   again. So such a request waits for a *check*: a fresh probe, which finds the peer if the
//!   network is back.
//!
//! A server that has passed that check serves without delay. Renewals grant nothing, so they are
//! not refused, and have a short check of their own. Reads never wait, and prove nothing: a monitor
//! may run on the isolated host.

mod requests;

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
use crate::service::{Answer, Refusal, Request};
use crate::types::View;

/// How often Linux repeats an ARP request. When a cable is plugged in again, a client can get
/// through that much sooner than a probe.
const ARP_INTERVAL: Duration = Duration::from_secs(1);

/// The state of a standalone primary that may be cut off from its clients too.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Isolation<T> {
    failed_over: Now,
    /// The best contact before the failover. A probe has had the time to find the peer since.
    contact: Option<Contact>,
    /// Whether this server had applied commands that the peer had not acknowledged.
    was_ahead: bool,
    /// Whether the peer's host has accepted a connection since the peer fell silent.
    has_reached_host: bool,
    /// The check that ends the isolation.
    check: Option<Check<T>>,
    /// A short lease has no time for that check, which can be long.
    renewals: Option<Check<T>>,
}

/// A check in progress.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Check<T> {
    ends: Now,
    /// The requests that wait for it. The limits on requests in flight bound them.
    held: Vec<Held<T>>,
}

type Held<T> = (PendingRequest<T>, Arrival<Now>);

/// What happens to a session's request.
enum Admission {
    /// It is executed, and counts as served.
    Serve,
    /// It is executed, but its answer acknowledges nothing.
    Pass,
    /// It waits for the check in progress, or is refused if there is none.
    Hold,
    /// It waits for the check of renewals.
    HoldRenewal,
}

impl<T> Check<T> {
    const fn until(ends: Now) -> Self {
        Self {
            ends,
            held: Vec::new(),
        }
    }
}

impl<T> Isolation<T> {
    /// When the next of the checks in progress ends.
    pub(super) fn check_ends(&self) -> Option<Now> {
        let checks = self.check.iter().chain(&self.renewals);
        checks.map(|it| it.ends).min()
    }

    /// Whether this server's packets were known to get out before its failover.
    fn could_send(&self) -> bool {
        self.contact >= Some(Contact::TwoWay)
    }

    #[cfg(test)]
    pub(super) fn canonicalize(&mut self, longest: Duration, names: &mut impl Names) {
        names.forget(&mut self.failed_over);
        for check in self.check.iter_mut().chain(&mut self.renewals) {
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
        let contact = if arrival.last_heard > Some(silent_since) || !self.settings.peer_is_remote {
            Contact::TwoWay
        } else {
            Contact::Incoming
        };
        self.note_contact(arrival.http_request.unwrap_or(now), contact);
    }

    /// Notes that the peer's host has accepted a connection. So if the peer is silent, it hangs.
    pub(super) fn note_peer_host(&mut self, now: Now) {
        if self.settings.peer_is_proxied {
            return;
        }
        self.note_contact(now, Contact::PeerHost);
        // The network is back, so a busy peer gets more time to answer.
        if let Some(isolation) = &mut self.isolation
            && let Some(check) = &mut isolation.check
            && !isolation.has_reached_host
        {
            isolation.has_reached_host = true;
            check.ends = check.ends.max(now.after(self.detector.check_time()));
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
        let was_ahead = match &self.role {
            Role::Primary(it) => it.queue().is_some_and(|q| q.acked() < it.machine.op()),
            Role::Starting(_) | Role::Backup(_) | Role::Retired(_) => false,
        };
        self.solo = Some(SoloRecord::new(view, self.detector.silent_since()));
        self.isolation = Some(Isolation {
            failed_over: now,
            contact,
            was_ahead,
            has_reached_host: contact == Some(Contact::PeerHost),
            check: None,
            renewals: None,
        });
    }

    /// Whether this server has had no contact before its failover, and has passed no check since.
    #[cfg(test)]
    pub(super) fn is_unreached(&self) -> bool {
        let isolation = self.isolation.as_ref();
        isolation.is_some_and(|it| it.contact.is_none())
    }

    /// Whether a request that was in flight at the failover is served.
    fn serves_in_flight(&self, only_renews: bool) -> bool {
        let Some(isolation) = &self.isolation else {
            return true;
        };
        isolation.could_send() || isolation.contact.is_some() && only_renews
    }

    fn is_renewal(&self, request: &Request) -> bool {
        let (Some(solo), Role::Primary(primary)) = (&self.solo, &self.role) else {
            return false;
        };
        let was_ahead = self.isolation.as_ref().is_some_and(|it| it.was_ahead);
        let may_have_granted = was_ahead || solo.may_have_granted;
        is_renewal(request, &primary.machine, primary.view, may_have_granted)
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
            let only_renews = !reports_grant && self.is_renewal(request);
            if !self.serves_in_flight(only_renews) {
                return Effect::refusal(pending.request.to, Refusal::Interrupted);
            }
            self.note_served(Arrival::UNKNOWN, !only_renews);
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
        if self.isolation.is_none() || self.is_handing_over() {
            return self.route_request(now, pending, Arrival::UNKNOWN, effects);
        }
        let request = &mut pending.request;
        let machine = self.machine();
        let is_read = machine.is_some_and(|it| is_read(request, it));
        if !is_read && self.serves_in_flight(self.is_renewal(request)) {
            self.serve(now, pending, Arrival::UNKNOWN, effects);
        } else if machine.is_some_and(|it| may_answer_late(request, it)) {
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
        if self.needs_check(request, arrival) {
            self.begin_check(now, effects);
        }
        match self.admit(now, request, arrival) {
            Admission::Serve => self.serve(now, pending, arrival, effects),
            Admission::Pass => self.execute(now, pending, effects),
            Admission::Hold => self.hold(pending, arrival, effects),
            Admission::HoldRenewal => self.hold_renewal(now, pending, arrival, effects),
        }
    }

    /// Whether a request has just arrived, unlike a step of an HTTP request that was in flight.
    fn is_fresh(&self, arrival: Arrival<Now>) -> bool {
        let since = match &self.isolation {
            Some(isolation) if isolation.contact.is_some() => Some(isolation.failed_over),
            _ => self.solo.as_ref().map(|it| it.silent_since),
        };
        arrival.http_request.is_none() || arrival.http_request > since
    }

    /// Whether a request shows that its client has heard this server since the peer fell silent.
    fn is_heard(&self, request: &Request, arrival: Arrival<Now>) -> bool {
        let (Some(solo), Role::Primary(primary)) = (&self.solo, &self.role) else {
            return false;
        };
        is_heard_since(solo.silent_since, request, arrival, primary.view)
    }

    /// [M15] Whether a request begins the check. The probe of a server that cannot send would find
    /// no peer, and prove nothing.
    fn needs_check(&self, request: &Request, arrival: Arrival<Now>) -> bool {
        let Some(isolation) = self.isolation.as_ref().filter(|it| it.check.is_none()) else {
            return false;
        };
        let may_be_mute = self.settings.peer_is_remote && !isolation.could_send();
        self.is_fresh(arrival) && (!may_be_mute || self.is_heard(request, arrival))
    }

    fn admit(&self, now: Now, request: &mut Request, arrival: Arrival<Now>) -> Admission {
        let Some(isolation) = &self.isolation else {
            return Admission::Serve;
        };
        let is_fresh = self.is_fresh(arrival);
        let is_recent = now.since(isolation.failed_over) < self.detector.check_time();
        let machine = self.machine();
        if isolation.could_send() && (is_recent || !is_fresh) {
            Admission::Serve
        } else if is_fresh && self.is_renewal(request) {
            Admission::HoldRenewal
        } else if !is_fresh && machine.is_some_and(|it| may_answer_late(request, it)) {
            // [M15] The gateway continues an older HTTP request, whose client may be out of reach.
            Admission::Pass
        } else {
            Admission::Hold
        }
    }

    /// [M14] Makes a request wait for the check in progress. Without one, it refuses the request: a
    /// client that repeats it has heard this server.
    fn hold(
        &mut self,
        pending: PendingRequest<T>,
        arrival: Arrival<Now>,
        effects: &mut Vec<Effect<T>>,
    ) {
        match self.isolation.as_mut().and_then(|it| it.check.as_mut()) {
            Some(check) => check.held.push((pending, arrival)),
            None => effects.push(Effect::refusal(pending.to, Refusal::NotReady)),
        }
    }

    /// Makes a renewal wait for a short check, and begins one unless one is in progress.
    fn hold_renewal(
        &mut self,
        now: Now,
        pending: PendingRequest<T>,
        arrival: Arrival<Now>,
        effects: &mut Vec<Effect<T>>,
    ) {
        let Some(isolation) = &mut self.isolation else {
            return;
        };
        // A new probe would void that of the other check.
        let needs_probe = isolation.check_ends().is_none();
        let ends = now.after(self.detector.probe_time());
        let check = isolation.renewals.get_or_insert_with(|| Check::until(ends));
        check.held.push((pending, arrival));
        if needs_probe {
            self.probe(now, effects);
        }
    }

    /// Begins the check that ends the isolation, or begins it again.
    fn begin_check(&mut self, now: Now, effects: &mut Vec<Effect<T>>) {
        let ends = now.after(self.check_length(now));
        if let Some(isolation) = &mut self.isolation {
            isolation
                .check
                .get_or_insert_with(|| Check::until(ends))
                .ends = ends;
            self.probe(now, effects);
        }
    }

    /// Only the check after a quiet failover is long. In a busy one, clients have waited already.
    fn check_length(&self, now: Now) -> Duration {
        let short = self.detector.probe_time();
        let long = self.detector.check_time();
        let was_quiet = self.isolation.as_ref().is_some_and(|it| match it.contact {
            None => now.since(it.failed_over) >= long,
            // A refused client may try the silent server before it repeats its request here.
            Some(Contact::Incoming) => now.since(it.failed_over) >= self.settings.peer_timeout,
            Some(Contact::TwoWay | Contact::PeerHost) => false,
        });
        if !was_quiet {
            short
        } else if self.settings.peer_is_remote {
            long.max(ARP_INTERVAL.min(self.settings.peer_timeout) + short)
        } else {
            long
        }
    }

    /// [M1] Begins the checks in progress again, because this server was paused.
    pub(super) fn restart_checks(&mut self, now: Now, effects: &mut Vec<Effect<T>>) {
        let Some(isolation) = &mut self.isolation else {
            return;
        };
        if let Some(renewals) = &mut isolation.renewals {
            renewals.ends = now.after(self.detector.probe_time());
        }
        if isolation.check.is_some() {
            self.begin_check(now, effects);
        }
    }

    /// Serves the requests whose check has found no peer with a better claim.
    pub(super) fn end_check_if_due(&mut self, now: Now, effects: &mut Vec<Effect<T>>) {
        let Some(isolation) = &mut self.isolation else {
            return;
        };
        let renewals = isolation.renewals.take_if(|it| it.ends <= now);
        let check = isolation.check.take_if(|it| it.ends <= now);
        if check.is_some() && self.solo.as_ref().is_some_and(|it| !it.yields) {
            self.end_isolation(now, effects);
        }
        for (pending, arrival) in renewals.into_iter().chain(check).flat_map(|it| it.held) {
            self.serve(now, pending, arrival, effects);
        }
    }

    fn take_held(&mut self) -> impl Iterator<Item = Held<T>> + use<T> {
        let isolation = self.isolation.take().into_iter();
        let checks = isolation.flat_map(|it| it.renewals.into_iter().chain(it.check));
        checks.flat_map(|it| it.held)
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
        let is_heard = self.is_heard(&pending.request, arrival);
        let (Some(solo), Role::Primary(primary)) = (&mut self.solo, &self.role) else {
            return;
        };
        if solo.yields {
            return effects.push(Effect::refusal(pending.to, Refusal::NotReady));
        }
        solo.served.is_heard |= is_heard || self.isolation.is_none();
        if is_heard && arrival.is_remote {
            solo.note_remote_contact(now);
        }
        solo.served.has_renewed_locks |= has_locks(&mut pending.request, &primary.machine);
        let before = self.progress();
        self.execute(now, pending, effects);
        self.note_served(arrival, self.progress() != before);
    }

    fn note_served(&mut self, arrival: Arrival<Now>, has_written: bool) {
        if let Some(solo) = &mut self.solo {
            solo.count(arrival.http_request);
            solo.served.has_written |= has_written;
        }
    }
}
