//! Stopping on request: a server first hands over to its peer, and then closes its connections.
//!
//! A primary accepts no new requests, waits until its backup has acknowledged everything and all
//! answers have left, and gives up its role and state in one step. It is then retired: it only
//! answers probes, which makes the peer take over at once (rule M11). A backup retires immediately.
//! A primary that is syncing its peer serves until the peer has joined, because it has the only
//! state.
//!
//! Two servers that retire together would wait for each other's probe. So a server that retires
//! probes its peer once, and ends when the peer has retired too or is gone. That probe changes
//! nothing at a peer that still has its role; such a peer finds its stream closed, and probes.
//!
//! The race: the peer takes over once it knows that this server retires, so nothing that this
//! server does afterwards may count. A retired server also names the view that it gave up. A peer
//! in the same view knows that no later view exists. A peer in a lower view knows that its own
//! state is old.

use super::primary::{Primary, ReplicationMode};
use super::{Core, Effect, Event, FailureCause, Now, Reply, Role};
use crate::service::Refusal;
use crate::types::View;

/// A server that has given up its role and state, and is about to end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Retired {
    /// The view that it left.
    pub(super) view: Option<View>,
    /// Whether it may end: the peer knows, need not know, or has not probed for a whole
    /// `peer_timeout`.
    pub(super) may_end: bool,
}

impl<T> Core<T> {
    /// Whether this server was asked to stop, has given up its role, and may end.
    #[must_use]
    pub const fn has_handed_over(&self) -> bool {
        matches!(&self.role, Role::Retired(retired) if retired.may_end)
    }

    /// Whether this server refuses new requests because it is about to hand over.
    pub(super) fn is_handing_over(&self) -> bool {
        let syncs = match &self.role {
            Role::Primary(primary) => {
                matches!(
                    primary.mode,
                    ReplicationMode::Standalone { sync: Some(_), .. }
                )
            }
            _ => false,
        };
        self.retiring && !syncs
    }

    /// Replicates the remaining time of all retentions, if this primary is about to hand over.
    pub(super) fn checkpoint(&mut self, now: Now) {
        if self.is_handing_over()
            && let Role::Primary(primary) = &mut self.role
        {
            primary.checkpoint(now);
        }
    }

    /// [M11] Gives up the role, if this server was asked to stop and no answer is outstanding.
    pub(super) fn consider_retiring(&mut self, now: Now, effects: &mut Vec<Effect<T>>) {
        let may_retire = match &self.role {
            Role::Starting(_) | Role::Backup(_) => true,
            Role::Primary(primary) => primary.owes_nothing(),
            Role::Retired(_) => false,
        };
        if self.retiring && may_retire {
            self.retire(now, effects);
        }
    }

    fn retire(&mut self, now: Now, effects: &mut Vec<Effect<T>>) {
        let view = self.peer_state().view();
        let may_end = !self.has_partner();
        let retired = Role::Retired(Retired { view, may_end });
        match std::mem::replace(&mut self.role, retired) {
            Role::Starting(mut starting) => {
                effects.extend(starting.drop_transfer().map(Effect::CloseInStream));
            }
            Role::Backup(backup) => effects.extend(backup.stream.map(Effect::CloseInStream)),
            Role::Primary(mut primary) => {
                let stream = primary.sending().and_then(|(queue, _)| queue.close());
                effects.extend(stream.map(Effect::CloseOutStream));
                let polls = primary.leader.into_polls();
                effects.extend(polls.map(|poll| not_ready(poll.to)));
            }
            Role::Retired(_) => {}
        }
        // Their clients renew their sessions at the peer.
        let polls = self.relays.take_polls();
        effects.extend(polls.map(not_ready));
        self.detector.restart(now);
        effects.push(Effect::Event(Event::Retired { view }));
        if !may_end {
            self.probe(now, effects);
        }
    }

    /// Whether the peer probably has the other role in this server's view. Such a peer must learn
    /// that this server retires.
    fn has_partner(&self) -> bool {
        match &self.role {
            Role::Starting(_) | Role::Retired(_) => false,
            Role::Primary(primary) => matches!(primary.mode, ReplicationMode::Replicated { .. }),
            Role::Backup(_) => true,
        }
    }

    /// Answers the probe of a retired peer.
    pub(super) fn probed_by_retired(&mut self, effects: &mut Vec<Effect<T>>) {
        if let Role::Retired(retired) = &mut self.role {
            retired.may_end = true;
        }
        effects.push(Effect::Introduction(self.introduction()));
    }

    /// Acts on a probe which found that the peer has retired from `view`, this server's own, or
    /// from a lower one.
    pub(super) fn peer_retired(
        &mut self,
        now: Now,
        theirs: Option<View>,
        view: View,
        effects: &mut Vec<Effect<T>>,
    ) {
        let is_alone = match &self.role {
            Role::Primary(primary) => matches!(primary.mode, ReplicationMode::Standalone { .. }),
            _ => false,
        };
        if is_alone {
            return self.detector.back_off(now);
        }
        if theirs == Some(view) {
            // The peer has made no later view, so this server's state is current, which confirms
            // it.
            self.detector.satisfy(now);
        }
        self.peer_is_dead(now, FailureCause::Retired, effects);
    }
}

impl<T> Primary<T> {
    /// Whether the backup has acknowledged everything and all answers have left. A standalone
    /// primary has nothing outstanding, unless it syncs its peer.
    fn owes_nothing(&self) -> bool {
        match &self.mode {
            ReplicationMode::Standalone { sync, .. } => sync.is_none(),
            ReplicationMode::Replicated { queue, waiting } => {
                queue.is_followed() && queue.len() == 0 && waiting.is_empty()
            }
        }
    }
}

fn not_ready<T>(to: T) -> Effect<T> {
    let result = Err(Refusal::NotReady);
    Effect::Reply(Reply { to, result })
}
