//! Dials again if a connection does not open soon.
//!
//! TCP repeats a lost first packet only after a second. In that time a single lost packet could
//! make a peer look dead, because a probe that cannot connect for a whole `peer_timeout` counts as
//! silence.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use tokio::time::timeout;

use super::{Addr, Listener, Network, Stream};

/// The maximum number of simultaneous dials to an address.
const MAX_DIALS: usize = 8;

/// A network that starts another dial after each `delay` without an answer. The first result
/// counts.
#[derive(Debug)]
pub(crate) struct Redial {
    network: Arc<dyn Network>,
    delay: Duration,
}

impl Redial {
    pub(crate) const fn new(network: Arc<dyn Network>, delay: Duration) -> Self {
        Self { network, delay }
    }

    async fn dial<'a>(
        &'a self,
        dial: impl Fn(&'a dyn Network) -> BoxFuture<'a, io::Result<Stream>>,
    ) -> io::Result<Stream> {
        let mut dials = FuturesUnordered::new();
        loop {
            if dials.len() < MAX_DIALS {
                dials.push(dial(&*self.network));
            }
            if let Ok(Some(first)) = timeout(self.delay, dials.next()).await {
                return first;
            }
        }
    }
}

impl Network for Redial {
    fn connect<'a>(&'a self, addr: &'a Addr) -> BoxFuture<'a, io::Result<Stream>> {
        self.dial(|network| network.connect(addr)).boxed()
    }

    fn connect_in_small_segments<'a>(
        &'a self,
        addr: &'a Addr,
    ) -> BoxFuture<'a, io::Result<Stream>> {
        self.dial(|network| network.connect_in_small_segments(addr))
            .boxed()
    }

    fn locate<'a>(&'a self, addr: &'a Addr) -> BoxFuture<'a, io::Result<()>> {
        self.network.locate(addr)
    }

    fn listen<'a>(&'a self, addr: &'a Addr) -> BoxFuture<'a, io::Result<Listener>> {
        self.network.listen(addr)
    }

    fn is_reached_from_any_runtime(&self) -> bool {
        self.network.is_reached_from_any_runtime()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::time::Instant;

    use super::*;

    const DELAY: Duration = Duration::from_millis(125);

    /// Loses the first packets of the first `lost` dials. The next dial is refused.
    #[derive(Debug)]
    struct Lossy {
        lost: usize,
        dials: AtomicUsize,
    }

    impl Network for Lossy {
        fn connect<'a>(&'a self, _: &'a Addr) -> BoxFuture<'a, io::Result<Stream>> {
            if self.dials.fetch_add(1, Ordering::Relaxed) < self.lost {
                return futures::future::pending().boxed();
            }
            async { Err(io::ErrorKind::ConnectionRefused.into()) }.boxed()
        }

        fn listen<'a>(&'a self, _: &'a Addr) -> BoxFuture<'a, io::Result<Listener>> {
            async { Err(io::ErrorKind::Unsupported.into()) }.boxed()
        }
    }

    fn lossy(lost: usize) -> (Arc<Lossy>, Redial) {
        let dials = AtomicUsize::new(0);
        let network = Arc::new(Lossy { lost, dials });
        (network.clone(), Redial::new(network, DELAY))
    }

    #[tokio::test(start_paused = true)]
    async fn a_lost_first_packet_costs_only_the_delay() {
        let addr = Addr::Memory("a".to_owned());
        for lost in 0..MAX_DIALS {
            let (network, redial) = lossy(lost);
            let start = Instant::now();
            let refused = redial.connect(&addr).await.expect_err("refused");
            assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
            assert_eq!(network.dials.load(Ordering::Relaxed), lost + 1);
            let waited = DELAY * u32::try_from(lost).expect("a few");
            assert!(start.elapsed() < waited + DELAY);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_number_of_dials_to_a_silent_address_is_limited() {
        let addr = Addr::Memory("a".to_owned());
        let (network, redial) = lossy(usize::MAX);
        let dialing = timeout(DELAY * 100, redial.connect(&addr));
        dialing.await.expect_err("cancelled");
        assert_eq!(network.dials.load(Ordering::Relaxed), MAX_DIALS);
    }
}
