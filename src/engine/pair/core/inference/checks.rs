//! Holds requests while a fresh probe looks for the peer (rule M14).

use std::time::Duration;

use super::requests::session_of;
use crate::engine::leader::PendingRequest;
use crate::engine::pair::core::failure_detector::Contact;
use crate::engine::pair::core::{Core, Effect, Role};
use crate::engine::{Arrival, Now, Via};
use crate::service::Refusal;

/// How often Linux repeats an ARP request: each second, by a timer that can be 64 ms late. When a
/// cable is plugged in again, a client can get through that much sooner than a probe.
const ARP_INTERVAL: Duration = Duration::from_millis(1_070);

/// A check in progress.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Check<T> {
    pub(super) ends: Now,
    /// The requests that wait for it. The limits on requests in flight bound them.
    held: Vec<Held<T>>,
}

type Held<T> = (PendingRequest<T>, Arrival<Now>);

impl<T> Check<T> {
    const fn until(ends: Now) -> Self {
        Self {
            ends,
            held: Vec::new(),
        }
    }
}

impl<T> Core<T> {
    /// [M14] Makes a request wait for the check in progress. Without one, it refuses the request: a
    /// client that repeats it has heard this server.
    pub(super) fn hold(
        &mut self,
        now: Now,
        pending: PendingRequest<T>,
        arrival: Arrival<Now>,
        effects: &mut Vec<Effect<T>>,
    ) {
        // The request has come in time, so its lease must not end during the delay.
        if let Role::Primary(primary) = &mut self.role
            && let Some(session) = session_of(&pending.request)
            && let Some(client) = pending.request.client()
        {
            let _ = primary
                .leader
                .note_seen(now, &primary.machine, client, session);
        }
        match self.inference.as_mut().and_then(|it| it.check.as_mut()) {
            Some(check) => check.held.push((pending, arrival)),
            None => effects.push(Effect::refusal(pending.to, Refusal::NotReady)),
        }
    }

    /// Makes a renewal wait for a short check, and begins one unless one is in progress.
    pub(super) fn hold_renewal(
        &mut self,
        now: Now,
        pending: PendingRequest<T>,
        arrival: Arrival<Now>,
        effects: &mut Vec<Effect<T>>,
    ) {
        let Some(inference) = &mut self.inference else {
            return;
        };
        // A new probe would void that of the other check.
        let needs_probe = inference.check_ends().is_none();
        let ends = now.after(self.detector.probe_time());
        let check = inference.renewals.get_or_insert_with(|| Check::until(ends));
        check.held.push((pending, arrival));
        if needs_probe {
            self.probe(now, effects);
        }
    }

    /// Begins the check that ends the suspicion, or begins it again.
    pub(super) fn begin_check(&mut self, now: Now, effects: &mut Vec<Effect<T>>) {
        let ends = now.after(self.check_length(now));
        if let Some(inference) = &mut self.inference {
            inference
                .check
                .get_or_insert_with(|| Check::until(ends))
                .ends = ends;
            self.probe(now, effects);
        }
    }

    /// Whether the clients of a survivor would have made a contact by now.
    pub(super) fn was_quiet(&self, now: Now) -> bool {
        self.inference.as_ref().is_some_and(|it| match it.contact {
            None => now.since(it.failed_over) >= self.detector.check_time(),
            // A refused client may try the silent server before it repeats its request here.
            Some(Contact::Incoming) => now.since(it.failed_over) >= self.settings.peer_timeout,
            Some(Contact::TwoWay | Contact::PeerHost) => false,
        })
    }

    /// Only the check after a quiet failover is long. In a busy one, clients have waited already.
    fn check_length(&self, now: Now) -> Duration {
        let short = self.detector.probe_time();
        let long = self.detector.check_time();
        if !self.was_quiet(now) {
            short
        } else if self.settings.peer_is_remote {
            long.max(ARP_INTERVAL + short)
        } else {
            long
        }
    }

    /// [M1] Begins the checks in progress again, because this server was paused.
    pub(in crate::engine::pair::core) fn restart_checks(
        &mut self,
        now: Now,
        effects: &mut Vec<Effect<T>>,
    ) {
        let Some(inference) = &mut self.inference else {
            return;
        };
        if let Some(renewals) = &mut inference.renewals {
            renewals.ends = now.after(self.detector.probe_time());
        }
        if inference.check.is_some() {
            self.begin_check(now, effects);
        }
    }

    /// Serves the requests whose check has found no peer with a better claim.
    pub(in crate::engine::pair::core) fn end_check_if_due(
        &mut self,
        now: Now,
        effects: &mut Vec<Effect<T>>,
    ) {
        let Some(inference) = &mut self.inference else {
            return;
        };
        let renewals = inference.renewals.take_if(|it| it.ends <= now);
        let check = inference.check.take_if(|it| it.ends <= now);
        if check.is_some() && self.solo.as_ref().is_some_and(|it| !it.yields) {
            self.end_inference(now, effects);
        }
        for (pending, arrival) in renewals.into_iter().chain(check).flat_map(|it| it.held) {
            self.serve(now, pending, arrival, effects);
        }
    }

    fn take_held(&mut self) -> impl Iterator<Item = Held<T>> + use<T> {
        let inference = self.inference.take().into_iter();
        let checks = inference.flat_map(|it| it.renewals.into_iter().chain(it.check));
        checks.flat_map(|it| it.held)
    }

    /// Ends the checks, and serves the requests that wait for one.
    pub(in crate::engine::pair::core) fn end_inference(
        &mut self,
        now: Now,
        effects: &mut Vec<Effect<T>>,
    ) {
        for (pending, arrival) in self.take_held() {
            self.serve(now, pending, arrival, effects);
        }
    }

    /// Passes the requests that wait for a check on to the peer, as this server has no state now.
    pub(in crate::engine::pair::core) fn reroute_held(&mut self, effects: &mut Vec<Effect<T>>) {
        for (pending, _) in self.take_held() {
            let PendingRequest { to, via, request } = pending;
            if via == Via::Client && !self.retiring {
                self.relays.relay(to, request, false, effects);
            } else {
                effects.push(Effect::refusal(to, Refusal::NotReady));
            }
        }
    }
}
