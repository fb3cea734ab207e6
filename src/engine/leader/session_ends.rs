//! Paces the ends of large sessions.
//!
//! One command ends a session, and frees all its locks in one step, at each server. Several such
//! steps in a row would look like a dead server, whose successor would then repeat them. So each
//! entry that ends uses up some time, and a large session ends only when that time has passed.
//! [`MAX_SESSION_ENTRIES`](crate::config::MAX_SESSION_ENTRIES) limits the single step.
//!
//! No series of smaller commands could replace that one. A new leader would count the session as
//! renewed, and its client could then rely on locks that are gone.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use super::Now;
use crate::machine::{Command, Machine};
use crate::types::SessionId;

/// A session with at most this many queue entries never waits. 32: a step or a round has 256
/// sessions, which then have fewer entries than a burst.
pub(super) const FEW_ENTRIES: usize = 32;

/// The time that an entry uses up. 10 us: several times what it costs with the longest name, so the
/// servers have most of their time for other clients.
const TIME_PER_ENTRY: Duration = Duration::from_micros(10);

/// How much time may be used up in advance. 100 ms: 10,000 entries end without a wait.
const BURST: Duration = Duration::from_millis(100);

/// The ends of sessions that wait for their turn.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct SessionEnds {
    /// When the time has passed that earlier ends have used up.
    busy_until: Now,
    /// Each session with the command that ends it, the oldest first.
    deferred: VecDeque<(SessionId, Command)>,
    /// The sessions among them whose clients have asked to close them, and may ask again.
    closing: BTreeSet<SessionId>,
}

impl SessionEnds {
    /// Returns the `command` that ends `session`, if it may be proposed now. Otherwise
    /// [`Self::take_due`] returns it later.
    pub(super) fn admit(
        &mut self,
        now: Now,
        machine: &Machine,
        session: SessionId,
        command: Command,
    ) -> Option<Command> {
        let entries = machine.queue_entries_of(session);
        if entries <= FEW_ENTRIES {
            return Some(command);
        }
        if self.deferred.is_empty() && self.turn() <= now {
            self.use_up(now, entries);
            return Some(command);
        }
        if !matches!(command, Command::CloseSession { .. }) || self.closing.insert(session) {
            self.deferred.push_back((session, command));
        }
        None
    }

    /// Returns the deferred commands whose turn has come.
    pub(super) fn take_due(&mut self, now: Now, machine: &Machine) -> Vec<Command> {
        let mut commands = Vec::new();
        while self.turn() <= now
            && let Some((session, command)) = self.deferred.pop_front()
        {
            self.closing.remove(&session);
            self.use_up(now, machine.queue_entries_of(session));
            commands.push(command);
        }
        commands
    }

    /// When the next deferred command is due.
    pub(super) fn next_due(&self) -> Option<Now> {
        (!self.deferred.is_empty()).then(|| self.turn())
    }

    /// Does not count a pause of this server, which the last end may have caused, as time for
    /// other clients.
    pub(super) fn discount_pause(&mut self, pause: Duration) {
        if !self.deferred.is_empty() {
            self.busy_until = self.busy_until.after(pause);
        }
    }

    fn turn(&self) -> Now {
        Now(self.busy_until.0.saturating_sub(BURST))
    }

    fn use_up(&mut self, now: Now, entries: usize) {
        let time = TIME_PER_ENTRY * u32::try_from(entries).unwrap_or(u32::MAX);
        self.busy_until = self.busy_until.max(now).after(time);
    }
}
