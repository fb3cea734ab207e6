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

mod attempt_log;
mod attempts;

use std::convert::Infallible;
use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{FutureExt, ready};
use tokio::time::{Instant, timeout_at};

use self::attempt_log::AttemptLog;
use self::attempts::{Attempt, Attempts};
use super::connection::Sent;
use super::error::{AttemptError, AttemptReport, Unavailable};
use super::server_list::{AttemptTimeouts, ServerList};
use crate::service::{Answer, Refusal, Request, Resource};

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
