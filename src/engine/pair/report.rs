//! The pair's log: a line for each change of role, and throttled lines for repeated events.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::core::{Event, ProbeResult};
use super::peer::Peer;
use crate::engine::episode::Episode;
use crate::engine::pair::protocol::PeerState;
use crate::engine::report::report_leader;
use crate::metrics::Metrics;
use crate::service::{Obstacle, SyncProgress};
use crate::throttle::Throttle;
use crate::types::ServerId;

/// How often a sync logs its progress. 2 s: a short sync logs none, and the longest some dozens.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// Logs for one server.
#[derive(Debug)]
pub(super) struct Reporter {
    metrics: Arc<Metrics>,
    /// Since when the server has had no role.
    waits_since: Option<Instant>,
    waiting: Throttle,
    /// When the sync in progress is logged next.
    progress_due: Option<Instant>,
    /// The result of the last probe; `None` if the peer was silent.
    probed: Option<ProbeResult>,
    /// Exists while the server is a primary without a backup.
    alone: Option<Episode>,
    was_cut_off: bool,
    was_stranded: bool,
}

impl Reporter {
    pub(super) fn new(metrics: Arc<Metrics>) -> Self {
        Self {
            metrics,
            waits_since: None,
            waiting: Throttle::default(),
            progress_due: None,
            probed: None,
            alone: None,
            was_cut_off: false,
            was_stranded: false,
        }
    }

    /// Logs an event, and notes whether it leaves the server alone.
    pub(super) fn report(&mut self, event: &Event, peer: &Peer) {
        report(event, peer);
        // A change of role is logged by itself, and is no confirmation.
        self.was_stranded &= role_change(event).is_none();
        match event {
            Event::Stranded => self.was_stranded = true,
            Event::FormedStandalone { .. }
            | Event::TookOver { .. }
            | Event::WentStandalone { .. } => {
                self.alone.get_or_insert_default();
            }
            Event::BackupJoined { .. }
            | Event::SteppedDown { .. }
            | Event::Retired { .. }
            | Event::RetiredAlone { .. } => {
                self.alone = None;
            }
            // A retired server does not count as cut off, although its network has not returned.
            Event::RetiredCutOff { .. } => self.was_cut_off = false,
            _ => {}
        }
    }

    /// Warns while the server is alone. The backup's return is logged as an event of its own.
    pub(super) fn tell_alone(&mut self, peer: &Peer) {
        if let Some(age) = self.alone.as_mut().and_then(|it| it.lasts(Instant::now())) {
            tracing::warn!(
                "the `{}` at {} is down or not in sync (for {age}): this server serves alone, and \
                 its failure would cost the locks",
                started_as(peer.me.peer()),
                peer.address,
            );
        }
    }

    /// Logs the end of the outage that [`Event::CutOff`] has reported.
    pub(super) fn tell_reconnection(&mut self, is_cut_off: bool) {
        if self.was_cut_off && !is_cut_off {
            tracing::info!("this server is no longer cut off");
        }
        self.was_cut_off = is_cut_off;
    }

    /// Logs the end of the outage that [`Event::Stranded`] has reported.
    pub(super) fn tell_confirmation(&mut self, is_stranded: bool) {
        if self.was_stranded && !is_stranded {
            tracing::info!("the peer has answered: this server has kept its state, and serves");
            self.was_stranded = false;
        }
    }

    /// Notes the result of a probe; `None` if the peer was silent.
    pub(super) fn probed(&mut self, result: Option<&ProbeResult>) {
        self.metrics.probes.add(match result {
            None => "silent",
            Some(ProbeResult::Refused) => "refused",
            Some(ProbeResult::Broken) => "broken",
            Some(ProbeResult::Obstructed(_) | ProbeResult::Answered(_)) => "answered",
        });
        self.probed = result.copied();
    }

    /// Logs how far a long sync is.
    pub(super) fn tell_progress(&mut self, sync: Option<SyncProgress>) {
        let Some(progress) = sync else {
            self.progress_due = None;
            return;
        };
        // A server that receives the state does not wait for its peer.
        self.waits_since = None;
        let now = Instant::now();
        if now >= *self.progress_due.get_or_insert(now + PROGRESS_INTERVAL) {
            self.progress_due = Some(now + PROGRESS_INTERVAL);
            tracing::info!("this server {progress}");
        }
    }

    /// Logs, at most once a minute, that the server has no role yet and what it waits for.
    ///
    /// It logs nothing in the first `peer_timeout`, in which two servers that start together meet.
    pub(super) fn tell_waiting(
        &mut self,
        state: PeerState,
        obstacle: Option<Obstacle>,
        peer: &Peer,
        peer_timeout: Duration,
    ) {
        if state != PeerState::Starting {
            if self.waits_since.take().is_some() {
                self.waiting = Throttle::default();
            }
            return;
        }
        let now = Instant::now();
        let since = *self.waits_since.get_or_insert(now);
        if now.saturating_duration_since(since) >= peer_timeout && self.waiting.pass(now).is_some()
        {
            let other = started_as(peer.me.peer());
            let address = &peer.address;
            // A server is running at the peer's address, so this message does not suggest
            // `--alone`, which would cause a split brain.
            if let Some(obstacle) = obstacle {
                return tracing::info!(
                    "not serving: cannot pair with the `{other}` at {address}: {obstacle}"
                );
            }
            let (last, advice) = self.advice_on_waiting(peer);
            tracing::info!(
                "not serving yet: waiting for the other server, the `{other}` at {address}: \
                 {last}. {advice}"
            );
        }
    }

    /// What the last probe has found, and what to do. A peer that cannot be reached may be serving,
    /// and `--alone` would then cause a split brain.
    fn advice_on_waiting(&self, peer: &Peer) -> (&'static str, &'static str) {
        let unreachable = if peer.isolation_addresses.are_silent() {
            "No isolation address has answered either: check this server's own network and DNS"
        } else {
            "If that one runs, check the network, DNS, and whether --peer-timeout is too short \
             for the distance. Only if it is gone for good, start this one with --alone"
        };
        match self.probed {
            None => ("it does not answer", unreachable),
            Some(ProbeResult::Broken) => ("the probe could not be sent", unreachable),
            Some(ProbeResult::Refused) => (
                "nobody listens there",
                "Start that one, or if it runs, check the firewalls. Only if it is gone for good, \
                 start this one with --alone",
            ),
            Some(ProbeResult::Obstructed(_) | ProbeResult::Answered(_)) => (
                "it has answered",
                "It must now connect to this server. If this lasts, check that it can",
            ),
        }
    }
}

/// Logs an event, and counts it.
fn report(event: &Event, peer: &Peer) {
    if let Some(change) = role_change(event) {
        peer.metrics.role_changes.add(change);
    }
    match event {
        Event::SteppedDown {
            dropped: Some(_), ..
        }
        | Event::PeerDropped { .. } => tracing::error!("{event}"),
        Event::SteppedDown { .. }
        | Event::Unconfirmed { .. }
        | Event::Stranded
        | Event::CutOff
        | Event::RetiredAlone { .. }
        | Event::RetiredCutOff { .. }
        | Event::RetiredUnheard { .. }
        | Event::BothRetired { .. }
        | Event::LimitsDiffer(_)
        | Event::FrameLost { .. }
        | Event::Dismissing { .. } => {
            tracing::warn!("{event}");
        }
        Event::Leader(event) => report_leader(event, &peer.metrics),
        Event::Obstructed { obstacle } => tracing::error!(
            "started as `{}`, which --servers lists at {}; cannot pair with the `{}` at {}: \
             {obstacle}",
            started_as(peer.me),
            peer.own_address,
            started_as(peer.me.peer()),
            peer.address,
        ),
        _ => match repeats(event).map(|what| peer.warnings.pass(&what)) {
            None => tracing::info!("{event}"),
            Some(Some(skipped)) => tracing::info!("{event}{skipped}"),
            Some(None) => {}
        },
    }
}

/// What happened to the server's role, for [`Metrics::role_changes`].
const fn role_change(event: &Event) -> Option<&'static str> {
    match event {
        Event::Formed { .. } | Event::FormedStandalone { .. } => Some("formed"),
        Event::BecameBackup { .. } => Some("joined"),
        Event::TookOver { .. } => Some("took_over"),
        Event::WentStandalone { .. } => Some("lost_backup"),
        Event::SteppedDown { .. }
        | Event::Retired { .. }
        | Event::RetiredAlone { .. }
        | Event::RetiredCutOff { .. } => Some("stepped_down"),
        _ => None,
    }
}

/// Returns the text that identifies an event which may repeat often, for instance while a stream
/// keeps breaking.
fn repeats(event: &Event) -> Option<String> {
    match event {
        Event::Suspect { .. } | Event::Resumed | Event::Receiving | Event::SyncBroken { .. } => {
            Some(event.to_string())
        }
        Event::SyncBegan { .. } => Some("syncing the peer".to_owned()),
        _ => None,
    }
}

/// The command of `lockd` that starts the server.
const fn started_as(server: ServerId) -> &'static str {
    match server {
        ServerId::A => "primary",
        _ => "backup",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Limits;
    use crate::engine::pair::protocol::PeerInfo;
    use crate::engine::pair::tests::{Log, config};
    use crate::types::OpNumber;

    const SECOND: Duration = Duration::from_secs(1);

    /// What a starting server logs in three seconds, after a probe with that result.
    async fn logged(probed: Option<ProbeResult>, sync: Option<SyncProgress>) -> String {
        let log = Log::keep();
        let peer = Peer::new(&config(Arc::default()));
        let mut reporter = Reporter::new(Arc::default());
        reporter.probed(probed.as_ref());
        for _ in 0..=3 {
            reporter.tell_progress(sync);
            reporter.tell_waiting(PeerState::Starting, None, &peer, SECOND);
            tokio::time::advance(SECOND).await;
        }
        log.text()
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_server_that_does_not_reach_its_peer_advises_to_start_alone() {
        assert!(logged(None, None).await.contains("--alone"));

        let answered = ProbeResult::Answered(PeerInfo {
            state: PeerState::Starting,
            peer_timeout: SECOND,
            highest: OpNumber(0),
            dropped: None,
            limits: Limits::default().into(),
            served: None,
        });
        let log = logged(Some(answered), None).await;
        assert!(
            log.contains("it has answered") && !log.contains("--"),
            "{log}"
        );

        let log = logged(None, Some(SyncProgress::Receiving { locks: 7 })).await;
        assert_eq!(log.lines().count(), 1, "{log}");
        assert!(
            log.contains("receiving the state from its peer: 7"),
            "{log}"
        );
    }
}
