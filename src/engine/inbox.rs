//! A driver's end of its inbox for clients' requests, and how much of it makes a round.

use std::time::Duration;

use tokio::sync::mpsc;

use super::requests::FromClient;
use crate::machine::Machine;

/// The maximum number of inputs before a driver replicates: about 100 us of work, so that the first
/// of many requests does not wait for the last.
pub(super) const MAX_ROUND: usize = 256;

/// How often a driver yields before it acts on a timeout. A message that has arrived passes through
/// a few tasks on its way from the socket to the inbox.
pub(super) const YIELDS: usize = 8;

/// How long a driver [lingers](ClientInbox::may_linger). 1 ms: the resolution of Tokio's timers.
pub(super) const LINGER: Duration = Duration::from_millis(1);

/// The messages of clients, for either driver.
#[derive(Debug)]
pub(super) struct ClientInbox {
    receiver: mpsc::Receiver<FromClient>,
    /// The message that ended the last [`Self::wait`].
    arrived: Option<FromClient>,
}

impl ClientInbox {
    pub(super) const fn new(receiver: mpsc::Receiver<FromClient>) -> Self {
        let arrived = None;
        Self { receiver, arrived }
    }

    /// Waits for a message, and keeps it for [`Self::take`]. Returns false if all senders are gone.
    pub(super) async fn wait(&mut self) -> bool {
        self.arrived = self.receiver.recv().await;
        self.arrived.is_some()
    }

    /// Whether the only message is a request that just joins a queue. No grant depends on it until
    /// the lock is released, so the driver waits for more input before it replicates. The request
    /// then shares the replication of that release, and a handover takes one round trip, not two.
    pub(super) fn may_linger(&self, machine: &Machine) -> bool {
        let arrived = self.arrived.as_ref();
        arrived.is_some_and(|it| it.only_joins_queue(machine)) && self.receiver.is_empty()
    }

    /// Returns the next message, unless the round is full. `taken` counts the round's requests.
    pub(super) fn take(&mut self, taken: &mut usize) -> Option<FromClient> {
        if *taken >= MAX_ROUND {
            return None;
        }
        let arrived = self.arrived.take();
        let message = arrived.or_else(|| self.receiver.try_recv().ok())?;
        *taken += message.weight();
        Some(message)
    }
}
