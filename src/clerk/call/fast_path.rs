//! The first attempt of a call with a sequence number, such as `lock`.
//!
//! Nearly every call gets its reply within [`DRIVE_AFTER`]. Until then the call is only a queued
//! request and a channel for the reply: a timer and a boxed future would cost a third more. After
//! an error or that time, the call moves to the slow path, which has the timers and the failover.
//!
//! A call holds an in-flight permit and a sequence number. The reply must free both even if the
//! caller has stopped polling, so the call is [`Driven`].

use std::mem;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::future::{BoxFuture, FutureExt as _, ready};

use super::driven::{Driven, started};
use super::failover::Reply;
use super::server_list::Route;
use super::{AskError, CallPermit, NumberedCall, RetryPolicy, TimeLimit};
use crate::config::DRIVE_AFTER;
use crate::rpc::PendingReply;
use crate::service::{Answer, Request};

/// The answer, or the output of the event that aborted the call.
type Outcome<E> = Result<Result<Answer, AskError>, <E as Future>::Output>;

/// A call that is ready to be sent. All its attempts send the same `request`.
pub(in crate::clerk) struct Call<F> {
    pub(in crate::clerk) permit: CallPermit,
    pub(in crate::clerk) number: NumberedCall,
    pub(in crate::clerk) request: Request,
    pub(in crate::clerk) limit: TimeLimit,
    /// Returns an event that aborts the call, such as a lost lease. Only the slow path watches it.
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

/// A call that has been sent.
struct Sent<F, E: Future>(Stage<F, E>);

impl<F, E: Future> Drop for Sent<F, E> {
    fn drop(&mut self) {
        // The slow path does the same for a call that is dropped later.
        if let Stage::Queued { call, .. } = &self.0 {
            call.permit.servers().check_health();
        }
    }
}

impl<F, E> Call<F>
where
    F: FnOnce() -> E + Send + Unpin + 'static,
    E: Future<Output: Send> + Send + 'static,
{
    /// Sends the request, and retries it until a server replies or the time limit ends. On an open
    /// connection, the request is on its way when this function returns.
    ///
    /// # Cancel safety
    ///
    /// Safe; but the request may be executed, or may have been.
    pub(in crate::clerk) fn send(self) -> impl Future<Output = Outcome<E>> {
        self.send_and(|_| {})
    }

    /// Like [`send`](Self::send), and shows the outcome to `note`, even if nobody polls the call.
    ///
    /// # Cancel safety
    ///
    /// As for `send`.
    pub(in crate::clerk) fn send_and(
        self,
        note: impl FnOnce(&Outcome<E>) + Send + 'static,
    ) -> impl Future<Output = Outcome<E>> {
        let servers = self.permit.servers();
        let TimeLimit { now, deadline, .. } = self.limit;
        let late = RetryPolicy::call(servers.hedge_delay, deadline).first_attempt_late(now);
        // The fast path has no timer. So it is used only if no hedge, probe or deadline is due
        // before `Driven` polls the call again.
        let route = servers
            .route()
            .filter(|_| late.min(deadline) > now + DRIVE_AFTER);
        let queued = route.and_then(|route| Some((route.live.enqueue(&self.request)?, route)));
        let sent = Sent(match queued {
            Some((reply, route)) => Stage::Queued {
                call: self,
                route,
                reply,
                was_polled: false,
            },
            None => Stage::Slow(started(self.slow(None))),
        });
        Driven::unboxed(sent.inspect(note))
    }

    /// Moves the call to the slow path, with the `first` attempt if the fast path has sent one.
    fn slow(self, first: Option<(Route, Reply<'static>)>) -> BoxFuture<'static, Outcome<E>> {
        Box::pin(async move {
            // The sequence number stays incomplete until the last attempt has ended, so that the
            // servers keep the call's result.
            let servers = self.permit.servers();
            let _number = self.number;
            let first = first.or_else(|| servers.first_attempt(&self.request, &self.limit));
            servers
                .await_or_fail_over(&self.request, &self.limit, first, self.unless)
                .await
        })
    }
}

impl<F, E> Future for Sent<F, E>
where
    F: FnOnce() -> E + Send + Unpin + 'static,
    E: Future<Output: Send> + Send + 'static,
{
    type Output = Outcome<E>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Outcome<E>> {
        let failed = match &mut self.0 {
            Stage::Queued {
                call,
                route,
                reply,
                was_polled,
            } => match reply.poll_unpin(cx).map(|it| route.live.received(it)) {
                Poll::Ready(Ok(answer)) => {
                    call.permit.servers().note_answer();
                    self.0 = Stage::Over;
                    return Poll::Ready(Ok(Ok(answer)));
                }
                Poll::Ready(Err(error)) => Some(error),
                // A second poll without a reply moves the call to the slow path, which has the
                // timers. `Driven` makes that poll within `DRIVE_AFTER`.
                Poll::Pending if mem::replace(was_polled, true) => None,
                Poll::Pending => return Poll::Pending,
            },
            Stage::Slow(slow) => return slow.poll_unpin(cx),
            Stage::Over => unreachable!("a call was polled after its end"),
        };
        if let Stage::Queued {
            call, route, reply, ..
        } = mem::replace(&mut self.0, Stage::Over)
        {
            let live = route.live.clone();
            let reply = match failed {
                Some(error) => ready(Err(error)).boxed(),
                None => reply.map(move |it| live.received(it)).boxed(),
            };
            self.0 = Stage::Slow(call.slow(Some((route, reply))));
        }
        self.poll(cx)
    }
}
