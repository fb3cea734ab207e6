//! The slow path of a request: hedging, retries and failover.

use std::future::pending;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::attempt_log::AttemptLog;
use super::{AskError, AttemptTimeouts, Overload};
use crate::clerk::connection::{Connection, Sent};
use crate::clerk::error::{AttemptError, Unavailable};
use crate::clerk::failover::{Failover, Step};
use crate::clerk::server_list::ServerList;
use crate::config::DIAL_TIMEOUT;
use crate::service::{Answer, Refusal, Request};
use crate::types::ServerId;

/// How an attempt ends.
type Ended = Result<Answer, AttemptError>;

/// The attempts of a request whose first one was not answered soon.
pub(super) struct Attempts<'a> {
    servers: &'a ServerList,
    timeouts: AttemptTimeouts,
    request: &'a Request,
    begun: Instant,
    deadline: Instant,
    /// When the last attempt may begin if servers are overloaded.
    last_retry: Instant,
    pub(super) failover: Failover,
    log: AttemptLog,
    running: FuturesUnordered<BoxFuture<'a, (Attempt<'a>, Option<Ended>)>>,
}

/// One attempt at one server.
pub(super) struct Attempt<'a> {
    pub(super) server: ServerId,
    pub(super) begun: Instant,
    pub(super) sent: Arc<Sent>,
    pub(super) reply: BoxFuture<'a, Ended>,
}

impl<'a> Attempts<'a> {
    /// `first`: where and when the first attempt was made. Another server may be preferred by now.
    pub(super) fn new(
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

    pub(super) async fn run(mut self) -> Result<Answer, AskError> {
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

    pub(super) fn take_over(&mut self, attempt: Attempt<'a>) {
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
