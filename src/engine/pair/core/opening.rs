//! The wait of a pair that has formed empty.
//!
//! The race: both servers restart while a holder works. The new pair knows nothing of its lock, and
//! would grant it to a standby at once. So it opens no session until holders of the lost state have
//! learned of the loss from their next renewal, and have had the time to stop.
//!
//! No message carries the wait. Each server times it by itself, from when it gets an unused state,
//! so a takeover keeps it.

use std::time::Duration;

use super::{Core, Effect, Event, Now};
use crate::machine::Machine;
use crate::service::Request;
use crate::types::UnixTime;

/// How long a new pair opens no session. 5 s: with the default lease, a renewal comes within 2.5 s,
/// and `lockc run` then gives its command a grace period of 2 s.
pub(super) const OPENING_WAIT: Duration = Duration::from_secs(5);

impl<T> Core<T> {
    /// Begins the wait, if this server has just got an unused state. Two servers on one machine
    /// are for trials and tests, and do not wait.
    pub(super) fn begin_opening_wait(&mut self, now: Now, effects: &mut Vec<Effect<T>>) {
        if self.settings.peer_is_remote
            && self.opens_at.is_none()
            && self.machine().is_some_and(is_unused)
        {
            self.opens_at = Some(now.after(OPENING_WAIT));
            effects.push(Effect::Event(Event::AwaitsOldHolders));
        }
    }

    /// The rest of the wait. A backup that has joined late stops waiting when its primary does.
    pub(super) fn opens_in(&self, now: Now) -> Option<Duration> {
        let opens_at = self.opens_at.filter(|at| now < *at)?;
        is_unused(self.machine()?).then(|| opens_at.since(now))
    }

    /// Whether `request` must be refused because of the wait.
    pub(super) fn is_premature(&self, now: Now, request: &Request) -> bool {
        matches!(request, Request::OpenSession { .. }) && self.opens_in(now).is_some()
    }
}

/// Whether no session was ever opened. A primary sets the clock before it opens the first one.
pub(super) fn is_unused(machine: &Machine) -> bool {
    machine.clock() == UnixTime(0) && machine.clients() == 0 && machine.locks() == 0
}
