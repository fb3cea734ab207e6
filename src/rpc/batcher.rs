//! Sends the requests that are ready as one tarpc request.
//!
//! Most of the cost of a call is per message: tarpc's bookkeeping, wake-ups and system calls. So
//! callers queue their requests, and the connection's task sends whatever it finds. It never waits
//! for more, nor for an earlier batch. A lone request travels as its own method, such as `lock`,
//! and several as `batch`.
//!
//! A caller that gives up affects no other. Its request is left out if it is still queued, and a
//! batch is cancelled when its last caller has gone.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::task::{self, Poll};

use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use postcard::experimental::serialized_size;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tarpc::client::stub::Stub as _;
use tarpc::context::Context;
use tarpc::{ChannelError, trace};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot};
use tracing::Span;

use super::{Checked, Failure, unhurried};
use crate::config::MAX_REQUEST_BYTES;
use crate::service::{
    Answer, Answers, BATCHES_SINCE, Class, Envelope, Fits, MAX_BATCH_REQUESTS, Refusal, Request,
    sole_answer,
};
use crate::transport::Stream;

/// The maximum size of the requests of a batch, in bytes. The rest of the frame is for tarpc.
const MAX_BATCH_BYTES: usize = MAX_REQUEST_BYTES - 128;

/// What the server replied, or why there is no reply.
pub(crate) type Reply = Result<Result<Answer, Refusal>, Failure>;

type Queued = (Request, oneshot::Sender<Reply>);

/// The reply to a queued request. Dropping it gives the request up.
#[derive(Debug)]
pub(crate) struct PendingReply(oneshot::Receiver<Reply>);

impl Future for PendingReply {
    type Output = Reply;

    fn poll(mut self: Pin<&mut Self>, cx: &mut task::Context<'_>) -> Poll<Reply> {
        let reply = self.0.poll_unpin(cx);
        reply.map(|it| it.unwrap_or(Err(Failure::Disconnected)))
    }
}

/// The client of a connection that carries clients' requests. Cheap to clone.
#[derive(Debug)]
pub struct Batcher<E: Envelope> {
    stub: Checked<E, E::Response>,
    queue: mpsc::Sender<Queued>,
    version: u16,
}

impl<E: Envelope> Batcher<E> {
    /// Creates a client on a stream whose preface has agreed on `version`. Messages beyond
    /// `max_in_flight` wait.
    ///
    /// The future transfers the bytes. It ends with the connection, or with the last client.
    pub fn over(
        stream: Stream,
        version: u16,
        max_in_flight: usize,
    ) -> (
        Self,
        impl Future<Output = Result<(), ChannelError<io::Error>>> + Send,
    )
    where
        E: Serialize,
        E::Response: DeserializeOwned,
    {
        let (stub, dispatch) = Checked::over(stream, max_in_flight);
        let (queue, queued) = mpsc::channel(max_in_flight);
        let mut sending = send_batches(stub.clone(), queued).boxed().fuse();
        let mut dispatch = dispatch.boxed();
        let running = poll_fn(move |cx| {
            let _ = sending.poll_unpin(cx);
            let ended = dispatch.poll_unpin(cx);
            if ended.is_ready() {
                // A server that stops sends its last answers together with the end of the stream.
                let _ = pin!(tokio::task::unconstrained(&mut sending)).poll(cx);
            }
            ended
        });
        (
            Self {
                stub,
                queue,
                version,
            },
            running,
        )
    }

    /// The stub for the other methods of the service.
    #[must_use]
    pub fn stub(&self) -> Checked<E, E::Response> {
        self.stub.clone()
    }

    /// Whether the future that transfers the bytes is gone, with the connection or its runtime.
    pub(crate) fn has_ended(&self) -> bool {
        self.queue.is_closed()
    }

    /// The version of the protocol on the connection.
    #[must_use]
    pub const fn version(&self) -> u16 {
        self.version
    }

    /// Sends a request, and waits for the reply without a time limit. `context` is for a request
    /// that cannot share a batch. That includes one within a trace, as a message has one trace id.
    ///
    /// # Errors
    ///
    /// [`Failure`] if there is no reply.
    ///
    /// # Cancel safety
    ///
    /// Safe; but the request may be executed.
    pub async fn ask(&self, request: Request, context: impl FnOnce() -> Context) -> Reply {
        if !self.may_batch(&request) {
            return self.ask_alone(request, context()).boxed().await;
        }
        let (to, reply) = oneshot::channel();
        // Boxed, so that the future of every call stays small.
        let late = match self.queue.try_send((request, to)) {
            Err(TrySendError::Full(queued)) => Some(self.queue.send(queued).map(drop).boxed()),
            Ok(()) | Err(TrySendError::Closed(_)) => None,
        };
        if let Some(late) = late {
            late.await;
        }
        PendingReply(reply).await
    }

    /// Queues a request for the next batch; none if it travels alone, or the queue is full.
    pub(crate) fn enqueue(&self, request: &Request) -> Option<PendingReply> {
        let (to, reply) = self.may_batch(request).then(oneshot::channel)?;
        self.queue.try_send((request.clone(), to)).ok()?;
        Some(PendingReply(reply))
    }

    fn may_batch(&self, request: &Request) -> bool {
        self.version >= BATCHES_SINCE.max(request.since())
            && request.class() == Class::Small
            && !is_traced()
    }

    /// Sends a request as a message of its own.
    pub(crate) async fn ask_alone(&self, request: Request, context: Context) -> Reply {
        let fits = request.fits();
        // A method names the span in a trace, but only a batch returns all about a queue entry.
        let message = match request {
            Request::Show { .. } | Request::List { .. } | Request::FindEntry { .. }
                if self.version >= BATCHES_SINCE =>
            {
                E::batch(vec![request])
            }
            Request::LongPoll {
                client,
                session,
                since,
                view,
            } if self.version < BATCHES_SINCE => E::single(Request::Poll {
                client,
                session,
                since,
                view,
            }),
            request => E::single(request),
        };
        let response = self.stub.call(context, message).await?;
        checked(fits, sole_answer(E::answers(response)))
    }
}

impl<E: Envelope> Clone for Batcher<E> {
    fn clone(&self) -> Self {
        Self {
            stub: self.stub(),
            queue: self.queue.clone(),
            version: self.version,
        }
    }
}

fn is_traced() -> bool {
    let span = Span::current();
    !span.is_none() && trace::Context::try_from(&span).is_ok_and(|it| !it.trace_id.is_none())
}

fn checked(fits: Fits, answer: Result<Answer, Refusal>) -> Reply {
    match answer {
        Ok(answer) if !fits(&answer) => Err(Failure::Disconnected),
        answer => Ok(answer),
    }
}

/// Sends what is queued, until the last client is gone.
async fn send_batches<E: Envelope>(
    stub: Checked<E, E::Response>,
    mut queue: mpsc::Receiver<Queued>,
) {
    let (mut ready, mut in_flight) = (Vec::new(), FuturesUnordered::new());
    let (mut answered, mut has_yielded) = (VecDeque::new(), false);
    poll_fn(|cx| {
        while let Poll::Ready(count) = queue.poll_recv_many(cx, &mut ready, usize::MAX) {
            if count == 0 {
                return Poll::Ready(());
            }
        }
        if has_yielded {
            ready.retain(|(_, to)| !to.is_closed());
            let mut rest = ready.drain(..);
            while rest.len() > 0 {
                let length = batch_length(rest.as_slice());
                let batch = rest.by_ref().take(length).map(|(request, to)| {
                    let fits = request.fits();
                    (request, (fits, to))
                });
                let (requests, callers) = batch.unzip();
                in_flight.push(send(&stub, requests, callers).boxed());
            }
        }
        while let Poll::Ready(Some(replies)) = in_flight.poll_next_unpin(cx) {
            answered.push_back(replies);
        }
        // Only some, so that their callers' next requests leave before the other callers run.
        // Otherwise all calls move as one, and each side waits while the other one works.
        answered.drain(..answered.len().div_ceil(4));
        // Tokio may run this task right after the first caller, before others that are ready.
        has_yielded = !ready.is_empty() || !answered.is_empty();
        if has_yielded {
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    })
    .await;
}

/// How many of these requests fit into the next batch.
fn batch_length(ready: &[Queued]) -> usize {
    if ready.len() == 1 {
        return 1;
    }
    let mut bytes = 0;
    let fitting = ready
        .iter()
        .take(MAX_BATCH_REQUESTS)
        .take_while(|(request, _)| {
            bytes += serialized_size(request).unwrap_or(MAX_BATCH_BYTES);
            bytes <= MAX_BATCH_BYTES
        });
    fitting.count().max(1)
}

async fn send<E: Envelope>(
    stub: &Checked<E, E::Response>,
    requests: Vec<Request>,
    mut callers: Vec<(Fits, oneshot::Sender<Reply>)>,
) -> Option<Replies> {
    let abandoned = async {
        for (_, to) in &mut callers {
            to.closed().await;
        }
    };
    let message = <[_; 1]>::try_from(requests).map_or_else(E::batch, |[lone]| E::single(lone));
    let response = tokio::select! {
        biased;
        response = stub.call(unhurried(), message) => response,
        () = abandoned => return None,
    };
    let answers = match response.map(E::answers) {
        Ok(answers) if answers.len() != callers.len() => Err(Failure::Disconnected),
        answers => answers.map_err(Failure::from),
    };
    Some(Replies { callers, answers })
}

/// What came of a batch. Its callers get it when this is dropped, so also if the connection ends.
struct Replies {
    callers: Vec<(Fits, oneshot::Sender<Reply>)>,
    answers: Result<Answers, Failure>,
}

impl Drop for Replies {
    fn drop(&mut self) {
        let callers = self.callers.drain(..);
        match &mut self.answers {
            Ok(answers) => {
                for ((fits, to), answer) in callers.zip(answers.drain(..)) {
                    let _ = to.send(checked(fits, answer));
                }
            }
            Err(failure) => callers.for_each(|(_, to)| drop(to.send(Err(failure.clone())))),
        }
    }
}
