//! How a server that stops closes the connections of its clients.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{join_all, pending};
use lockservice::clerk::{is_whole, status};
use lockservice::internals::rpc::{Purpose, dial};
use lockservice::internals::server::ServerConfig;
use lockservice::{MemoryNetwork, Network, Server, ServerId, Servers, Timing};
use tokio::io::AsyncReadExt as _;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

const SECOND: Duration = Duration::from_secs(1);

/// Stops a primary. Returns when its first, its middle and its last connection closes, in tenths of
/// a second.
async fn closing_times(connections: usize, drain_timeout: Duration, has_backup: bool) -> [u128; 3] {
    let network: Arc<dyn Network> = Arc::new(MemoryNetwork::new());
    let servers: Servers = "memory:a,memory:b".parse().expect("addresses");
    let bind = async |me| {
        let mut config = ServerConfig::new(servers.clone(), me);
        config.network = network.clone();
        config.timing.drain_timeout = drain_timeout;
        Server::bind(config).await.expect("a free address")
    };
    let (stop, stopped) = oneshot::channel::<()>();
    tokio::spawn(bind(ServerId::A).await.run(stopped.map(drop)));
    let backup = tokio::spawn(bind(ServerId::B).await.run(pending()));
    sleep(SECOND).await;
    if !has_backup {
        backup.abort();
    }
    sleep(SECOND).await;
    assert_eq!(
        is_whole(&status(&network, &servers, SECOND).await),
        has_backup
    );

    let dials = (0..connections).map(|_| dial(&*network, &servers.addresses()[0], Purpose::Client));
    let streams = join_all(dials).await;
    let begun = Instant::now();
    drop(stop);
    let closings = streams.into_iter().map(async |stream| {
        let _ = stream.expect("a connection").read_u8().await;
        (begun.elapsed().as_millis() + 50) / 100
    });
    let mut times = join_all(closings).await;
    times.sort_unstable();
    [times[0], times[connections / 2], times[connections - 1]]
}

#[tokio::test(start_paused = true)]
async fn many_connections_close_one_by_one_and_within_the_timeout() {
    assert_eq!(closing_times(800, SECOND, true).await, [0, 4, 6]);
    assert_eq!(closing_times(800, SECOND * 3 / 10, true).await, [0, 2, 3]);
}

#[tokio::test(start_paused = true)]
async fn a_long_timeout_slows_the_drain_of_many_connections_only() {
    assert_eq!(closing_times(800, SECOND * 24, true).await, [0, 12, 18]);
    assert_eq!(closing_times(200, SECOND * 24, true).await, [0; 3]);
    assert_eq!(closing_times(202, Duration::MAX, true).await, [0, 20, 20]);
}

#[tokio::test(start_paused = true)]
async fn a_server_with_few_clients_or_no_peer_or_the_default_timing_stops_at_once() {
    assert_eq!(closing_times(200, SECOND, true).await, [0; 3]);
    assert_eq!(closing_times(400, SECOND, false).await, [0; 3]);
    assert_eq!(
        closing_times(400, Timing::default().drain_timeout, true).await,
        [0; 3]
    );
}
