//! The requests in flight on a client's connection, for the task that owns the connection.
//!
//! This speaks tarpc's messages, but takes the place of tarpc's client where speed counts. That
//! client puts two channels and a timer wheel between a task and its own connection, which cost a
//! third of the instructions of a call.

use std::collections::BTreeMap;
use std::io;
use std::task::{self, Poll, ready};

use futures::{SinkExt as _, StreamExt as _};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tarpc::client::RpcError;
use tarpc::context::Context;
use tarpc::{ClientMessage, Request, trace};

use super::framing::{ClientTransport, client_transport};
use super::stub::check_kind;
use crate::config::MAX_FRAME_BYTES;
use crate::service::Kind;
use crate::transport::Stream;

/// A connection, and for each request in flight a `T` that says who waits for the response.
///
/// It has no timers: the owner decides when a response is late. After an I/O error, drop it.
#[derive(Debug)]
pub(crate) struct Pipeline<Req, Resp, T> {
    transport: ClientTransport<Req, Resp>,
    /// By request id, with the method that the response must be of.
    in_flight: BTreeMap<u64, (&'static str, T)>,
    next_id: u64,
}

impl<Req: Serialize + Kind, Resp: DeserializeOwned + Kind, T> Pipeline<Req, Resp, T> {
    /// Takes over a stream whose preface is done.
    pub(crate) fn new(stream: Stream) -> Self {
        Self {
            transport: client_transport(stream, MAX_FRAME_BYTES),
            in_flight: BTreeMap::new(),
            next_id: 0,
        }
    }

    pub(crate) fn in_flight(&self) -> usize {
        self.in_flight.len()
    }

    /// Waits until the write buffer has room for another request.
    pub(crate) fn poll_ready(&mut self, cx: &mut task::Context<'_>) -> Poll<io::Result<()>> {
        self.transport.poll_ready_unpin(cx)
    }

    /// Adds a request to the write buffer. Returns `waiter` if the request cannot be encoded.
    pub(crate) fn send(
        &mut self,
        context: Context,
        message: Req,
        waiter: T,
    ) -> Result<(), (T, RpcError)> {
        let id = self.next_id;
        let kind = message.kind();
        self.next_id += 1;
        let request = ClientMessage::Request(Request {
            context,
            id,
            message,
        });
        match self.transport.start_send_unpin(request) {
            Ok(()) => {
                self.in_flight.insert(id, (kind, waiter));
                Ok(())
            }
            Err(error) => Err((waiter, RpcError::Send(error.into()))),
        }
    }

    /// Forgets the requests that nobody waits for, and tells the server to drop them.
    pub(crate) fn cancel(&mut self, is_abandoned: impl Fn(&T) -> bool) -> io::Result<()> {
        let mut abandoned = self.in_flight.extract_if(.., |_, (_, it)| is_abandoned(it));
        abandoned.try_for_each(|(request_id, _)| {
            self.transport.start_send_unpin(ClientMessage::Cancel {
                trace_context: trace::Context::default(),
                request_id,
            })
        })
    }

    /// Writes the buffer to the stream.
    pub(crate) fn poll_flush(&mut self, cx: &mut task::Context<'_>) -> Poll<io::Result<()>> {
        self.transport.poll_flush_unpin(cx)
    }

    /// Writes the buffer, and closes this side of the stream.
    pub(crate) async fn close(&mut self) -> io::Result<()> {
        self.transport.close().await
    }

    /// Reads the next response. Returns none when the server has closed the connection.
    #[expect(clippy::type_complexity, reason = "that of a stream of results")]
    pub(crate) fn poll_response(
        &mut self,
        cx: &mut task::Context<'_>,
    ) -> Poll<io::Result<Option<(T, Result<Resp, RpcError>)>>> {
        while let Some(response) = ready!(self.transport.poll_next_unpin(cx)?) {
            // An unknown id is ignored, because the server may have responded before it received
            // the cancellation of a request.
            if let Some((kind, waiter)) = self.in_flight.remove(&response.request_id) {
                let response = response.message.map_err(RpcError::Server);
                let response = response.and_then(|it| check_kind(kind, it));
                return Poll::Ready(Ok(Some((waiter, response))));
            }
        }
        Poll::Ready(Ok(None))
    }
}
