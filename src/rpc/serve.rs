//! Answers the requests of a connection.
//!
//! Each connection has one task. It does not spawn handlers, but polls them itself, in the order of
//! their requests. So requests reach the engine in order, and answers that are ready together share
//! a write.

mod admission;
mod idle;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::io;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::task::{Context, Poll};

use futures::future::{Abortable, poll_fn};
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, SinkExt as _, StreamExt as _};
use serde::Serialize;
use tarpc::server::{BaseChannel, Serve, TrackedRequest};
use tarpc::{ChannelError, ClientMessage, RequestName, Response, ServerError};
use tokio_util::sync::CancellationToken;
use tracing::Instrument as _;

use self::admission::Gated;
pub(crate) use self::admission::{AdmissionControl, PendingRequests};
pub(crate) use self::idle::Idle;
use super::ServerTransport;
use super::framing::Incoming;
use super::stub::THROTTLED;

/// What a message costs its server until it is answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cost {
    /// It has this many requests.
    Requests(usize),
    /// It has one request, whose answer may be large. A connection executes one such at a time.
    Large,
    /// It has one request, which waits at the server. It is refused rather than left unread, so
    /// that a connection's watches never keep its renewals from being read.
    Watch,
}

impl Cost {
    /// The cost of every message of a service that needs no distinction.
    pub(crate) const fn uniform<Req>(_: &Req) -> Self {
        Self::Requests(1)
    }

    fn requests(self) -> usize {
        match self {
            Self::Requests(count) => count.max(1),
            Self::Large | Self::Watch => 1,
        }
    }
}

/// Answers requests until the connection ends, its `idle` timer expires, or the server stops and
/// has answered all requests in flight. Later requests are not answered; their clients ask another
/// server. A message is refused while `most` requests are unanswered.
pub(crate) fn answer_requests<S>(
    transport: ServerTransport<S::Req, S::Resp>,
    serve: S,
    cost: fn(&S::Req) -> Cost,
    most: usize,
    pending: PendingRequests,
    idle: Idle,
    stopping: &CancellationToken,
) -> impl Future<Output = ()>
where
    S: Serve + Clone,
    S::Resp: Serialize,
    ClientMessage<S::Req>: Incoming,
{
    // Not an async function, which would hold the transport twice, for each of many connections.
    let mut connection = Connection {
        channel: BaseChannel::with_defaults(Gated { transport, pending }),
        cost,
        most,
        idle,
        handlers: FuturesUnordered::new(),
        large: None,
        answered: VecDeque::new(),
    };
    async move {
        let mut stopping = pin!(stopping.cancelled());
        let mut is_stopping = false;
        // Boxed, because an empty `FuturesUnordered` already takes the memory of one future.
        let start = move |request, cost| Box::pin(execute(serve.clone(), request, cost));
        let served = poll_fn(|cx| {
            is_stopping = is_stopping || stopping.poll_unpin(cx).is_ready();
            connection.poll(cx, &start, is_stopping)
        });
        match served.await {
            Ok(()) if is_stopping => drop(connection.channel.close().await),
            Ok(()) => {}
            Err(error) => tracing::debug!("a connection ended: {error}"),
        }
    }
}

/// The response to a message, unless it was cancelled.
type Answered<Resp> = (Cost, Option<Response<Resp>>);

struct Connection<Req, Resp, Handler> {
    channel: BaseChannel<Req, Resp, Gated<ClientMessage<Req>, Response<Resp>>>,
    cost: fn(&Req) -> Cost,
    most: usize,
    idle: Idle,
    handlers: FuturesUnordered<Handler>,
    /// Until the answer to a large request is written: the large ones that wait for that.
    large: Option<VecDeque<Handler>>,
    /// What the transport has not taken yet.
    answered: VecDeque<Answered<Resp>>,
}

impl<Req, Resp: Serialize, Handler> Connection<Req, Resp, Handler>
where
    ClientMessage<Req>: Incoming,
    Handler: Future<Output = Answered<Resp>>,
{
    fn pending(&self) -> &PendingRequests {
        &self.channel.get_ref().pending
    }

    fn poll(
        &mut self,
        cx: &mut Context<'_>,
        start: &impl Fn(TrackedRequest<Req>, Cost) -> Handler,
        is_stopping: bool,
    ) -> Poll<Result<(), ChannelError<io::Error>>> {
        loop {
            self.write(cx)?;
            match self.channel.poll_next_unpin(cx)? {
                Poll::Ready(Some(_late)) if is_stopping => {}
                Poll::Ready(Some(request)) => self.accept(request, start),
                Poll::Ready(None) => return self.channel.poll_flush_unpin(cx),
                Poll::Pending => break,
            }
        }
        let _ = self.channel.poll_flush_unpin(cx)?;
        if is_stopping && self.pending().count() == 0 {
            return Poll::Ready(Ok(()));
        }
        if self.handlers.is_empty() && pin!(self.idle.is_over()).poll(cx).is_ready() {
            tracing::debug!("closing a connection that was idle for too long");
            return Poll::Ready(Ok(()));
        }
        Poll::Pending
    }

    fn accept(
        &mut self,
        request: TrackedRequest<Req>,
        start: &impl Fn(TrackedRequest<Req>, Cost) -> Handler,
    ) {
        let cost = (self.cost)(&request.request.message);
        let is_shed = cost == Cost::Watch && !self.pending().has_room_for_watch();
        if is_shed || self.pending().count() >= self.most {
            let refusal = Response {
                request_id: request.request.id,
                message: Err(ServerError::new(
                    io::ErrorKind::WouldBlock,
                    THROTTLED.into(),
                )),
            };
            self.pending().add(Cost::Requests(1));
            return self.answered.push_back((Cost::Requests(1), Some(refusal)));
        }
        self.pending().add(cost);
        let handler = start(request, cost);
        match (cost, &mut self.large) {
            (Cost::Large, Some(waiting)) => return waiting.push_back(handler),
            (Cost::Large, None) => self.large = Some(VecDeque::new()),
            (Cost::Requests(_) | Cost::Watch, _) => {}
        }
        self.handlers.push(handler);
    }

    /// Polls the handlers, and passes their responses to the transport while it has room.
    fn write(&mut self, cx: &mut Context<'_>) -> Result<(), ChannelError<io::Error>> {
        loop {
            // Also without room: a client that does not read must not keep permits of the engine.
            while let Poll::Ready(Some(answered)) = self.handlers.poll_next_unpin(cx) {
                self.idle.note();
                self.answered.push_back(answered);
            }
            let has_room =
                !self.answered.is_empty() && self.channel.poll_ready_unpin(cx)?.is_ready();
            let Some((cost, response)) = self.answered.pop_front_if(|_| has_room) else {
                return Ok(());
            };
            self.pending().remove(cost);
            if let Some(response) = response {
                self.channel.start_send_unpin(response)?;
            }
            if cost == Cost::Large {
                match self.large.as_mut().and_then(VecDeque::pop_front) {
                    Some(next) => self.handlers.push(next),
                    None => self.large = None,
                }
            }
        }
    }
}

/// Runs the handler of a message until tarpc aborts it: when its client cancels it, or its deadline
/// passes. A panic is answered at once; with tarpc alone, the caller would wait for the deadline.
fn execute<S: Serve>(
    serve: S,
    tracked: TrackedRequest<S::Req>,
    cost: Cost,
) -> impl Future<Output = Answered<S::Resp>> {
    let (request, span) = (tracked.request, tracked.span);
    span.record("otel.name", request.message.name());
    let request_id = request.id;
    let handler = AssertUnwindSafe(serve.serve(request.context, request.message)).catch_unwind();
    let handler = Abortable::new(handler, tracked.abort_registration).instrument(span);
    handler.map(move |served| {
        let message = served
            .ok()
            .map(|served| served.unwrap_or_else(|_| Err(panicked())));
        (
            cost,
            message.map(|message| Response {
                request_id,
                message,
            }),
        )
    })
}

fn panicked() -> ServerError {
    tracing::error!("a handler panicked; its caller gets an error");
    let detail = "the handler of this request panicked".to_owned();
    ServerError::new(io::ErrorKind::Other, detail)
}
