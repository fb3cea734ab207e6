//! Keeps a server that is cut off from failing over (rule M16).
//!
//! A silent peer looks the same whether its host has died or this server has lost its network. So
//! during each probe, the server dials its *isolation addresses* in [`DIAL_ROUNDS`] rounds, and the
//! peer's silence counts only if every round was answered in time. One answer would not do: the
//! network may have failed just after it, or returned just before it.
//!
//! Only answers that the core has received count, so a late task cannot cause a failover.

use std::time::Duration;

#[cfg(test)]
use super::tests::Names;
use super::{Core, Effect, Event, Now, ProbeId, Role};

/// The rounds of dials in a probe. A probe needs at least three round trips, so an address that is
/// as distant as a peer may be answers within its round.
pub(crate) const DIAL_ROUNDS: u32 = 3;

/// After an unanswered round, no probe counts that begins within this time. Linux repeats an ARP
/// request once a second, so a returning host can reach its peer that much later than the address.
const HOLD_DOWN: Duration = Duration::from_secs(1);

/// What the isolation addresses have shown of this server's own network.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Connectivity {
    /// Which rounds of the probe in progress were answered in time.
    answered: [bool; DIAL_ROUNDS as usize],
    /// A probe that began earlier is inconclusive.
    hold_down_ends: Now,
    /// Whether nothing has answered since the last round of an inconclusive probe.
    is_cut_off: bool,
}

#[cfg(test)]
impl Connectivity {
    pub(super) fn canonicalize(&mut self, names: &mut impl Names) {
        names.forget(&mut self.answered);
        names.forget(&mut self.hold_down_ends);
    }
}

impl<T> Core<T> {
    /// Whether neither the peer nor an isolation address answers.
    pub(crate) const fn is_cut_off(&self) -> bool {
        self.connectivity.is_cut_off && self.has_partner()
    }

    /// Has the isolation addresses dialed during a new probe, if that can end in a failover.
    pub(super) fn dial_during(
        &mut self,
        probe: ProbeId,
        pause: Duration,
        effects: &mut Vec<Effect<T>>,
    ) {
        self.connectivity.answered.fill(false);
        if self.settings.has_isolation_address && self.has_partner() {
            effects.push(Effect::DialIsolationAddresses { probe, pause });
        }
    }

    /// Notes the answer to a round of dials. A late one may have waited for the network's return.
    pub(super) fn dial_answered(&mut self, now: Now, probe: ProbeId, round: u32) {
        let Some((_, begun)) = self.detector.current_probe().filter(|(id, _)| *id == probe) else {
            return;
        };
        let round_ends = begun.after(self.settings.peer_timeout / DIAL_ROUNDS * (round + 1));
        self.connectivity.answered[round as usize] |= now <= round_ends;
        self.connectivity.is_cut_off = false;
    }

    /// [M16] Returns whether the silence of the probe that is over says something about the peer.
    pub(super) fn judge_silence(&mut self, now: Now) -> bool {
        if !self.settings.has_isolation_address {
            return true;
        }
        if self.connectivity.answered.contains(&false) {
            self.connectivity.hold_down_ends = now.after(HOLD_DOWN);
        }
        let probe = self.detector.current_probe();
        probe.is_some_and(|(_, begun)| begun >= self.connectivity.hold_down_ends)
    }

    /// Probes again instead of failing over.
    pub(super) fn repeat_inconclusive_probe(&mut self, now: Now, effects: &mut Vec<Effect<T>>) {
        let [.., is_answered] = self.connectivity.answered;
        let is_connected = is_answered || !self.settings.has_isolation_address;
        if !is_connected && !self.connectivity.is_cut_off {
            self.connectivity.is_cut_off = true;
            effects.push(Effect::Event(Event::CutOff));
        }
        // The outage counts neither against holders, who cannot renew, nor towards a dismissal of
        // the backup (M12).
        if let Role::Primary(primary) = &mut self.role {
            primary.leader.renew_all(now);
            if let Some((queue, _)) = primary.queue_and_machine() {
                queue.restart_payload_timer(now);
            }
        }
        self.probe(now, effects);
    }

    /// Notes, after each step, whether the peer was found. Until then, this server probes it.
    pub(super) const fn note_reconnection(&mut self) {
        self.connectivity.is_cut_off = self.is_cut_off() && self.detector.is_probing();
    }
}
