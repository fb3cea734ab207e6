//! A leader answers a read or a renewal only after a majority has confirmed it.
//!
//! Each request is sent once, on an open connection, at the instant of the partition. The leader
//! has heard from its followers lately, so only `ReadIndex` can stop the reply.

use std::time::Duration;

use lockservice::clerk::Refusal;
use lockservice::protocol::{SessionTerms, connect};
use lockservice::testkit::{Cluster, ClusterOptions, Proxy};
use lockservice::types::{ClientId, Lease};
use tarpc::context::current;

/// Applies `fault` to all connections between the leader and its followers.
async fn assert_refuses_after(fault: fn(&Proxy)) {
    let cluster = Cluster::start_with(ClusterOptions::memory(3)).await;
    let leader = cluster.leader().await;
    let server = connect(&*cluster.network(), cluster.front(leader).addr()).await;
    let server = server.expect("it listens");
    let client = ClientId::random();
    let terms = SessionTerms::nameless(Lease::new(Duration::from_mins(1)).expect("a lease"));
    let opened = server.open_session(current(), client, Some(terms)).await;
    let session = opened.expect("a reply").expect("a session").session;
    let read_and_renew = async || {
        let (read, renewed) = tokio::join!(
            server.show(current(), "a".to_owned()),
            server.keep_alive(current(), client, session),
        );
        [read.expect("a reply").map(drop), renewed.expect("a reply")]
    };
    assert_eq!(read_and_renew().await, [Ok(()); 2]);

    for follower in cluster.servers().ids().filter(|it| *it != leader) {
        let proxies = cluster.between(leader, follower);
        proxies.into_iter().for_each(fault);
    }
    assert_eq!(read_and_renew().await, [Err(Refusal::NotReady); 2]);
}

#[tokio::test(start_paused = true)]
async fn a_leader_whose_followers_are_silent_neither_reads_nor_renews() {
    assert_refuses_after(Proxy::blackhole).await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_whose_connections_are_reset_neither_reads_nor_renews() {
    assert_refuses_after(Proxy::cut).await;
}
