//! One call to the servers, and its failover.
//!
//! 1. [`ServerList::send`] sends the request to the server that answered last. Nearly always the
//!    reply comes soon, and the call is over: that path has one timer, and reads no clock.
//! 2. If that server fails, or is silent for the hedge delay, [`Attempts::run`] sends the same
//!    request to the next one. In a pair that is the backup, which relays the request to a live
//!    primary, or has taken over and executes it. It goes on until a reply or the deadline.
//! 3. The server that replies gets the next call first.
//!
//! Every attempt carries the same client, session and call number. So a server that has executed
//! an earlier one returns the recorded result, and the call runs at most once. A client cannot see
//! whether an unanswered attempt was executed, so an error says whether any of them may have been.
//!
//! [`policy`] decides when to ask which server, and [`attempts`] does the I/O.

mod attempts;
mod error;
mod policy;
mod time_limit;
mod turns;

use std::convert::Infallible;
use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{FutureExt, ready};
use tokio::time::{Instant, timeout_at};

pub(super) use self::attempts::Attempts;
pub(super) use self::error::{AskError, FailedAttempts, Overload};
pub(super) use self::policy::{LeaseState, RetryPolicy};
pub(super) use self::time_limit::{TimeLimit, clamp};
use super::driven::Driven;
pub(super) use super::driven::expect_runtime;
use super::server_list::ServerList;
use crate::service::{Answer, Request};

impl ServerList {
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
        let (servers, request) = (self.clone(), request.clone());
        let mut limit = TimeLimit::between(now, deadline);
        Driven::call(async move {
            let _turn = servers.turn(&mut limit).await?;
            servers.send(&request, &limit).await
        })
        .await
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
            let policy = RetryPolicy::call(self.hedge_delay, deadline).held_for(hold);
            let attempts = Attempts::new(self, request, policy, limit);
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
        let (route, policy) = (
            self.route(),
            RetryPolicy::call(self.hedge_delay, limit.deadline),
        );
        let first = pin!(
            route
                .as_ref()
                .map(|it| it.live.ask(request, limit.deadline))
        );
        let mut reply = None;
        if let Some(mut first) = first.as_pin_mut() {
            let late = policy.first_attempt_late(limit.now);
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
            let mut attempts = Attempts::new(self, request, policy, *limit);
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
}
