//! A clerk whose dials and messages are counted.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::task::{self, Poll, ready};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use lockservice::transport::{Addr, Listener, Network, Stream};
use lockservice::{Clerk, Servers};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use turmoil::Result;

use super::context::Context;

#[derive(Debug, Default)]
pub(crate) struct Counts {
    pub(crate) dials: AtomicUsize,
    /// Requests and cancellations.
    pub(crate) messages: AtomicUsize,
}

impl Counts {
    pub(crate) fn reset(&self) {
        self.dials.store(0, Relaxed);
        self.messages.store(0, Relaxed);
    }
}

pub(crate) async fn counted_clerk(
    context: &Context,
    servers: Servers,
) -> Result<(Clerk, Arc<Counts>)> {
    let counts = Arc::<Counts>::default();
    let network = Arc::new(Counting(context.network("scheduler"), counts.clone()));
    let clerk = Clerk::builder(servers).network(network).connect().await?;
    Ok((clerk, counts))
}

/// A network that counts its dials, or a stream that counts the frames that are written to it.
#[derive(Debug)]
struct Counting<T>(T, Arc<Counts>);

impl Network for Counting<Arc<dyn Network>> {
    fn connect<'a>(&'a self, addr: &'a Addr) -> BoxFuture<'a, io::Result<Stream>> {
        self.1.dials.fetch_add(1, Relaxed);
        let counting = |stream| Stream::new(Counting(stream, self.1.clone()));
        self.0.connect(addr).map(move |it| it.map(counting)).boxed()
    }

    fn listen<'a>(&'a self, addr: &'a Addr) -> BoxFuture<'a, io::Result<Listener>> {
        self.0.listen(addr)
    }
}

impl AsyncRead for Counting<Stream> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut task::Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

impl AsyncWrite for Counting<Stream> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut task::Context<'_>,
        mut buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.0).poll_write(cx, buf));
        // Turmoil accepts each write in full. The preface is not counted, because it does not begin
        // with a valid frame length.
        while let Some((length, body)) = buf.split_first_chunk()
            && let Some(rest) = body.get(u32::from_be_bytes(*length) as usize..)
        {
            self.1.messages.fetch_add(1, Relaxed);
            buf = rest;
        }
        Poll::Ready(written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut task::Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut task::Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
