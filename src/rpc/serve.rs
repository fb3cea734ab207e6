//! Answers the requests of a connection.
//!
//! Each connection has one task. It does not spawn handlers, but polls them itself, in the order of
//! their requests. So requests reach the engine in order, and answers that are ready together share
//! a write.
//!
//! This takes the place of tarpc's `BaseChannel`, whose timer wheel alone needs 6 KiB for each
//! connection.

mod admission;
mod handler;
mod idle;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, VecDeque};
use std::io;
use std::pin::pin;
use std::task::{Context, Poll};

use foldhash::fast::RandomState;
use futures::future::{AbortHandle, AbortRegistration, poll_fn};
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, SinkExt as _, StreamExt as _};
use serde::Serialize;
use tarpc::server::Serve;
use tarpc::{ClientMessage, Request, Response, ServerError};

pub(crate) use self::admission::{AdmissionControl, PendingRequests};
pub(crate) use self::idle::Idle;
use super::ServerTransport;
use super::framing::Incoming;
use super::stub::THROTTLED;
use crate::config::HALF_CLOSED_TIMEOUT;

/// What a message costs its server until it is answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cost {
    /// It has this many requests.
    Requests(usize),
    /// It has one request, whose answer may be large. A connection executes one such at a time,
    /// and further ones while the server has room for their answers.
    Large,
    /// It has one request, which waits at the server. It is refused rather than left unread, so
    /// that a connection's watches never keep its renewals from being read.
    Watch,
    /// It has one request of a session, which waits at the server.
    Poll,
}

impl Cost {
    /// The cost of every message of a service that needs no distinction.
    pub(crate) const fn uniform<Req>(_: &Req) -> Self {
        Self::Requests(1)
    }

    fn requests(self) -> usize {
        match self {
            Self::Requests(count) => count.max(1),
            Self::Large | Self::Watch | Self::Poll => 1,
        }
    }
}

/// Answers requests until the connection ends, its `idle` timer expires, or the server stops and
/// has answered all requests in flight but polls and watches. These and later requests are not
/// answered; their clients ask another server. A message is refused while `most` requests are
/// unanswered.
pub(crate) fn answer_requests<S>(
    transport: ServerTransport<S::Req, S::Resp>,
    serve: S,
    cost: fn(&S::Req) -> Cost,
    most: usize,
    pending: PendingRequests,
    idle: Idle,
    stopping: impl Future<Output = ()>,
) -> impl Future<Output = ()>
where
    S: Serve + Clone,
    S::Resp: Serialize,
    ClientMessage<S::Req>: Incoming,
{
    // An `async fn` would store the transport twice in its future, for each of many connections. So
    // the connection is built outside the `async` block.
    let mut connection = Connection {
        transport,
        pending,
        has_ended: false,
        in_flight: HashMap::default(),
        cost,
        most,
        idle,
        handlers: FuturesUnordered::new(),
        large: VecDeque::new(),
        answered: VecDeque::new(),
    };
    async move {
        let mut stopping = pin!(stopping);
        let mut is_stopping = false;
        // Each handler is boxed, because even an empty `FuturesUnordered` allocates the memory of
        // one future.
        let start = move |request: Request<_>, cost, cancelled| {
            let id = request.id;
            let handler = handler::execute(serve.clone(), request, cancelled);
            Box::pin(handler.map(move |message| Answered { id, cost, message }))
        };
        let served = poll_fn(|cx| {
            is_stopping = is_stopping || stopping.poll_unpin(cx).is_ready();
            connection.poll(cx, &start, is_stopping)
        });
        match served.await {
            Ok(()) if is_stopping => drop(connection.transport.close().await),
            Ok(()) => {}
            Err(error) => tracing::debug!("a connection ended: {error}"),
        }
    }
}

/// A message whose handler has ended.
struct Answered<Resp> {
    id: u64,
    cost: Cost,
    /// None if its client has given it up.
    message: Option<Result<Resp, ServerError>>,
}

struct Connection<Req, Resp, Handler> {
    transport: ServerTransport<Req, Resp>,
    pending: PendingRequests,
    /// Whether the client has closed its side. It may still read.
    has_ended: bool,
    /// Cancels each message, by its id.
    in_flight: HashMap<u64, AbortHandle, RandomState>,
    cost: fn(&Req) -> Cost,
    most: usize,
    idle: Idle,
    handlers: FuturesUnordered<Handler>,
    /// The large requests that wait until the answer to another one is written.
    large: VecDeque<Handler>,
    /// What the transport has not taken yet.
    answered: VecDeque<Answered<Resp>>,
}

impl<Req, Resp: Serialize, Handler> Connection<Req, Resp, Handler>
where
    ClientMessage<Req>: Incoming,
    Handler: Future<Output = Answered<Resp>>,
{
    fn poll(
        &mut self,
        cx: &mut Context<'_>,
        start: &impl Fn(Request<Req>, Cost, AbortRegistration) -> Handler,
        is_stopping: bool,
    ) -> Poll<io::Result<()>> {
        loop {
            self.write(cx)?;
            if self.has_ended || !self.pending.has_room() {
                break;
            }
            let Poll::Ready(message) = self.transport.poll_next_unpin(cx)? else {
                break;
            };
            match message {
                Some(ClientMessage::Request(request)) if !is_stopping => {
                    self.accept(request, start);
                }
                Some(ClientMessage::Cancel { request_id, .. }) => {
                    self.in_flight.get(&request_id).inspect(|it| it.abort());
                }
                Some(_) => {}
                None => {
                    self.has_ended = true;
                    self.idle.shorten(HALF_CLOSED_TIMEOUT);
                }
            }
        }
        let is_flushed = self.transport.poll_flush_unpin(cx)?.is_ready();
        let is_done = self.pending.count() == 0 && self.has_ended && is_flushed;
        if is_done || (is_stopping && self.pending.are_all_held()) {
            return Poll::Ready(Ok(()));
        }
        // A half-closed connection counts as idle even with requests in flight: its client has
        // probably died, and the server may hold that client's poll for a long time.
        let is_idle = self.has_ended || self.handlers.is_empty();
        if is_idle && pin!(self.idle.is_over()).poll(cx).is_ready() {
            tracing::debug!("closing a connection that was idle for too long");
            return Poll::Ready(Ok(()));
        }
        Poll::Pending
    }

    fn accept(
        &mut self,
        request: Request<Req>,
        start: &impl Fn(Request<Req>, Cost, AbortRegistration) -> Handler,
    ) {
        let id = request.id;
        let cost = (self.cost)(&request.message);
        // A request that repeats the id of a request in flight is dropped: one response answers
        // both.
        if self.in_flight.contains_key(&id) {
            return;
        }
        let is_shed = cost == Cost::Watch && !self.pending.has_room_for_watch();
        if is_shed || self.pending.count() >= self.most {
            self.pending.note_throttled();
            let refusal = ServerError::new(io::ErrorKind::WouldBlock, THROTTLED.into());
            let cost = Cost::Requests(1);
            let message = Some(Err(refusal));
            self.pending.add(cost);
            return self.answered.push_back(Answered { id, cost, message });
        }
        self.pending.add(cost);
        let (cancel, cancelled) = AbortHandle::new_pair();
        self.in_flight.insert(id, cancel);
        let handler = start(request, cost, cancelled);
        if cost == Cost::Large {
            self.large.push_back(handler);
            self.start_large();
        } else {
            self.handlers.push(handler);
        }
    }

    fn start_large(&mut self) {
        while let Some(next) = self.large.pop_front_if(|_| self.pending.try_begin_large()) {
            self.handlers.push(next);
        }
    }

    /// Polls the handlers, and passes their responses to the transport while it has room.
    fn write(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        loop {
            // The handlers are polled even if the transport has no room, so that a client that does
            // not read cannot hold on to permits of the engine.
            while let Poll::Ready(Some(answered)) = self.handlers.poll_next_unpin(cx) {
                if !self.has_ended {
                    self.idle.note();
                }
                self.in_flight.remove(&answered.id);
                self.answered.push_back(answered);
            }
            let has_room =
                !self.answered.is_empty() && self.transport.poll_ready_unpin(cx)?.is_ready();
            let Some(Answered { id, cost, message }) = self.answered.pop_front_if(|_| has_room)
            else {
                return Ok(());
            };
            self.pending.remove(cost);
            if let Some(message) = message {
                self.transport.start_send_unpin(Response {
                    request_id: id,
                    message,
                })?;
            }
            if cost == Cost::Large {
                self.pending.end_large();
                self.start_large();
            }
        }
    }
}
