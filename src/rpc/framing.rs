//! A stream as a transport for tarpc.
//!
//! Messages that are ready together share a write, the most expensive part of each. But one write
//! does not send hundreds of them. Otherwise the calls of a busy connection move as one batch, and
//! each side waits while the other one works.
//!
//! A server does not read from a client that does not read its answers. Otherwise such a client
//! could fill the server's memory with answers. (A client always reads, or two ends with full
//! buffers would wait for each other for ever.)
//!
//! Each incoming message counts against Tokio's budget of the task. Otherwise a client that floods
//! its connection would block the thread, and with it the heartbeats between the servers.

use std::fmt;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures::{Sink, SinkExt as _, Stream as Messages, StreamExt as _};
use serde::Serialize;
use tarpc::{ClientMessage, Response};
use tokio::task::coop::poll_proceed;
use tokio_util::codec::Framed;

use super::codec::Codec;
use crate::transport::Stream;

pub use super::codec::Incoming;

/// A transport that reads `In` and writes `Out`.
///
/// It fails on a frame that is too large or cannot be decoded.
pub struct Transport<In, Out> {
    frames: Framed<Stream, Codec<In, Out>>,
    is_roomy: bool,
    /// The number of messages that were written since the last flush.
    unflushed: usize,
    backpressure: Backpressure,
}

/// Whether to stop reading from a side that does not read itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Backpressure {
    /// Never: a client always reads.
    Ignored,
    /// The client reads, and the server reads its messages.
    Off,
    /// The client does not read, and the server does not read from it.
    On,
}

/// The initial size of a connection's buffers, in bytes: a few messages. Most connections are idle.
const SMALL_BUFFER: usize = 512;

/// The size of the buffers once many messages arrive together, in bytes. Also how much is collected
/// for one write.
const LARGE_BUFFER: usize = 8 * 1024;

/// How many messages share a write at most. The other side processes them while this one writes the
/// next.
const MESSAGES_IN_WRITE: usize = 24;

/// The transport of a server: reads requests, writes responses.
pub type ServerTransport<Req, Resp> = Transport<ClientMessage<Req>, Response<Resp>>;

/// The transport of a client: reads responses, writes requests.
pub type ClientTransport<Req, Resp> = Transport<Response<Resp>, ClientMessage<Req>>;

/// Creates the server's end of a connection after its [`preface`](super::preface).
///
/// Deadlines are reduced to at most an hour.
#[must_use]
pub fn server_transport<Req, Resp>(
    stream: Stream,
    max_frame_bytes: usize,
) -> ServerTransport<Req, Resp>
where
    ClientMessage<Req>: Incoming,
{
    Transport::new(stream, max_frame_bytes, Backpressure::Off)
}

/// Creates the client's end of a connection after its [`preface`](super::preface).
#[must_use]
pub fn client_transport<Req, Resp>(
    stream: Stream,
    max_frame_bytes: usize,
) -> ClientTransport<Req, Resp>
where
    Response<Resp>: Incoming,
{
    Transport::new(stream, max_frame_bytes, Backpressure::Ignored)
}

impl<In: Incoming, Out> Transport<In, Out> {
    fn new(stream: Stream, max_frame_bytes: usize, backpressure: Backpressure) -> Self {
        let codec = Codec::new(max_frame_bytes);
        let mut frames = Framed::with_capacity(stream, codec, SMALL_BUFFER);
        frames.set_backpressure_boundary(LARGE_BUFFER);
        Self {
            frames,
            is_roomy: false,
            unflushed: 0,
            backpressure,
        }
    }

    /// Makes room for the next read.
    ///
    /// An empty buffer starts over. Otherwise a read would get only the room behind the last
    /// message, and every few messages one would take two reads. The buffer grows once a read has
    /// brought several messages.
    fn make_room(&mut self) {
        let waiting = self.frames.read_buffer().len();
        let grows = !self.is_roomy && waiting > SMALL_BUFFER / 4;
        self.is_roomy |= grows;
        if waiting == 0 || grows {
            let size = if self.is_roomy {
                LARGE_BUFFER
            } else {
                SMALL_BUFFER
            };
            let buffer = self.frames.read_buffer_mut();
            buffer.reserve(size.saturating_sub(waiting));
        }
    }
}

impl<In, Out> Transport<In, Out> {
    /// Sets the size limit of written frames, if it differs from that of read ones.
    #[must_use]
    pub fn writing_up_to(mut self, max_frame_bytes: usize) -> Self {
        self.frames.codec_mut().write_up_to(max_frame_bytes);
        self
    }

    /// Turns backpressure on while a write is pending. When it turns off, wakes the task, so that
    /// reading resumes.
    fn note<T>(&mut self, written: Poll<T>, cx: &Context<'_>) -> Poll<T> {
        let now = match (self.backpressure, written.is_pending()) {
            (Backpressure::Ignored, _) => Backpressure::Ignored,
            (_, true) => Backpressure::On,
            (_, false) => Backpressure::Off,
        };
        if (self.backpressure, now) == (Backpressure::On, Backpressure::Off) {
            cx.waker().wake_by_ref();
        }
        self.backpressure = now;
        written
    }
}

impl<In, Out> fmt::Debug for Transport<In, Out> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transport")
            .field("unflushed", &self.unflushed)
            .finish_non_exhaustive()
    }
}

impl<In: Incoming, Out> Messages for Transport<In, Out> {
    type Item = io::Result<In>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<In>>> {
        if self.backpressure == Backpressure::On {
            return Poll::Pending;
        }
        // One read can bring hundreds of messages, so each message counts against the task's
        // cooperative budget in Tokio.
        let turn = ready!(poll_proceed(cx));
        let next = ready!(self.frames.poll_next_unpin(cx));
        self.make_room();
        turn.made_progress();
        Poll::Ready(next)
    }
}

impl<In, Out: Serialize> Sink<Out> for Transport<In, Out> {
    type Error = io::Error;

    fn poll_ready(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.unflushed >= MESSAGES_IN_WRITE {
            return self.poll_flush(cx);
        }
        let ready = self.frames.poll_ready_unpin(cx);
        self.note(ready, cx)
    }

    fn start_send(mut self: Pin<&mut Self>, message: Out) -> io::Result<()> {
        self.frames.start_send_unpin(message)?;
        self.unflushed += 1;
        Ok(())
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.unflushed > 0 {
            let flushed = self.frames.poll_flush_unpin(cx);
            ready!(self.note(flushed, cx))?;
            self.unflushed = 0;
        }
        Poll::Ready(Ok(()))
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.frames.poll_close_unpin(cx)
    }
}

#[cfg(test)]
mod tests;
