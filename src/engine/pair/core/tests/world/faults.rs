//! Crashes, pauses, and a network that loses messages.

use super::*;

impl World {
    /// Applies a command to a backup that its primary never sent.
    pub(in crate::engine::pair::core) fn corrupt(&mut self, server: ServerId) {
        let core = self.hosts[server.index()].core.as_mut().expect("it runs");
        let crate::engine::pair::core::Role::Backup(backup) = &mut core.role else {
            panic!("{server} is no backup");
        };
        let op = backup.machine.op();
        let mut other = Machine::new(OpNumber(op.0 - 1));
        other.apply(
            &crate::machine::Command::OpenSession {
                client: ClientId::from_u128(999),
                terms: None,
            },
            ServerId::A,
        );
        backup.machine = other;
    }

    /// SIGKILL: its messages are still in the network, those to it are lost.
    pub(in crate::engine::pair::core) fn halt(&mut self, server: ServerId) {
        self.hosts[server.index()].core = None;
        let life = self.hosts[server.index()].life;
        let lost: Vec<_> = self.wire.extract_if_to(server).into_iter().collect();
        for conn in 0..self.conns.len() {
            self.send(server, life, Message::Closed { conn });
        }
        for envelope in lost {
            self.bounce(&envelope);
        }
        for (relay, envelope) in self.relays_waiting_for(server) {
            let result = None;
            self.push(
                envelope,
                server,
                life,
                Message::RelayResult { relay, result },
            );
        }
    }

    /// The relays that were delivered to `server` and not answered, which fail with their
    /// connection. The world does not know them exactly, so it fails all; the core ignores unknown
    /// ones.
    fn relays_waiting_for(&self, server: ServerId) -> Vec<(RelayId, ServerId)> {
        let Some(core) = &self.hosts[server.peer().index()].core else {
            return Vec::new();
        };
        core.relays
            .callers()
            .map(|(relay, _)| (relay, server.peer()))
            .collect()
    }

    /// SIGTERM: it hands over, and continues until the test halts it.
    pub(in crate::engine::pair::core) fn end(&mut self, server: ServerId) {
        self.input(server, Input::End);
    }

    /// SIGSTOP.
    pub(in crate::engine::pair::core) fn stop(&mut self, server: ServerId) {
        self.hosts[server.index()].stopped = true;
    }

    /// SIGCONT: unread messages are read later, as the test delivers them.
    pub(in crate::engine::pair::core) fn wake(&mut self, server: ServerId) {
        self.hosts[server.index()].stopped = false;
    }

    /// Resets every stream and probe between the servers. Messages in flight are lost.
    pub(in crate::engine::pair::core) fn reset(&mut self) {
        let lost: Vec<_> = self.wire.drain(..).collect();
        for conn in 0..self.conns.len() {
            for server in ServerId::BOTH {
                let life = self.hosts[server.index()].life;
                self.send(server, life, Message::Closed { conn });
            }
        }
        for envelope in &lost {
            self.bounce(envelope);
        }
    }

    /// Loses all messages between the servers from now on, until both continue alone.
    pub(in crate::engine::pair::core) fn cut(&mut self) {
        self.is_cut = true;
        self.run(PEER_TIMEOUT * 2);
        for server in ServerId::BOTH {
            assert_eq!(self.role(server), RoleName::Standalone, "{server}");
        }
    }

    /// Ends the partition. Messages in flight are lost.
    pub(in crate::engine::pair::core) fn mend(&mut self) {
        self.is_cut = false;
        self.reset();
    }

    /// Ends the partition, and waits until the pair is whole.
    pub(in crate::engine::pair::core) fn heal(&mut self) {
        self.mend();
        self.run(PEER_TIMEOUT * 10);
    }

    /// Loses a message with its connection. The sender learns of that if it waits for an answer.
    fn bounce(&mut self, envelope: &Envelope) {
        let to = envelope.from;
        let from = envelope.to;
        let life = self.hosts[envelope.to.index()].life;
        let message = match &envelope.message {
            Message::Probe { probe, .. } | Message::Dismiss { probe, .. } => Message::ProbeResult {
                probe: *probe,
                result: ProbeResult::Broken,
            },
            Message::Relay { relay, .. } => Message::RelayResult {
                relay: *relay,
                result: None,
            },
            // The prober's connection breaks before it reads the answer.
            Message::ProbeResult { probe, .. } => {
                let result = ProbeResult::Broken;
                let message = Message::ProbeResult {
                    probe: *probe,
                    result,
                };
                return self.push(envelope.to, envelope.from, envelope.from_life, message);
            }
            Message::RelayResult { relay, .. } => {
                let message = Message::RelayResult {
                    relay: *relay,
                    result: None,
                };
                return self.push(envelope.to, envelope.from, envelope.from_life, message);
            }
            _ => return,
        };
        self.push(to, from, life, message);
    }

    /// Like [`Self::run`], but loses the matching messages, and all later ones on the same stream.
    pub(in crate::engine::pair::core) fn lose(
        &mut self,
        span: Duration,
        fits: impl Fn(&Envelope) -> bool,
    ) {
        let stuck = std::cell::RefCell::new(std::collections::BTreeSet::new());
        let is_lost = |envelope: &Envelope| {
            let (Message::Frame { conn, .. } | Message::Closed { conn }) = envelope.message else {
                return false;
            };
            let mut stuck = stuck.borrow_mut();
            if fits(envelope) {
                stuck.insert(conn);
            }
            matches!(envelope.message, Message::Frame { .. }) && stuck.contains(&conn)
        };
        self.run_but(span, is_lost);
    }
}

trait ExtractTo {
    fn extract_if_to(&mut self, server: ServerId) -> Vec<Envelope>;
}

impl ExtractTo for VecDeque<Envelope> {
    fn extract_if_to(&mut self, server: ServerId) -> Vec<Envelope> {
        let (gone, left) = self.drain(..).partition(|envelope| envelope.to == server);
        *self = left;
        gone.into()
    }
}
