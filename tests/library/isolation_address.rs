//! A server of a pair needs an isolation address if its peer may be on another host.

use std::assert_matches;
use std::sync::Arc;

use lockservice::server::BindError;
use lockservice::transport::MemoryNetwork;
use lockservice::{Server, ServerBuilder, ServerId, Servers};

/// Returns the first server of a pair. It listens in memory, and dials nobody before it runs.
fn builder(peer: &str) -> ServerBuilder {
    let servers = Servers::new("memory:a", peer).expect("two addresses");
    Server::builder(servers, ServerId::A).network(Arc::new(MemoryNetwork::new()))
}

#[tokio::test]
async fn a_peer_on_another_host_needs_an_isolation_address_or_the_opt_out() {
    for peer in ["b.example:5100", "192.0.2.2:5100", "[2001:db8::2]:5100"] {
        let refused = builder(peer).bind().await.expect_err("it has none");
        assert_matches!(refused, BindError::NoIsolationAddress { .. });
        assert!(refused.to_string().contains(peer), "{refused}");

        let address = "192.0.2.3:9".parse().expect("an address");
        let bound = builder(peer).isolation_address(address).bind().await;
        drop(bound.expect("it has one"));
        let bound = builder(peer).without_isolation_address().bind().await;
        drop(bound.expect("it wants none"));
    }
}

#[tokio::test]
async fn a_peer_on_the_same_host_needs_no_isolation_address() {
    for peer in ["memory:b", "localhost:1", "127.0.0.2:1", "[::1]:1"] {
        drop(builder(peer).bind().await.expect(peer));
    }
}
