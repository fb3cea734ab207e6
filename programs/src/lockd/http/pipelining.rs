//! Recognizes a request that had arrived before the previous response was sent.
//!
//! hyper serves such a pipelined request from a buffer, like any other. But it says nothing about
//! the network, which a server of a pair may have lost meanwhile (rule M15).

use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use lockservice::transport::Stream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::task::coop::has_budget_remaining;

/// Marks a pipelined request, as one of its extensions.
#[derive(Clone, Copy)]
pub(in crate::lockd) struct Pipelined;

/// Which side of a connection has sent last.
#[derive(Default)]
pub(super) struct Turns {
    server_sent_last: AtomicBool,
}

impl Turns {
    pub(super) const fn watch(&self, stream: Stream) -> WatchedStream<'_> {
        WatchedStream {
            stream,
            turns: self,
            was_drained: false,
        }
    }

    /// Whether the request whose head has just been read is pipelined.
    pub(super) fn is_pipelined(&self) -> bool {
        self.server_sent_last.load(Ordering::Relaxed)
    }
}

pub(super) struct WatchedStream<'a> {
    stream: Stream,
    turns: &'a Turns,
    /// Whether the last read found nothing. Otherwise the next one may return old bytes, which have
    /// waited in the kernel or in TLS.
    was_drained: bool,
}

impl AsyncRead for WatchedStream<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.stream).poll_read(cx, buf);
        if self.was_drained && read.is_ready() {
            self.turns.server_sent_last.store(false, Ordering::Relaxed);
        }
        self.was_drained = read.is_pending() && has_budget_remaining();
        read
    }
}

impl AsyncWrite for WatchedStream<'_> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.turns.server_sent_last.store(true, Ordering::Relaxed);
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::*;

    #[tokio::test]
    async fn old_bytes_stay_old_when_the_task_has_spent_its_budget() {
        const BYTES: usize = 1_000;
        let (mut client, server) = duplex(BYTES);
        client.write_all(&[0; BYTES]).await.expect("it is open");
        let turns = Turns::default();
        let mut server = turns.watch(Stream::new(server));
        server.write_u8(0).await.expect("it is open");
        for _ in 0..BYTES {
            server.read_u8().await.expect("it is open");
        }
        assert!(turns.is_pipelined());
    }
}
