//! The slow path of a request: hedging, retries and failover.
//!
//! - A server that has failed is asked again when its backoff, which all requests share, allows.
//!   Meanwhile the next one is asked, unless the cause was overload: all relay to the same leader.
//! - A silent server is not given up: after the hedge delay the next one is asked as well. The
//!   delay grows while hedges are in vain.
//! - What is deferred to spare slow or full servers happens at the latest when it is urgent.
//! - Connected servers come before those that need a dial. An unproven address, which was
//!   advertised and never reached, delays only others of its kind.
//! - An overdue attempt is repeated, but the first such attempt at each server is still awaited.

use std::future::pending;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::{Instant, sleep_until};

use super::{AskError, FailedAttempts, Overload, Pace, TimeLimit};
use crate::clerk::backoff::jittered;
use crate::clerk::connection::{Connection, Live};
use crate::clerk::error::{AttemptError, AttemptReport, ServerAttempts};
use crate::clerk::server_list::{Route, ServerList};
use crate::service::{Answer, Refusal, Request, Resource};
use crate::types::ServerId;

type Reply<'a> = BoxFuture<'a, Result<Answer, AttemptError>>;

/// The attempts of one request.
pub(in crate::clerk) struct Attempts<'a> {
    servers: &'a Arc<ServerList>,
    request: &'a Request,
    pace: Pace,
    limit: TimeLimit,
    tracks: Vec<Track>,
    /// Each with the index of its track.
    running: FuturesUnordered<BoxFuture<'a, (usize, Event<'a>)>>,
    /// No attempt begins earlier, at any server.
    paused_until: Instant,
    /// Whether an attempt that has ended may have been executed.
    may_have_happened: bool,
}

/// The attempts at one server.
struct Track {
    server: Arc<Connection>,
    state: State,
    /// Until when its running attempt delays those at other servers.
    hedge_at: Option<Instant>,
    was_overdue: bool,
    report: ServerAttempts,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// The next attempt may begin at this instant.
    Idle(Instant),
    Connecting,
    Sent,
}

enum Event<'a> {
    Connected(Result<Arc<Live>, AttemptError>),
    Replied(Arc<Live>, Result<Answer, AttemptError>),
    Overdue(Arc<Live>, Reply<'a>),
}

impl<'a> Attempts<'a> {
    pub(in crate::clerk) fn new(
        servers: &'a Arc<ServerList>,
        request: &'a Request,
        pace: Pace,
        limit: TimeLimit,
    ) -> Self {
        let mut attempts = Self {
            servers,
            request,
            pace,
            limit,
            tracks: Vec::new(),
            running: FuturesUnordered::new(),
            paused_until: limit.now,
            may_have_happened: false,
        };
        attempts.track_all();
        attempts
    }

    /// Continues the first attempt, which the fast path has sent.
    pub(super) fn take_over(&mut self, route: &Route, reply: Reply<'a>) {
        let index = self.track(&route.server).expect("more ids than servers");
        self.tracks[index].report.attempts += 1;
        self.await_reply(index, route.live.clone(), reply, self.limit.now);
    }

    /// Begins with the others, if a server has just `failed` another request.
    pub(in crate::clerk) fn avoiding(mut self, failed: Option<&Arc<Connection>>) -> Self {
        if let Some(index) = failed.and_then(|server| self.position(server)) {
            // If it is down, the others need time for an election, and a dial is wasted.
            let is_open = |track: &Track| track.server.open().is_some();
            let has_spare = !is_open(&self.tracks[index]) && self.tracks.iter().any(is_open);
            let pause = self.pace.retry_pause * if has_spare { 5 } else { 1 };
            self.tracks[index].state = State::Idle(self.limit.now + pause);
        }
        self
    }

    /// # Cancel safety
    ///
    /// Safe; but the request may be executed, or may have been.
    pub(in crate::clerk) async fn run(mut self) -> Result<Answer, AskError> {
        let deadline = self.limit.deadline;
        let last_retry = deadline - self.pace.hedge_delay.min(self.limit.after / 4);
        loop {
            let now = Instant::now();
            let is_final = |resource: Resource| resource.is_lasting() || now >= last_retry;
            let is_refused = self.overload().is_some_and(is_final);
            if now >= deadline || (is_refused && !self.is_sent()) {
                return Err(self.failed(now));
            }
            self.track_all();
            let wake = match self.next(now).filter(|_| !is_refused) {
                Some((at, index)) if at <= now => {
                    self.begin(index, now);
                    continue;
                }
                Some((at, _)) => at.min(deadline),
                None => deadline,
            };
            tokio::select! {
                biased;
                Some((index, event)) = self.running.next() => {
                    if let Some(answer) = self.handle(index, event)? {
                        return Ok(answer);
                    }
                }
                () = sleep_until(wake) => {}
            }
        }
    }

    /// The clerk may have discovered servers since the request began.
    fn track_all(&mut self) {
        for server in self.servers.all() {
            self.track(&server);
        }
    }

    fn position(&self, server: &Arc<Connection>) -> Option<usize> {
        let is_it = |track: &Track| Arc::ptr_eq(&track.server, server);
        self.tracks.iter().position(is_it)
    }

    /// Returns the index of a server's track, which it adds if needed. None if no id is left.
    fn track(&mut self, server: &Arc<Connection>) -> Option<usize> {
        self.position(server).or_else(|| {
            let id = ServerId::at(self.tracks.len()).ok()?;
            self.tracks.push(Track {
                server: server.clone(),
                state: State::Idle(self.limit.now),
                hedge_at: None,
                was_overdue: false,
                report: ServerAttempts::none(id, server.addr.clone(), None),
            });
            Some(id.index())
        })
    }

    /// Returns when to ask which server; none while attempts run at all of them.
    fn next(&self, now: Instant) -> Option<(Instant, usize)> {
        let first = self.position(&self.servers.preferred()).unwrap_or(0);
        let ranks = self.tracks.iter().enumerate().filter_map(|(index, track)| {
            let State::Idle(ready) = track.state else {
                return None;
            };
            let delays = |other: &&Track| track.server.is_unproven() || !other.server.is_unproven();
            let needs_dial = track.server.open().is_none();
            // A hedge is not worth a dial that will probably be refused, until time runs short.
            let is_futile = needs_dial && track.server.is_full(now);
            let reluctance = self.pace.attempt_timeout * u32::from(is_futile);
            let hedges = self.tracks.iter().filter(delays);
            let hedges = hedges.filter_map(|it| it.hedge_at);
            let hedges = hedges.map(|at| self.defer(at, at + reluctance));
            let at = hedges.fold(ready.max(self.paused_until).max(now), Instant::max);
            Some((at, track.report.attempts, needs_dial, index < first, index))
        });
        ranks.min().map(|(at, .., index)| (at, index))
    }

    /// Defers what is due `at` to spare the servers, but not beyond the time when it is urgent.
    fn defer(&self, at: Instant, until: Instant) -> Instant {
        let half_time = || at + (self.limit.deadline - at) / 2;
        at.max(until.min(self.pace.urgent_at.unwrap_or_else(half_time)))
    }

    /// How much longer than usual a dial is awaited, as a fleet queues for handshakes. But a sole
    /// address may be a load balancer, where another dial reaches another server.
    fn dial_patience(&self) -> Duration {
        self.pace.patience * u32::from(self.servers.given.len() > 1)
    }

    fn begin(&mut self, index: usize, now: Instant) {
        let track = &mut self.tracks[index];
        track.report.attempts += 1;
        track.enter(State::Connecting, now + self.pace.hedge_delay);
        let (servers, server) = (self.servers, track.server.clone());
        let patience = self.dial_patience();
        let connected = async move {
            let mut live = servers.connect(&server).await;
            if matches!(live, Err(AttemptError::NoConnection))
                && server.opens_within(patience).await
            {
                live = servers.connect(&server).await;
            }
            (index, Event::Connected(live))
        };
        self.running.push(connected.boxed());
    }

    fn await_reply(&mut self, index: usize, live: Arc<Live>, mut reply: Reply<'a>, sent: Instant) {
        let (pace, slowness) = (self.pace, self.tracks[index].server.slowness(sent));
        let (due, half) = (sent + pace.hold, pace.attempt_timeout / 2);
        // A slow server is probably overloaded, and a fleet's hedges and probes would keep it so.
        let late = due + pace.patience.max(2 * slowness.min(half));
        let hedge_at = self.defer(due + pace.hedge_delay, late);
        let overdue_at = self.defer(due + 2 * half, late + half);
        self.tracks[index].enter(State::Sent, hedge_at);
        let replied = async move {
            let overdue = async {
                sleep_until(overdue_at - half).await;
                live.probe(half).await;
                sleep_until(overdue_at).await;
            };
            tokio::select! {
                biased;
                reply = &mut reply => (index, Event::Replied(live, reply)),
                () = overdue => (index, Event::Overdue(live, reply)),
            }
        };
        self.running.push(replied.boxed());
    }

    /// Returns the answer or the error if the event ends the request.
    fn handle(&mut self, index: usize, event: Event<'a>) -> Result<Option<Answer>, AskError> {
        let now = Instant::now();
        match event {
            // Another server was dialled sooner, and its reply is not late yet.
            Event::Connected(Ok(_)) if self.tracks.iter().any(|it| it.is_awaited(now)) => {
                let track = &mut self.tracks[index];
                (track.state, track.hedge_at) = (State::Idle(now), None);
                track.report.attempts -= 1;
            }
            Event::Connected(Ok(live)) => {
                let (request, ends, sender) = (self.request, self.limit.deadline, live.clone());
                let reply = async move { sender.ask(request, ends).await };
                self.await_reply(index, live, reply.boxed(), now);
            }
            Event::Replied(live, Ok(answer)) => {
                self.answered(index, &live, now);
                return Ok(Some(answer));
            }
            Event::Replied(live, Err(AttemptError::Refused(refusal))) if is_final(refusal) => {
                self.answered(index, &live, now);
                self.end(index, refusal.into(), now);
                return Err(AskError::Refused(refusal, self.report()));
            }
            Event::Connected(Err(error)) | Event::Replied(_, Err(error)) => {
                self.retry(index, error, now)?;
            }
            Event::Overdue(live, reply) => {
                self.end(index, AttemptError::NoAnswer, now);
                if !mem::replace(&mut self.tracks[index].was_overdue, true) {
                    let late = reply.then(async move |reply| match reply {
                        Ok(_) => (index, Event::Replied(live, reply)),
                        Err(_) => pending().await,
                    });
                    self.running.push(late.boxed());
                }
            }
        }
        Ok(None)
    }

    fn answered(&self, index: usize, live: &Arc<Live>, now: Instant) {
        let Track { server, report, .. } = &self.tracks[index];
        let has_moved = self.servers.prefer(server, live);
        // After a refusal, another server may lead.
        if has_moved
            || report
                .last
                .as_ref()
                .is_some_and(|it| it.overload().is_none())
        {
            // A relayed renewal is good enough until the rest of the fleet has renewed too.
            self.servers
                .refresh_after(jittered(12 * self.pace.retry_pause));
        } else if self.pace.hold.is_zero() {
            server.note_slow(now, now - self.limit.now);
        }
    }

    /// Schedules the retry of a failed attempt. Errors if a retry is no use.
    fn retry(&mut self, index: usize, error: AttemptError, now: Instant) -> Result<(), AskError> {
        let Track { server, report, .. } = &self.tracks[index];
        // Whoever rejects the client at an unproven address may be a stranger.
        let permanent = error.permanent().filter(|_| !server.is_unproven());
        let (mut retry_at, pause) = (server.retry_at(now), jittered(self.pace.retry_pause));
        match error {
            AttemptError::NoConnection => retry_at = now,
            _ if error.is_connection_limit() => {
                let patience = self.dial_patience() * u32::from(!self.running.is_empty());
                retry_at = self.defer(retry_at + pause, retry_at + patience);
            }
            // A dial costs as much as several requests.
            AttemptError::Dial(_) if self.running.is_empty() => retry_at += 6 * pause,
            AttemptError::Dial(_) => retry_at += self.dial_patience().max(6 * pause),
            _ if error.overload().is_some() => self.paused_until = retry_at + pause,
            _ => self.paused_until = now + pause,
        }
        // Longer than a brief election: it may have been removed, and know the members.
        if error == Refusal::NotReady.into() && report.attempts % 8 == 2 {
            self.servers.learn_from(server);
        }
        let is_old = matches!(error, AttemptError::Outdated(_));
        self.end(index, error, retry_at);
        // An old server speaks only for itself.
        let may_answer = |track: &Track| {
            use AttemptError::{Dial, NoConnection, NotAMember, Outdated};
            match track.report.last {
                Some(Outdated(_) | NotAMember) => false,
                // A watch of a prefix can make do with the old one.
                Some(Dial(_) | NoConnection) => {
                    !matches!(self.request, Request::Watch(it) if it.scope.has_waiters())
                }
                _ => true,
            }
        };
        let permanent = permanent.filter(|_| !is_old || !self.tracks.iter().any(may_answer));
        let is_new = !self.is_binding() && !self.tracks.iter().any(|it| it.server.was_connected());
        let report = is_new.then(|| self.report().report);
        let permanent = permanent.or_else(|| report?.final_tls_refusal(now - self.limit.now));
        permanent.map_or(Ok(()), |reason| {
            Err(AskError::Permanent {
                reason,
                may_have_happened: self.is_uncertain(),
            })
        })
    }

    fn end(&mut self, index: usize, error: AttemptError, retry_at: Instant) {
        self.may_have_happened |= self.is_binding() && error.may_have_executed();
        let track = &mut self.tracks[index];
        (track.state, track.hedge_at) = (State::Idle(retry_at), None);
        if matches!(error, AttemptError::Refused(_) | AttemptError::Busy) {
            track.report.refused = Some(error.clone());
        }
        track.report.last = Some(error);
    }

    /// Whether an attempt may have been executed, or may still be.
    fn is_uncertain(&self) -> bool {
        self.may_have_happened || (self.is_sent() && self.is_binding())
    }

    fn is_sent(&self) -> bool {
        self.tracks.iter().any(|it| it.state == State::Sent)
    }

    /// Whether an unanswered attempt matters to the caller. A surplus session does not.
    const fn is_binding(&self) -> bool {
        !matches!(self.request, Request::OpenSession { .. })
    }

    /// What the servers have too many of, if that is why the request was not executed.
    fn overload(&self) -> Option<Resource> {
        let last = || self.tracks.iter().map(|it| it.report.last.as_ref());
        // Each server has its own limit of connections. A renewal waits for one to become free.
        let is_shut_out = !self.pace.is_renewal()
            && last().flatten().any(AttemptError::is_connection_limit)
            && last()
                .all(|it| matches!(it, Some(AttemptError::Dial(_) | AttemptError::NoConnection)));
        let refused = last().flatten().find_map(AttemptError::overload);
        let resource = refused.or_else(|| is_shut_out.then_some(Resource::Connections));
        resource.filter(|_| !self.may_have_happened)
    }

    fn failed(&self, now: Instant) -> AskError {
        let millis = u64::try_from((now - self.limit.now).as_millis());
        let after = Duration::from_millis(millis.unwrap_or(u64::MAX));
        match self.overload().filter(|_| !self.is_uncertain()) {
            Some(resource) => AskError::Overloaded(Overload { resource, after }),
            None => AskError::Unanswered(self.report()),
        }
    }

    fn report(&self) -> FailedAttempts {
        let reports = self.tracks.iter().map(|track| {
            let mut report = track.report.clone();
            report.last = match track.state {
                State::Idle(_) => report.last,
                // The attempt before says more.
                State::Connecting => report.last.or(Some(AttemptError::NoConnection)),
                State::Sent => Some(AttemptError::NoAnswer),
            };
            report
        });
        FailedAttempts {
            report: AttemptReport::new(reports),
            may_have_happened: self.is_uncertain(),
        }
    }
}

impl Track {
    fn is_awaited(&self, now: Instant) -> bool {
        self.state == State::Sent && self.hedge_at > Some(now)
    }

    fn enter(&mut self, state: State, hedge_at: Instant) {
        use AttemptError::{NoAnswer, NoConnection};
        let was_silent = matches!(
            (&self.report.last, state),
            (Some(NoAnswer), _) | (Some(NoConnection), State::Connecting)
        );
        (self.state, self.hedge_at) = (state, (!was_silent).then_some(hedge_at));
    }
}

/// Whether another attempt cannot help.
const fn is_final(refusal: Refusal) -> bool {
    use Refusal::{GivenUp, InvalidName, NoLease, Owned, UnknownSession};
    matches!(
        refusal,
        UnknownSession | GivenUp | InvalidName(_) | Owned | NoLease
    )
}
