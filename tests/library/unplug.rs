//! The test kit takes a server off the network in silence.

use std::time::Duration;

use futures::future::join_all;
use lockservice::internals::rpc::{Purpose, dial};
use lockservice::testkit::{Cluster, ClusterOptions, Faults, Pair, PairOptions, Proxy, Uplink};
use lockservice::{Clerk, ServerId};
use tokio::io::AsyncReadExt as _;
use tokio::time::{Instant, sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);

/// How long a test listens for what must not arrive. It is too short for a failover.
const SILENCE: Duration = Duration::from_millis(100);

async fn cluster() -> Cluster {
    Cluster::start_with(ClusterOptions::memory(3)).await
}

async fn is_silent(reply: impl Future) -> bool {
    timeout(SILENCE, reply).await.is_err()
}

/// Whether any of `proxies` passes a byte within a few heartbeats.
async fn pass_bytes(proxies: &[&Proxy]) -> bool {
    let passed = || -> u64 {
        let traffic = proxies.iter().map(|it| it.traffic());
        traffic
            .map(|it| it.requests.passed + it.replies.passed)
            .sum()
    };
    let before = passed();
    sleep(3 * SECOND).await;
    passed() > before
}

async fn a_new_leader_takes_a_timeout(kit: impl Faults) {
    let old = kit.leader().await;
    kit.unplug(old);
    let unplugged = Instant::now();
    assert_ne!(kit.leader().await, old);
    let waited = unplugged.elapsed();
    assert!((SECOND * 3 / 4..3 * SECOND).contains(&waited), "{waited:?}");
    kit.plug(old);
    kit.wait_whole().await;
}

#[tokio::test(start_paused = true)]
async fn an_unplugged_leader_is_replaced_only_after_a_timeout() {
    a_new_leader_takes_a_timeout(Pair::start(PairOptions::memory()).await).await;
    a_new_leader_takes_a_timeout(cluster().await).await;
}

async fn a_request_arrives_late(kit: impl Faults) {
    let uplink = Uplink::to(kit.servers()).await;
    let clerk = uplink.builder().connect().await.expect("answered");
    kit.servers().ids().for_each(|it| kit.unplug(it));
    let mut call = Box::pin(clerk.lock("x"));
    assert!(is_silent(&mut call).await);
    kit.servers().ids().for_each(|it| kit.plug(it));
    let plugged = Instant::now();
    assert_eq!(call.await, Ok(true));
    assert_eq!(plugged.elapsed(), Duration::ZERO, "it needs no retry");
}

#[tokio::test(start_paused = true)]
async fn what_was_sent_during_an_outage_arrives_after_it() {
    a_request_arrives_late(Pair::start(PairOptions::memory()).await).await;
    a_request_arrives_late(cluster().await).await;
}

#[tokio::test(start_paused = true)]
async fn a_link_passes_nothing_until_both_of_its_servers_are_plugged_in() {
    let cluster = cluster().await;
    let (a, b) = (ServerId::A, ServerId::B);
    cluster.unplug(a);
    cluster.unplug(b);
    cluster.plug(a);
    cluster.join(b);
    assert!(!pass_bytes(&cluster.between(a, b)).await);
    cluster.plug(b);
    cluster.wait_whole().await;
}

#[tokio::test(start_paused = true)]
async fn plugging_a_server_in_ends_no_other_fault() {
    let pair = Pair::start(PairOptions::memory()).await;
    let links = ServerId::BOTH.map(|it| pair.link_to(it));
    assert!(
        pass_bytes(&links).await,
        "the control: they carry heartbeats"
    );
    links.into_iter().for_each(Proxy::blackhole);
    pair.unplug(ServerId::B);
    pair.plug(ServerId::B);
    assert!(!pass_bytes(&links).await);
}

async fn a_crash_is_hidden(mut pair: Pair) {
    let network = pair.network();
    let address = pair.servers().address(ServerId::B).clone();
    let connect = || dial(&*network, &address, Purpose::Client);
    let mut stream = connect().await.expect("it listens");
    pair.unplug(ServerId::B);
    assert!(is_silent(connect()).await);
    pair.kill(ServerId::B);
    assert!(is_silent(stream.read_u8()).await);
    assert!(is_silent(connect()).await);

    pair.plug(ServerId::B);
    assert!(stream.read_u8().await.is_err());
    assert!(connect().await.is_err());
    pair.unplug(ServerId::B);
    assert!(is_silent(connect()).await, "also if the crash comes first");
}

#[tokio::test]
async fn nobody_learns_of_the_crash_of_an_unplugged_server() {
    let sockets = PairOptions::threads();
    let hostings = [PairOptions::memory(), sockets.clone().unix(), sockets];
    join_all(hostings.map(async |it| a_crash_is_hidden(Pair::start(it).await).await)).await;
}

#[tokio::test(start_paused = true)]
async fn a_client_on_the_unplugged_host_gets_a_held_lock_only_without_an_isolation_address() {
    let off = PairOptions::memory().without_isolation_address();
    let on_again = off.clone().isolation_address();
    for (options, expected) in [
        (PairOptions::memory(), None),
        (off, Some(true)),
        (on_again, None),
    ] {
        let pair = Pair::start(options).await;
        let address = pair.reports().await[0].address.to_string();
        let local = Clerk::builder(address.parse().expect("an address"));
        let local = local.network(pair.network()).discovery(false);
        let local = local.connect().await.expect("answered");
        let remote = pair.clerk().await;
        pair.unplug(ServerId::A);
        assert_eq!(remote.lock("x").await, Ok(true));
        assert_eq!(local.lock("x").await.ok(), expected);
    }
}
