//! The fast path of a numbered call, such as `lock`.
//!
//! Such a call occupies a turn and a number, and its reply must free both whether or not its caller
//! polls. So it is [`Driven`]. Nearly every call is answered before that needs a task, and until
//! then it is only a queued request and a channel for the reply: it has no timer and no boxed
//! future, which would cost a third more.

use std::mem;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::future::{BoxFuture, FutureExt as _, ready};

use super::failover::Reply;
use super::{AskError, CallPermit, NumberedCall, RetryPolicy, TimeLimit};
use crate::clerk::driven::Driven;
use crate::clerk::server_list::Route;
use crate::config::DRIVE_AFTER;
use crate::rpc::PendingReply;
use crate::service::{Answer, Request};

/// The answer, or the output of the event that made waiting for it pointless.
type Outcome<E> = Result<Result<Answer, AskError>, <E as Future>::Output>;

/// A call that is ready to be sent.
pub(in crate::clerk) struct Call<F> {
    pub(in crate::clerk) permit: CallPermit,
    pub(in crate::clerk) number: NumberedCall,
    pub(in crate::clerk) request: Request,
    pub(in crate::clerk) limit: TimeLimit,
    /// Returns an event that ends the call, and is watched only once the answer is late.
    pub(in crate::clerk) unless: F,
}

#[expect(clippy::large_enum_variant, reason = "the large one is the fast path")]
enum Stage<F, E: Future> {
    Queued {
        call: Call<F>,
        route: Route,
        reply: PendingReply,
        was_polled: bool,
    },
    Slow(BoxFuture<'static, Outcome<E>>),
    Over,
}

impl<F, E> Call<F>
where
    F: FnOnce() -> E + Send + Unpin + 'static,
    E: Future<Output: Send> + Send + 'static,
{
    /// Asks until a server answers.
    ///
    /// # Cancel safety
    ///
    /// Safe; but the request may be executed, or may have been.
    pub(in crate::clerk) fn send(self) -> impl Future<Output = Outcome<E>> {
        let (servers, TimeLimit { now, deadline, .. }) = (self.permit.servers(), self.limit);
        let late = RetryPolicy::call(servers.hedge_delay, deadline).first_attempt_late(now);
        let route = servers
            .route()
            .filter(|_| late.min(deadline) > now + DRIVE_AFTER);
        let queued = route.and_then(|route| Some((route.live.enqueue(&self.request)?, route)));
        Driven::unboxed(match queued {
            Some((reply, route)) => Stage::Queued {
                call: self,
                route,
                reply,
                was_polled: false,
            },
            None => self.slow(None),
        })
    }

    /// Continues with timers and failover, after the `first` attempt if that has been made.
    fn slow(self, first: Option<(Route, Reply<'static>)>) -> Stage<F, E> {
        Stage::Slow(Box::pin(async move {
            let (servers, _number) = (self.permit.servers(), self.number);
            let first = first.or_else(|| servers.first_attempt(&self.request, &self.limit));
            (servers.await_or_fail_over(&self.request, &self.limit, first, self.unless)).await
        }))
    }
}

impl<F, E> Future for Stage<F, E>
where
    F: FnOnce() -> E + Send + Unpin + 'static,
    E: Future<Output: Send> + Send + 'static,
{
    type Output = Outcome<E>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Outcome<E>> {
        let failed = match &mut *self {
            Self::Queued {
                call,
                route,
                reply,
                was_polled,
            } => match reply.poll_unpin(cx).map(|it| route.live.received(it)) {
                Poll::Ready(Ok(answer)) => {
                    call.permit.servers().note_answer();
                    return Poll::Ready(Ok(Ok(answer)));
                }
                Poll::Ready(Err(error)) => Some(error),
                // The task's first poll comes before the reply can be late, and starts the timers.
                Poll::Pending if mem::replace(was_polled, true) => None,
                Poll::Pending => return Poll::Pending,
            },
            Self::Slow(slow) => return slow.poll_unpin(cx),
            Self::Over => unreachable!("a stage is over only within this function"),
        };
        if let Self::Queued {
            call, route, reply, ..
        } = mem::replace(&mut *self, Self::Over)
        {
            let live = route.live.clone();
            let reply = match failed {
                Some(error) => ready(Err(error)).boxed(),
                None => reply.map(move |it| live.received(it)).boxed(),
            };
            *self = call.slow(Some((route, reply)));
        }
        self.poll(cx)
    }
}
