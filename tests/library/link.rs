//! A network with a latency by Tokio's clock, so that a paused test measures rates exactly.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use lockservice::clerk::ClerkBuilder;
use lockservice::transport::{Addr, Listener, Network, Stream};
use lockservice::{Clerk, MemoryNetwork};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, duplex, split};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

use crate::alone::Alone;

const BUFFER_BYTES: usize = 16 * 1024;
const CHUNKS_IN_FLIGHT: usize = 4_096;

/// The route between one clerk and its server.
#[derive(Debug, Clone)]
pub(crate) struct Link {
    network: Arc<MemoryNetwork>,
    round_trip: Duration,
    is_cut: watch::Sender<bool>,
}

impl Link {
    /// Connects a clerk that is one `round_trip` away from `server`.
    pub(crate) async fn clerk(server: &Alone, round_trip: Duration) -> (Self, Clerk) {
        let (link, builder) = Self::builder(server, round_trip);
        (link, builder.connect().await.expect("it answers"))
    }

    pub(crate) fn builder(server: &Alone, round_trip: Duration) -> (Self, ClerkBuilder) {
        let link = Self {
            network: server.network.clone(),
            round_trip,
            is_cut: watch::Sender::new(false),
        };
        let builder = Clerk::builder(server.servers.clone()).network(Arc::new(link.clone()));
        (link, builder)
    }

    /// Holds all bytes back, without closing a connection.
    pub(crate) fn cut(&self) {
        self.is_cut.send_replace(true);
    }

    pub(crate) fn heal(&self) {
        self.is_cut.send_replace(false);
    }

    async fn forward(self, mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) {
        let (send, mut in_flight) = mpsc::channel(CHUNKS_IN_FLIGHT);
        let delay = self.round_trip / 2;
        let read = async move {
            let mut buffer = vec![0; BUFFER_BYTES];
            while let Ok(length @ 1..) = from.read(&mut buffer).await {
                let chunk = buffer[..length].to_vec();
                let _ = send.send((Instant::now() + delay, chunk)).await;
            }
        };
        let write = async {
            while let Some((arrival, chunk)) = in_flight.recv().await {
                sleep_until(arrival).await;
                let _ = self.is_cut.subscribe().wait_for(|is_cut| !is_cut).await;
                let _ = to.write_all(&chunk).await;
            }
            let _ = to.shutdown().await;
        };
        tokio::join!(read, write);
    }
}

impl Network for Link {
    fn connect<'a>(&'a self, addr: &'a Addr) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async move {
            let (from_server, to_server) = split(self.network.connect(addr).await?);
            let (near, far) = duplex(BUFFER_BYTES);
            let (from_clerk, to_clerk) = split(far);
            tokio::spawn(self.clone().forward(from_clerk, to_server));
            tokio::spawn(self.clone().forward(from_server, to_clerk));
            Ok(Stream::new(near))
        })
    }

    fn listen<'a>(&'a self, addr: &'a Addr) -> BoxFuture<'a, io::Result<Listener>> {
        self.network.listen(addr)
    }
}
