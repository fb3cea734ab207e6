//! One request to the servers, with all its attempts.
//!
//! Every attempt carries the same ids. So a server that has executed an earlier one returns its
//! result again. A client cannot see whether an unanswered attempt was executed; an error says
//! whether any of them may have been.
//!
//! A server at a limit refuses. Most limits do not pass by waiting, so the refusal is final once no
//! other attempt can still be executed. Calls in flight do pass, so that refusal is retried. But no
//! retry begins so late that the deadline may find it unanswered: its caller would learn that the
//! call may have happened, although every answer says that it has not.
//!
//! Only the caller's deadline ends a request. An overdue attempt is repeated, but the first such
//! attempt at each server is still awaited: the server may just be slow.
//!
//! Nearly every request is answered by its first attempt, and soon. That path is short: one timer,
//! and one allocation, which tells whether the attempt was sent.

use std::convert::Infallible;
use std::future::pending;
use std::mem;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt, ready};
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::attempt_log::AttemptLog;
use super::connection::{Connection, Sent};
use super::error::{AttemptError, AttemptReport, Unavailable};
use super::failover::{Failover, Step};
use super::server_list::ServerList;
use crate::config::DIAL_TIMEOUT;
use crate::service::{Answer, Refusal, Request, Resource};
use crate::types::ServerId;

/// How long servers may take to answer.
#[derive(Debug, Clone, Copy)]
pub(super) struct AttemptTimeouts {
    /// How long a server may be silent before the next one is asked as well.
    pub(super) hedge_delay: Duration,
    /// How long it may be silent before it is asked again, on a new connection.
    pub(super) attempt_timeout: Duration,
}

/// How long an operation may take.
#[derive(Debug, Clone, Copy)]
pub(super) struct TimeLimit {
    pub(super) after: Duration,
    pub(super) deadline: Instant,
}

impl TimeLimit {
    /// Begins now.
    pub(super) fn new(after: Duration) -> Self {
        Self {
            after,
            deadline: Instant::now() + clamp(after),
        }
    }
}

/// Returns at most a year. The clock overflows if [`Duration::MAX`] is added to it.
pub(super) fn clamp(duration: Duration) -> Duration {
    duration.min(Duration::from_hours(365 * 24))
}

/// Panics outside a Tokio runtime, and says who needs one: Tokio's own panic does not.
#[track_caller]
pub(super) fn expect_runtime() {
    assert!(
        tokio::runtime::Handle::try_current().is_ok(),
        "a Clerk is used outside a Tokio runtime: call it from #[tokio::main], from a task, or in \
         Runtime::block_on"
    );
}

/// Why [`ServerList::ask`] has no answer.
#[derive(Debug, Clone)]
pub(super) enum AskError {
    /// To ask again is no use: the list mixes clusters, or access is denied.
    Permanent {
        reason: Unavailable,
        may_have_happened: bool,
    },
    /// A server refused, and will always refuse.
    Refused(Refusal, FailedAttempts),
    /// The servers are at a limit. No attempt has been or will be executed.
    Overloaded(Overload),
    /// No answer came in time.
    Unanswered(FailedAttempts),
}

/// What the servers have too many of.
#[derive(Debug, Clone, Copy)]
pub(super) struct Overload {
    pub(super) resource: Resource,
    /// How long the request was tried.
    pub(super) after: Duration,
}

/// The attempts of a request that failed.
#[derive(Debug, Clone)]
pub(super) struct FailedAttempts {
    pub(super) report: AttemptReport,
    /// Whether one of them may have been executed.
    pub(super) may_have_happened: bool,
}

impl AskError {
    /// Whether an attempt may have been executed.
    pub(super) const fn may_have_happened(&self) -> bool {
        match self {
            Self::Permanent {
                may_have_happened, ..
            } => *may_have_happened,
            Self::Refused(_, attempts) | Self::Unanswered(attempts) => attempts.may_have_happened,
            Self::Overloaded(_) => false,
        }
    }

    /// The error for the user, who waited for `after`.
    pub(super) fn unavailable(self, after: Duration) -> Unavailable {
        match self {
            Self::Permanent { reason, .. } => reason,
            Self::Overloaded(Overload { resource, after }) => {
                Unavailable::Overloaded { after, resource }
            }
            Self::Refused(_, attempts) | Self::Unanswered(attempts) => Unavailable::Unanswered {
                after,
                attempts: attempts.report,
            },
        }
    }

    /// The error of a call that needed the answer before it could be sent itself.
    pub(super) fn before_the_call(self) -> Self {
        let may_have_happened = false;
        match self {
            Self::Refused(_, attempts) | Self::Unanswered(attempts) => {
                Self::Unanswered(FailedAttempts {
                    may_have_happened,
                    ..attempts
                })
            }
            Self::Permanent { reason, .. } => Self::Permanent {
                reason,
                may_have_happened,
            },
            Self::Overloaded(_) => self,
        }
    }
}

impl FailedAttempts {
    /// The attempts of a caller that waited for another one's request: none. `last` is the error to
    /// report of each server.
    pub(super) fn none(servers: &ServerList, last: Option<&AttemptError>) -> Self {
        let mut log = AttemptLog::default();
        for server in servers.all() {
            log.add(&server);
        }
        for server in log.servers.iter_mut() {
            server.last = last.cloned();
        }
        log.report()
    }
}

/// How [`ServerList::ask_unless`] ends.
#[derive(Debug)]
pub(super) enum AskOutcome<E> {
    Ended(Result<Answer, AskError>),
    /// The event happened first.
    Interrupted(E),
}

/// How an attempt ends.
type Ended = Result<Answer, AttemptError>;

impl ServerList {
    /// Asks until one of the servers answers, or until `deadline`. The request begins at `now`.
    ///
    /// # Cancel safety
    ///
    /// Safe; but the request may be executed, or may have been.
    pub(super) fn ask(
        &self,
        request: &Request,
        now: Instant,
        deadline: Instant,
    ) -> impl Future<Output = Result<Answer, AskError>> + Send {
        self.ask_within(self.timeouts, request, now, deadline)
    }

    /// Asks, as [`ask`](Self::ask) does, with other timeouts.
    ///
    /// # Cancel safety
    ///
    /// Safe; but the request may be executed, or may have been.
    pub(super) async fn ask_within(
        &self,
        timeouts: AttemptTimeouts,
        request: &Request,
        now: Instant,
        deadline: Instant,
    ) -> Result<Answer, AskError> {
        let never = pending::<Infallible>();
        match self
            .ask_unless(timeouts, request, now, deadline, never)
            .await
        {
            AskOutcome::Ended(result) => result,
            AskOutcome::Interrupted(never) => match never {},
        }
    }

    /// Asks, as [`ask_within`](Self::ask_within) does, and stops when `event` happens.
    ///
    /// It polls `event` only once the answer is late, by [`AttemptTimeouts::hedge_delay`]: nearly
    /// every answer comes before that, and watching costs more than asking.
    ///
    /// # Cancel safety
    ///
    /// Safe; but the request may be executed, or may have been.
    pub(super) async fn ask_unless<E>(
        &self,
        timeouts: AttemptTimeouts,
        request: &Request,
        now: Instant,
        deadline: Instant,
        event: impl Future<Output = E> + Send,
    ) -> AskOutcome<E> {
        expect_runtime();
        if let Err(clusters) = self.clusters.check_mix().await {
            return AskOutcome::Ended(Err(AskError::Permanent {
                reason: Unavailable::MixedClusters(clusters),
                may_have_happened: false,
            }));
        }
        let server = self.preferred();
        let sent = Arc::<Sent>::default();
        let mut first = pin!(server.ask(request, deadline, &sent));
        let mut soon = timeouts.hedge_delay.min(timeouts.attempt_timeout);
        // A server may hold a poll for long, but not the dial before it.
        if soon > self.timeouts.hedge_delay && !server.is_open() {
            soon = self.timeouts.hedge_delay;
        }
        let reply = match timeout_at(deadline.min(now + soon), first.as_mut()).await {
            Ok(Ok(answer)) => return AskOutcome::Ended(Ok(answer)),
            Ok(Err(error)) => ready(Err(error)).boxed(),
            Err(_) => first.boxed(),
        };
        let mut attempts = Attempts::new(self, timeouts, request, (&server, now), deadline);
        attempts.take_over(Attempt {
            server: attempts.failover.first(),
            begun: now,
            sent: sent.clone(),
            reply,
        });
        let late = async {
            tokio::select! {
                biased;
                event = event => AskOutcome::Interrupted(event),
                result = attempts.run() => AskOutcome::Ended(result),
            }
        };
        Box::pin(late).await
    }
}

/// The attempts of a request whose first one was not answered soon.
struct Attempts<'a> {
    servers: &'a ServerList,
    timeouts: AttemptTimeouts,
    request: &'a Request,
    begun: Instant,
    deadline: Instant,
    /// When the last attempt may begin if servers are overloaded.
    last_retry: Instant,
    failover: Failover,
    log: AttemptLog,
    running: FuturesUnordered<BoxFuture<'a, (Attempt<'a>, Option<Ended>)>>,
}

/// One attempt at one server.
struct Attempt<'a> {
    server: ServerId,
    begun: Instant,
    sent: Arc<Sent>,
    reply: BoxFuture<'a, Ended>,
}

impl<'a> Attempts<'a> {
    /// `first`: where and when the first attempt was made. Another server may be preferred by now.
    fn new(
        servers: &'a ServerList,
        timeouts: AttemptTimeouts,
        request: &'a Request,
        first: (&Arc<Connection>, Instant),
        deadline: Instant,
    ) -> Self {
        let (first, begun) = first;
        let mut log = AttemptLog::default();
        // The first one may no longer be a member.
        for server in servers.all().iter().chain([first]) {
            log.add(server);
        }
        let server = log.id_of(first).expect("there are more ids than servers");
        let mut failover = Failover::new(server, timeouts.hedge_delay);
        for server in log.servers.iter() {
            failover.add(server.connection.is_unproven(), begun);
        }
        let step = failover.next(begun);
        debug_assert_eq!(step, Step::Try(server));
        Self {
            servers,
            timeouts,
            request,
            begun,
            deadline,
            last_retry: deadline - timeouts.hedge_delay.min((deadline - begun) / 4),
            failover,
            log,
            running: FuturesUnordered::new(),
        }
    }

    async fn run(mut self) -> Result<Answer, AskError> {
        loop {
            let now = Instant::now();
            let is_refused = self.is_refused(now);
            if now >= self.deadline || (is_refused && self.log.is_certain()) {
                return Err(self.failed(now));
            }
            self.add_discovered(now);
            let step = if is_refused {
                Step::Wait
            } else {
                self.failover.next(now)
            };
            let wake = match step {
                Step::Try(server) => {
                    self.begin(server, now);
                    continue;
                }
                Step::WaitUntil(at) => at.min(self.deadline),
                Step::Wait => self.deadline,
            };
            let Some((server, ended)) = self.next_ended(wake).await else {
                continue;
            };
            let log = &self.log.servers[server];
            match ended {
                Ok(answer) => {
                    self.answered_by(server);
                    return Ok(answer);
                }
                // Whoever rejects the client at an unproven address may be a stranger.
                Err(error)
                    if !log.connection.is_unproven()
                        && let Some(reason) = error.permanent() =>
                {
                    return Err(self.given_up(server, reason));
                }
                Err(AttemptError::Refused(refusal)) if is_final(refusal) => {
                    self.answered_by(server);
                    self.log.end(server, refusal.into());
                    self.log.end_outstanding();
                    return Err(AskError::Refused(refusal, self.log.report()));
                }
                Err(error) => {
                    // It may have been removed, and know who the members are now.
                    if error == Refusal::NotReady.into() && log.refused.is_none() {
                        self.servers.refresh_from(&log.connection);
                    }
                    self.failover.failed(server, Instant::now());
                    self.log.end(server, error);
                }
            }
        }
    }

    /// Adds the servers that the clerk has discovered since the request began.
    fn add_discovered(&mut self, now: Instant) {
        for server in self.servers.all() {
            if self.log.add(&server) {
                self.failover.add(server.is_unproven(), now);
            }
        }
    }

    fn answered_by(&self, server: ServerId) {
        let first = &self.log.servers[self.failover.first()];
        let connection = &self.log.servers[server].connection;
        self.servers.prefer(&first.connection, connection);
        let has_failed = first
            .last
            .as_ref()
            .is_some_and(|it| it.overload().is_none());
        if has_failed || server != self.failover.first() {
            self.servers.refresh_from(connection);
        }
    }

    /// Whether servers are overloaded and no further attempt is made.
    fn is_refused(&self, now: Instant) -> bool {
        let resource = self.log.overload();
        resource.is_some_and(|resource| resource.is_lasting() || now >= self.last_retry)
    }

    fn failed(mut self, now: Instant) -> AskError {
        self.log.end_outstanding();
        match self.log.overload() {
            Some(resource) => AskError::Overloaded(Overload {
                resource,
                after: whole_millis(now - self.begun),
            }),
            None => AskError::Unanswered(self.log.report()),
        }
    }

    /// Ends after `server` has said why the request can have no answer.
    fn given_up(mut self, server: ServerId, reason: Unavailable) -> AskError {
        self.log.servers[server].outstanding = None;
        self.log.end_outstanding();
        AskError::Permanent {
            reason,
            may_have_happened: self.log.may_have_happened,
        }
    }

    fn begin(&mut self, server: ServerId, now: Instant) {
        let connection = self.log.servers[server].connection.clone();
        let (request, deadline, sent) = (self.request, self.deadline, Arc::<Sent>::default());
        self.take_over(Attempt {
            server,
            begun: now,
            sent: sent.clone(),
            reply: async move { connection.ask(request, deadline, &sent).await }.boxed(),
        });
    }

    fn take_over(&mut self, attempt: Attempt<'a>) {
        self.log.begin(attempt.server, attempt.sent.clone());
        let dial = self.servers.timeouts.hedge_delay;
        let until = attempt.begun + dial.min(self.timeouts.attempt_timeout);
        self.run_until(attempt, until);
    }

    fn run_until(&self, mut attempt: Attempt<'a>, until: Instant) {
        let until = until.min(self.deadline);
        let running = async move {
            let ended = timeout_at(until, &mut attempt.reply).await;
            (attempt, ended.ok())
        };
        self.running.push(running.boxed());
    }

    /// Waits until something happens to an attempt, or until `wake`. Returns it if it has ended.
    async fn next_ended(&mut self, wake: Instant) -> Option<(ServerId, Ended)> {
        if self.running.is_empty() {
            sleep_until(wake).await;
            return None;
        }
        let (attempt, ended) = timeout_at(wake, self.running.next()).await.ok()??;
        let server = attempt.server;
        Some((server, ended.or_else(|| self.check_on(attempt).map(Err))?))
    }

    /// Lets an unanswered attempt run on, or returns its error if it is time to repeat it.
    fn check_on(&mut self, mut attempt: Attempt<'a>) -> Option<AttemptError> {
        let (now, limit) = (Instant::now(), self.timeouts.attempt_timeout);
        let log = &mut self.log.servers[attempt.server];
        let Some(sent_at) = attempt.sent.at(attempt.begun) else {
            // The connection repeats its dial by itself.
            if now >= attempt.begun + DIAL_TIMEOUT {
                log.last = Some(AttemptError::NoConnection);
            }
            self.failover.stalled(attempt.server);
            self.run_until(attempt, now + limit);
            return None;
        };
        if now < self.deadline.min(sent_at + limit) {
            self.run_until(attempt, sent_at + limit);
            return None;
        }
        let error = attempt.sent.give_up();
        if !mem::replace(&mut log.was_overdue, true) {
            let late = async move {
                match (&mut attempt.reply).await {
                    Ok(answer) => (attempt, Some(Ok(answer))),
                    Err(_) => pending().await,
                }
            };
            self.running.push(late.boxed());
        }
        Some(error)
    }
}

/// Drops the digits that nobody reads.
fn whole_millis(duration: Duration) -> Duration {
    Duration::from_millis(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
}

/// Whether another attempt cannot help.
const fn is_final(refusal: Refusal) -> bool {
    use Refusal::{GivenUp, InvalidName, NoLease, Owned, UnknownSession};
    matches!(
        refusal,
        UnknownSession | GivenUp | InvalidName(_) | Owned | NoLease
    )
}
