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
//! Nearly every request is answered by its first attempt, and soon. That path has one timer, and
//! neither allocates nor reads the clock. All else is in [`attempts`].

mod attempts;
mod turns;

use std::convert::Infallible;
use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{FutureExt, ready};
use tokio::time::{Instant, timeout_at};

pub(super) use self::attempts::Attempts;
use super::error::{AttemptError, AttemptReport, ServerAttempts, Unavailable};
use super::server_list::ServerList;
use crate::config::ATTEMPT_TIMEOUT;
use crate::service::{Answer, Refusal, Request, Resource};
use crate::types::ServerId;

/// How long an operation may take.
#[derive(Debug, Clone, Copy)]
pub(super) struct TimeLimit {
    pub(super) after: Duration,
    pub(super) deadline: Instant,
    /// When it began, or resumed after a wait. It saves reading the clock.
    pub(super) now: Instant,
    /// The caller's own deadline, which no wait for a turn extends.
    latest: Option<Instant>,
}

impl TimeLimit {
    /// Begins now.
    pub(super) fn new(after: Duration) -> Self {
        let now = Instant::now();
        Self {
            after,
            deadline: now + clamp(after),
            now,
            latest: None,
        }
    }

    pub(super) fn between(now: Instant, deadline: Instant) -> Self {
        Self {
            after: deadline - now,
            deadline,
            now,
            latest: None,
        }
    }

    /// Ends with `outer` at the latest.
    pub(super) fn within(mut self, outer: Self) -> Self {
        self.latest = Some(outer.deadline);
        if outer.deadline <= self.deadline {
            (self.after, self.deadline) = (outer.after, outer.deadline);
        }
        self
    }

    /// Continues after a wait. The time counts anew from the last `progress` during it.
    pub(super) fn resume(&mut self, progress: Option<Instant>) {
        self.now = Instant::now();
        if let Some(progress) = progress {
            let extended = self.deadline.max(progress + clamp(self.after));
            self.deadline = extended.min(self.latest.unwrap_or(extended));
        }
    }
}

/// How soon a request is hedged and repeated.
#[derive(Debug, Clone, Copy)]
pub(super) struct Pace {
    /// How long a server may hold it. Silence counts from then on.
    pub(super) hold: Duration,
    /// How long a server may be silent before the next one is asked as well.
    pub(super) hedge_delay: Duration,
    /// How long it may be silent before it is asked again.
    pub(super) attempt_timeout: Duration,
    /// The pause after a failed attempt, on top of the backoff. Zero if a caller waits.
    pub(super) retry_pause: Duration,
    /// How long a server may be slow to reply or to accept, and is still not asked twice.
    pub(super) patience: Duration,
    /// From when on nothing is deferred to spare slow or full servers. None: nothing is deferred by
    /// more than half of the remaining time.
    pub(super) urgent_at: Option<Instant>,
}

impl Pace {
    const fn is_renewal(&self) -> bool {
        !self.retry_pause.is_zero()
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

impl ServerList {
    /// The error of a call that was never sent, because the requests before it had no answer.
    pub(super) fn unanswered(&self) -> AskError {
        let servers = self.all();
        let reports = ServerId::first(servers.len())
            .zip(servers)
            .map(|(id, server)| {
                ServerAttempts::none(id, server.addr.clone(), Some(AttemptError::NoAnswer))
            });
        AskError::Unanswered(FailedAttempts {
            report: AttemptReport::new(reports),
            may_have_happened: false,
        })
    }

    /// Asks in its turn until a server answers, or until `deadline`. The request begins at `now`.
    ///
    /// # Cancel safety
    ///
    /// Safe; but the request may be executed, or may have been. So are the methods below.
    pub(super) async fn ask(
        self: &Arc<Self>,
        request: &Request,
        now: Instant,
        deadline: Instant,
    ) -> Result<Answer, AskError> {
        let mut limit = TimeLimit::between(now, deadline);
        let _turn = self.turn(&mut limit).await?;
        self.send(request, &limit).await
    }

    /// Asks with a request that a server may `hold`. It follows when the clerk fails over.
    pub(super) async fn ask_held(
        self: &Arc<Self>,
        request: &Request,
        hold: Duration,
        deadline: Instant,
    ) -> Result<Answer, AskError> {
        expect_runtime();
        loop {
            let limit = TimeLimit::between(Instant::now(), deadline);
            let attempts = Attempts::new(self, request, self.pace(hold), limit);
            tokio::select! {
                biased;
                result = attempts.run() => return result,
                () = self.moved.notified() => {}
            }
        }
    }

    /// Asks for a caller that has its turn, or needs none.
    pub(super) async fn send(
        self: &Arc<Self>,
        request: &Request,
        limit: &TimeLimit,
    ) -> Result<Answer, AskError> {
        let Ok(result) = self
            .send_unless(request, limit, pending::<Infallible>)
            .await;
        result
    }

    /// As [`send`](Self::send), but errors when `event` happens. It watches for that only once the
    /// answer is late: nearly every answer comes before, and watching costs more than asking.
    pub(super) async fn send_unless<F: Future + Send>(
        self: &Arc<Self>,
        request: &Request,
        limit: &TimeLimit,
        event: impl FnOnce() -> F + Send,
    ) -> Result<Result<Answer, AskError>, F::Output> {
        let route = self.route();
        let first = pin!(
            route
                .as_ref()
                .map(|it| it.live.ask(request, limit.deadline))
        );
        let mut reply = None;
        if let Some(mut first) = first.as_pin_mut() {
            let late = limit.now + self.hedge_delay.min(ATTEMPT_TIMEOUT / 2);
            reply = Some(
                match timeout_at(late.min(limit.deadline), first.as_mut()).await {
                    Ok(Ok(answer)) => {
                        self.note_answer();
                        return Ok(Ok(answer));
                    }
                    Ok(Err(error)) => ready(Err(error)).boxed(),
                    Err(_) => first.boxed(),
                },
            );
        }
        Box::pin(async {
            let mut attempts = Attempts::new(self, request, self.pace(Duration::ZERO), *limit);
            if let Some((route, reply)) = route.as_ref().zip(reply) {
                attempts.take_over(route, reply);
            }
            tokio::select! {
                biased;
                event = event() => Err(event),
                result = attempts.run() => Ok(result.inspect(|_| self.note_answer())),
            }
        })
        .await
    }

    const fn pace(&self, hold: Duration) -> Pace {
        Pace {
            hold,
            hedge_delay: self.hedge_delay,
            attempt_timeout: ATTEMPT_TIMEOUT,
            retry_pause: Duration::ZERO,
            patience: Duration::ZERO,
            urgent_at: None,
        }
    }
}
