//! A connection of a host whose outgoing packets may be lost, while the incoming ones arrive.
//!
//! Its acknowledgements are lost too, so the other end soon stops sending, as TCP does.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures::FutureExt as _;
use futures::future::LocalBoxFuture;
use lockservice::types::ServerId;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;
use turmoil::net::TcpStream;

use super::network::{Faults, SEGMENT_TIMEOUT};

/// The host's end of a connection.
pub(crate) struct OneWay {
    stream: TcpStream,
    server: ServerId,
    faults: Faults,
    /// When the first bytes arrived that the host could not acknowledge.
    unacknowledged_since: Option<Instant>,
    /// Ends when a segment that was lost gets through.
    retransmission: Option<LocalBoxFuture<'static, ()>>,
}

impl OneWay {
    pub(crate) const fn new(stream: TcpStream, server: ServerId, faults: Faults) -> Self {
        Self {
            stream,
            server,
            faults,
            unacknowledged_since: None,
            retransmission: None,
        }
    }

    /// Waits until the host's segments get through.
    fn poll_sent(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.retransmission.is_none() && self.faults.is_mute(self.server) {
            let faults = self.faults.clone();
            let server = self.server;
            self.retransmission = Some(async move { faults.deliver(server).await }.boxed_local());
        }
        if let Some(retransmission) = &mut self.retransmission {
            ready!(retransmission.poll_unpin(cx));
        }
        self.retransmission = None;
        self.unacknowledged_since = None;
        Poll::Ready(())
    }
}

impl AsyncRead for OneWay {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let since = self.unacknowledged_since;
        if since.is_some_and(|it| it.elapsed() > SEGMENT_TIMEOUT) {
            ready!(self.poll_sent(cx));
        }
        ready!(Pin::new(&mut self.stream).poll_read(cx, buf))?;
        if self.faults.is_mute(self.server) {
            self.unacknowledged_since.get_or_insert_with(Instant::now);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for OneWay {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_sent(cx));
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_sent(cx));
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
