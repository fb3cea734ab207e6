//! One server on the test's own runtime and in memory, so that the test can pause the clock.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use lockservice::clerk::ClerkBuilder;
use lockservice::testkit::{Pair, PairOptions, Uplink};
use lockservice::{Clerk, ServerId};

/// So long that a test of hours spends no time on probes of the peer.
const PEER_TIMEOUT: Duration = Duration::from_mins(1);

/// A pair whose backup is dead.
pub(crate) struct Alone {
    pub(crate) pair: Pair,
    /// They last as long as the server, also if the test has no use for them.
    uplinks: RefCell<Vec<Arc<Uplink>>>,
}

impl Alone {
    pub(crate) async fn start() -> Self {
        let mut alone = Self {
            pair: Pair::prepare(PairOptions::memory().peer_timeout(PEER_TIMEOUT)).await,
            uplinks: RefCell::default(),
        };
        alone.restart().await;
        alone
    }

    pub(crate) async fn restart(&mut self) {
        self.pair.run(ServerId::A);
        self.pair.run(ServerId::B);
        self.pair.wait_whole().await;
        self.pair.terminate(ServerId::B).await;
    }

    pub(crate) fn kill(&mut self) {
        self.pair.kill(ServerId::A);
    }

    pub(crate) async fn clerk(&self) -> Clerk {
        self.pair.clerk().await
    }

    /// Connects a clerk that is one `round_trip` away.
    pub(crate) async fn distant_clerk(&self, round_trip: Duration) -> (Arc<Uplink>, Clerk) {
        let (uplink, builder) = self.distant_builder(round_trip).await;
        (uplink, builder.connect().await.expect("it answers"))
    }

    pub(crate) async fn distant_builder(
        &self,
        round_trip: Duration,
    ) -> (Arc<Uplink>, ClerkBuilder) {
        let uplink = Arc::new(Uplink::to(self.pair.servers()).await);
        uplink.delay(round_trip);
        self.uplinks.borrow_mut().push(uplink.clone());
        let builder = uplink.builder();
        (uplink, builder)
    }
}
