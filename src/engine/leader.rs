//! The logic that a pair's primary and a Raft leader share: planning requests, timing sessions and
//! retentions, and holding polls and watches until they have an answer.
//!
//! A request that changes the state takes two steps. First, `Leader::plan` detects duplicates,
//! checks limits and ownership, and returns the command to propose, without changing the machine.
//! Once that command is applied, `Leader::applied` processes the outcome and returns the answer.
//! Other commands may be applied between the two steps. So the machine checks again everything that
//! must hold when a command takes effect, including duplicates.
//!
//! `Leader::expired` returns a command that closes each expired session. Until that command is
//! applied, nothing renews the session, and its polls wait.
//!
//! No step may take long, because a slow leader is taken for dead, and its successor repeats the
//! step. So expiries, the ends of large sessions and a new leader's retention timers come in steps.
//! Its own commands must not fill the way to its peers either: see `upkeep.rs`.
//!
//! The leader's state is not replicated. A new leader counts every session as renewed, and resumes
//! each retention from its last replicated time. So a failover never ends a lease or a retention
//! early.
//!
//! The leader is pure: the caller passes in `now`, and gets plans, commands and answers.

mod abandoned;
mod broken;
mod deadlines;
mod entries;
mod event;
mod in_flight;
mod journal;
mod last_seen;
mod leases;
mod limits;
mod plan;
mod polls;
mod quotas;
mod reads;
mod record_reserve;
mod reported;
mod retention_timer;
mod retentions;
mod session_ends;
mod sessions;
#[cfg(test)]
mod tests;
mod upkeep;
mod watches;

use std::time::Duration;

pub(crate) use self::event::Expiries;
pub use self::event::{LeaderEvent, SessionOwner};
use self::in_flight::CallsInFlight;
use self::last_seen::LastSeen;
use self::leases::Leases;
use self::limits::UsageWatermark;
pub(crate) use self::limits::limit_usage;
pub(crate) use self::plan::{Plan, PlanContext};
pub(crate) use self::polls::Poll;
use self::polls::Polls;
pub use self::quotas::{QuotaTable, Usage};
pub(crate) use self::reads::poll_answer;
use self::reported::ReportedGrants;
pub(crate) use self::retentions::{Retentions, grant};
use self::session_ends::SessionEnds;
use self::sessions::current_lease;
#[cfg(test)]
pub(crate) use self::tests::Moments;
#[cfg(test)]
pub(crate) use self::upkeep::MAX_UPKEEP_COMMANDS;
pub(crate) use self::upkeep::UpkeepRoom;
use self::watches::{Hold, Watches};
use super::{Now, Via};
use crate::config::Limits;
use crate::machine::{Command, Machine, Outcome};
use crate::service::{Answer, CallId, Refusal, Request, Resource};
use crate::types::{Lease, Seq, ServerId, SessionId, View};

/// What a leader knows in addition to the machine. `T` is where the answer to a request goes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Leader<T> {
    last_seen: LastSeen,
    leases: Leases,
    /// The timers after which the gateway's silent waiters count as dead: see `abandoned.rs`.
    waits: Leases,
    session_ends: SessionEnds,
    in_flight: CallsInFlight,
    reported: ReportedGrants,
    retentions: Retentions,
    polls: Polls<T>,
    watches: Watches<T>,
    /// The sessions with new notifications since polls were last answered.
    notified: Vec<SessionId>,
    /// The session in which a break found no room, and since when: see `broken.rs`.
    unacknowledged: Option<(Now, SessionId)>,
    /// What was last reported about limits.
    watermark: UsageWatermark,
}

/// A request that is not answered yet, how it came, and where its answer goes.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct PendingRequest<T> {
    pub(crate) to: T,
    pub(crate) via: Via,
    pub(crate) request: Request,
}

/// What has expired.
#[derive(Debug)]
pub(crate) struct Expired {
    /// The commands to propose, in this order.
    pub(crate) commands: Vec<Command>,
    /// The event to report, if the commands are applied at once.
    pub(crate) event: Option<LeaderEvent>,
}

impl<T> Leader<T> {
    /// Creates a leader, which counts every session of `machine` as just seen.
    pub(crate) fn new(machine: &Machine, session_time_to_live: Duration, now: Now) -> Self {
        let mut leases = Leases::default();
        let mut others = Vec::new();
        for (number, info) in machine.sessions() {
            match current_lease(machine, number, info) {
                Some(lease) => leases.begin(number, lease, now),
                None => others.push(number),
            }
        }
        let mut leader = Self {
            last_seen: LastSeen::new(others.into_iter(), now, session_time_to_live),
            leases,
            waits: Leases::default(),
            session_ends: SessionEnds::default(),
            in_flight: CallsInFlight::default(),
            reported: ReportedGrants::new(machine),
            retentions: Retentions::new(machine, now),
            polls: Polls::new(),
            watches: Watches::new(),
            notified: Vec::new(),
            unacknowledged: None,
            watermark: UsageWatermark::default(),
        };
        for (session, _) in machine.sessions() {
            leader.begin_wait(now, machine, session);
        }
        leader
    }

    /// Notes that a session has new notifications, so that its poll is answered.
    fn notify(&mut self, session: SessionId) {
        self.notified.push(session);
    }

    /// Applies a command, and notes which polls and watches it concerns.
    pub(crate) fn apply(
        &mut self,
        machine: &mut Machine,
        command: &Command,
        issuer: ServerId,
    ) -> Outcome {
        let mut changes = Vec::new();
        let notify = |session| self.notified.push(session);
        let outcome = machine.apply_and_report(command, issuer, notify, |name, touched| {
            if !self.watches.is_empty() {
                changes.push((name.clone(), touched));
            }
        });
        for (name, touched) in changes {
            self.watches.record(machine, &name, touched);
        }
        outcome
    }

    /// Processes a command that `machine` has just applied, and returns the answer for its caller.
    pub(crate) fn applied(
        &mut self,
        now: Now,
        machine: &Machine,
        view: View,
        command: &Command,
        outcome: Outcome,
    ) -> Result<Answer, Refusal> {
        self.in_flight.end(command);
        match command {
            Command::OpenSession { terms, .. } => {
                let lease = terms.as_ref().map(|terms| terms.lease);
                if let Outcome::Opened(session) = outcome {
                    return Ok(self.opened(now, machine, view, session, lease));
                }
            }
            Command::CloseSession { session, .. } => self.forget(*session),
            Command::Expire { session, .. } => match machine.session(*session) {
                None => self.forget(*session),
                // A call from the session's client was applied before the `Expire`, so the session
                // stays open and its timer restarts.
                Some(_) => self.begin(now, machine, *session),
            },
            Command::Retain { id, acquired, .. } => {
                self.retentions.settled(*id, *acquired);
                if outcome == Outcome::Call(true) {
                    self.retained(now, machine, id, *acquired);
                }
            }
            Command::Break { name, token, .. }
                if outcome == Outcome::Refused(Refusal::Overloaded(Resource::Broken)) =>
            {
                return Err(self.refuse_break(now, machine, name, *token));
            }
            // The broken lock has no retention left, so its retention timer is not needed.
            Command::Break { token, .. } if machine.retention(*token).is_none() => {
                self.retentions.end(*token);
            }
            Command::Acquire { id, .. } | Command::AcquireWith { id, .. } => {
                if id.client.is_stateless() {
                    self.reported.note_acquire(machine, id);
                    // The acquire may have made the session a waiter or a holder, and time spent
                    // waiting for a slow disk must not count as the client's silence. A failed
                    // renewal is ignored, because an `Expire` in flight has no effect after this
                    // call.
                    let _ = self.note_seen(now, machine, id.client, id.session);
                } else if !self.adjust_lease(now, machine, id) {
                    return Err(Refusal::Interrupted);
                }
            }
            Command::Release { id, acquired, .. } => {
                self.adjust_lease(now, machine, id);
                // The session may count as a waiter from here on: it may have released its last
                // lock, or this release may be the fence that follows its first acquire.
                if id.client.is_stateless() {
                    self.begin_wait(now, machine, id.session);
                    self.reported.note_release(machine, id, *acquired);
                }
            }
            Command::Call { .. }
            | Command::SetValue { .. }
            | Command::Break { .. }
            | Command::Elapse { .. }
            | Command::Clock { .. }
            | Command::Tick { .. }
            | Command::RaiseTokens { .. } => {}
        }
        answer(outcome)
    }

    /// Starts the timer of a retention.
    fn retained(&mut self, now: Now, machine: &Machine, id: &CallId, acquired: Seq) {
        if let Some(token) = grant(machine, id, acquired) {
            self.retentions.begin(token, machine, now);
        }
    }

    /// Returns the commands for all that has expired by now: they close the sessions of silent
    /// clients, and then replicate or end as many retentions as have `room`.
    pub(crate) fn expired(&mut self, now: Now, machine: &Machine, room: UpkeepRoom) -> Expired {
        self.leases.assert_invariants();
        self.retentions.assert_invariants();
        self.polls.assert_invariants();
        let mut commands = self.session_ends.take_due(now, machine);
        let mut silent = self.last_seen.take_silent(now);
        silent.extend(self.leases.take_expired(now, |_| 1));
        commands.extend(silent.into_iter().filter_map(|session| {
            let seen = machine.session(session)?.next_seq;
            let expire = Command::Expire { session, seen };
            self.session_ends.admit(now, machine, session, expire)
        }));
        // The releases below must follow the `Expire` commands. A release counts as a call of its
        // session, and `Expire` has no effect if the session has made a call since it was planned.
        if let Some((_, session)) = self.unacknowledged.take() {
            commands.extend(self.acknowledge_broken(machine, session));
        }
        commands.extend(self.release_abandoned(now, machine));
        let room = room.after(commands.len());
        commands.extend(self.retentions.take_due(now, machine, room));
        let mut expiries = Expiries::default();
        for command in &commands {
            expiries.note(machine, command);
        }
        let event = expiries.into_event();
        Expired { commands, event }
    }

    /// Returns the commands to propose before a handover, so that the next leader continues each
    /// retention from now.
    pub(crate) fn checkpoint(&self, now: Now, machine: &Machine) -> Vec<Command> {
        self.retentions.checkpoint(now, machine)
    }

    /// Forgets a command that could not be proposed, and restarts the timer that waited for it.
    #[cfg(feature = "quorum")]
    pub(crate) fn restart(&mut self, now: Now, machine: &Machine, command: &Command) {
        self.in_flight.end(command);
        match command {
            Command::Expire { session, .. } => self.begin(now, machine, *session),
            Command::Elapse { token, .. } => self.retentions.begin(*token, machine, now),
            Command::Retain { id, acquired, .. } => self.retentions.settled(*id, *acquired),
            Command::OpenSession { .. }
            | Command::Call { .. }
            | Command::Acquire { .. }
            | Command::AcquireWith { .. }
            | Command::SetValue { .. }
            | Command::Release { .. }
            | Command::Break { .. }
            | Command::CloseSession { .. }
            | Command::Clock { .. }
            | Command::Tick { .. }
            | Command::RaiseTokens { .. } => {}
        }
    }

    /// Makes a poll wait. Returns the session's earlier poll, if one was waiting.
    pub(crate) fn park(&mut self, now: Now, poll: Poll<T>, lease: Lease) -> Option<Poll<T>> {
        self.polls.insert(poll, lease, now)
    }

    /// Removes the polls that the last commands have notifications for.
    ///
    /// A later command may have removed a notification, as a release does for its grant. That poll
    /// keeps waiting, because a clerk pauses after an empty answer.
    pub(crate) fn take_notified_polls(&mut self, machine: &Machine) -> Vec<Poll<T>> {
        let mut polls = Vec::new();
        for session in std::mem::take(&mut self.notified) {
            let Some(since) = self.polls.revision_of(session) else {
                continue;
            };
            if machine.session(session).is_none() || machine.has_notifications(session, since) {
                polls.extend(self.polls.take(session));
            }
        }
        polls
    }

    /// Removes a poll that has waited long enough.
    pub(crate) fn pop_due_poll(&mut self, now: Now) -> Option<Poll<T>> {
        self.polls.pop_due(now)
    }

    /// Removes all polls, because they must report a new view.
    pub(crate) fn take_polls(&mut self) -> impl Iterator<Item = Poll<T>> + use<T> {
        std::mem::replace(&mut self.polls, Polls::new()).into_all()
    }

    /// Makes a watch wait.
    pub(crate) fn hold(&mut self, hold: Hold, pending: PendingRequest<T>) {
        self.watches.hold(hold, pending);
    }

    /// Removes a watch that the last commands have updates for. The answer is safe once those
    /// commands are committed.
    pub(crate) fn pop_woken_watch(
        &mut self,
        machine: &Machine,
    ) -> Option<(PendingRequest<T>, Answer)> {
        self.watches.pop_woken(machine)
    }

    /// Removes a watch that has waited long enough. The answer must be confirmed like a read.
    pub(crate) fn pop_due_watch(
        &mut self,
        now: Now,
        machine: &Machine,
    ) -> Option<(PendingRequest<T>, Answer)> {
        self.watches.pop_due(now, machine)
    }

    /// Gives up the timers of all retentions, because this server no longer leads.
    pub(crate) fn take_timers(&mut self) -> Retentions {
        std::mem::take(&mut self.retentions)
    }

    /// Removes all polls and watches, because this server no longer leads.
    pub(crate) fn into_polls(self) -> impl Iterator<Item = PendingRequest<T>> {
        let polls = self.polls.into_all().map(Poll::into_request);
        polls.chain(self.watches.into_waiting())
    }

    /// Extends all leases by a pause of this server, during which renewals lay unread. Call this
    /// before any input that follows the pause, or a lease which that input renews is extended too.
    pub(crate) fn discount_pause(&mut self, pause: Duration) {
        self.leases.extend_all(pause);
        self.waits.extend_all(pause);
        self.session_ends.discount_pause(pause);
    }

    /// Counts every lease as renewed, because no renewal could be confirmed here until now.
    pub(crate) fn renew_all(&mut self, now: Now) {
        self.leases.renew_all(now);
        self.waits.renew_all(now);
    }

    /// Makes up for an `outage` of the majority that has just ended.
    #[cfg(feature = "quorum")]
    pub(crate) fn discount_outage(&mut self, outage: Duration, now: Now) {
        self.leases.discount_outage(outage, now);
        self.waits.discount_outage(outage, now);
    }

    /// Returns the event to report about limits after a command was applied, or refused for lack of
    /// a resource.
    pub(crate) fn note_usage(
        &mut self,
        machine: &Machine,
        limits: &Limits,
        refused: Option<Resource>,
    ) -> Option<LeaderEvent> {
        self.watermark.note(machine, limits, refused)
    }

    /// When [`Self::expired`] may return something. Read all renewals that have arrived before
    /// then.
    pub(crate) fn next_expiry(&self, room: UpkeepRoom) -> Now {
        let sweep = self.last_seen.next_sweep();
        let broken = self.unacknowledged.map(|(since, _)| since);
        let leases = self.leases.next_due();
        let waits = self.waits.next_due();
        let ends = self.session_ends.next_due();
        let due = [leases, waits, ends, self.retentions.next_due(room), broken];
        due.into_iter().flatten().fold(sweep, Now::min)
    }

    /// When the leader must be called next, if nothing happens earlier.
    pub(crate) fn next_wake(&self, room: UpkeepRoom) -> Now {
        let expiry = self.next_expiry(room);
        self.next_hold_end().map_or(expiry, |end| end.min(expiry))
    }

    /// When the next poll or watch has waited long enough.
    pub(crate) fn next_hold_end(&self) -> Option<Now> {
        let due = [self.polls.next_due(), self.watches.next_due()];
        due.into_iter().flatten().min()
    }
}

/// Converts an outcome to the answer for the command's caller.
fn answer(outcome: Outcome) -> Result<Answer, Refusal> {
    match outcome {
        Outcome::Call(answer) => Ok(Answer::Call(answer)),
        Outcome::Acquired(acquired) => Ok(Answer::Acquired(acquired)),
        Outcome::Refused(refusal) => Err(refusal),
        Outcome::Opened(_) | Outcome::Dropped(_) | Outcome::Noted => Ok(Answer::Done),
    }
}
