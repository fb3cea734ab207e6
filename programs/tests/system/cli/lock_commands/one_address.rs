//! Clients that are given one address: a server, a DNS name, or a load balancer.

use std::future::ready;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use lockservice::testkit::{Cluster, Pair, PairOptions, wait_until};
use lockservice::transport::{BoxFuture, Resolve, SystemNetwork};
use lockservice::{Clerk, ServerId, Servers};
use lockservice_test_support::testbed::Testbed;
use serde_json::Value;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};

use crate::support::lockc::Lockc;
use crate::support::program::TIMEOUT;
use crate::support::whole::wait_until_whole;

fn addresses(servers: &Servers) -> Vec<String> {
    servers
        .addresses()
        .iter()
        .map(ToString::to_string)
        .collect()
}

/// Waits until `lockc status` says that the servers are whole, and returns them.
async fn whole(servers: &str) -> Vec<Value> {
    let ask = || Lockc::at(servers).words("status --json").output();
    let status = wait_until_whole(TIMEOUT, async || ask().await.json()).await;
    status["servers"].as_array().expect("a list").clone()
}

/// Starts a round-robin TCP load balancer, and returns its address.
async fn balancer(backends: Vec<String>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    tokio::spawn(async move {
        for backend in backends.into_iter().cycle() {
            let (mut client, _) = listener.accept().await.expect("it listens");
            tokio::spawn(async move {
                copy_bidirectional(&mut client, &mut TcpStream::connect(backend).await?).await
            });
        }
    });
    address
}

#[tokio::test]
async fn status_and_top_show_all_servers_from_any_address() {
    let (pair, cluster) = tokio::join!(Pair::start(PairOptions::threads()), Cluster::start(3));
    for all in [pair.servers(), cluster.servers()].map(addresses) {
        let more = [all[..2].join(","), balancer(all.clone()).await];
        for given in all.iter().chain(&more) {
            assert_eq!(whole(given).await.len(), all.len(), "{given}");
        }
        let header = Lockc::at(&all[1]).args(["top"]).start().line().await;
        assert_eq!(header.split_whitespace().count(), 1 + all.len(), "{header}");
        let alone = Lockc::at(&all[1])
            .args(["status", "--json", "--no-discovery"])
            .start();
        let alone = alone.ended().await.json();
        assert_eq!(alone["servers"].as_array().map(Vec::len), Some(1));
    }
}

#[tokio::test]
async fn a_load_balancer_is_enough_if_the_advertised_addresses_are_unreachable() {
    let mut cluster = Cluster::start(3).await;
    let ids = || cluster.servers().ids();
    let backend = |id: ServerId| cluster.between(id.peer(), id)[0].addr().to_string();
    let address = balancer(ids().map(backend).collect()).await;
    let leader = cluster.leader().await;
    ids().for_each(|id| cluster.front(id).blackhole());
    assert_eq!(whole(&address).await.len(), 3);
    let mut shell = Lockc::at(&address).args(["shell", "--timeout=50s"]).start();
    assert_eq!(shell.answer("lock x").await, "true");
    cluster.kill(leader);
    assert_eq!(shell.answer("unlock x").await, "true");
}

/// Resolves any name to these addresses.
#[derive(Debug)]
struct Records(Vec<SocketAddr>);

impl Resolve for Records {
    fn resolve<'a>(&'a self, _: &'a str, _: u16) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        Box::pin(ready(Ok(self.0.clone())))
    }
}

#[tokio::test]
async fn a_name_is_enough_although_the_server_of_its_first_record_hangs() {
    let mut cluster = Cluster::start(3).await;
    cluster.stop(ServerId::A);
    let records = addresses(cluster.servers()).into_iter();
    let records = records.map(|it| it.parse().expect("an IP address and a port"));
    let network = Arc::new(SystemNetwork::with_resolver(Records(records.collect())));
    let builder = Clerk::builder("lock.test:5100".parse().expect("a list"));
    let clerk = builder.network(network).timeout(TIMEOUT).connect().await;
    assert_eq!(clerk.expect("a server answers").lock("x").await, Ok(true));
}

/// The holder's own server goes last, and without notice. No poll ends by itself meanwhile.
#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_holder_keeps_its_lock_while_every_member_is_killed_and_replaced() {
    let mut cluster = Testbed::on_sockets(&["0", "1", "2", "3", "4", "5"]);
    let all = cluster.addresses.clone();
    for (index, address) in all.iter().enumerate() {
        cluster.spawn(index, cluster.lockd(index));
        let listens = async || {
            let health = Lockc::at(address).args(["health", address]);
            health.output().await.code == Some(1)
        };
        wait_until("it listens", TIMEOUT, listens).await;
    }
    let members = async |servers: &[String], args: &[&str]| {
        let args = [&["--timeout=50s", "members"], args].concat();
        let ended = Lockc::at(servers.join(",")).args(args).output().await;
        assert_eq!(ended.code, Some(0), "{ended:?}");
    };
    members(&all[..3], &["init"]).await;
    let mut old: Vec<_> = whole(&all[0]).await.into_iter().enumerate().collect();
    old.sort_by_key(|(_, server)| server["role"] == "leader");
    let builder = Clerk::builder(all[old[2].0].parse().expect("a list")).timeout(TIMEOUT);
    let clerk = builder.lease(Duration::from_hours(1)).connect().await;
    let guard = clerk
        .expect("it answers")
        .acquire("x")
        .await
        .expect("it is free");
    for ((index, server), new) in old.into_iter().zip(3..) {
        cluster.kill(index);
        let id = server["member"]["id"].as_str().expect("an id");
        members(&all[..new], &["remove", id]).await;
        members(&all[..new], &["add", &all[new]]).await;
    }
    guard.release().await.expect("it was held throughout");
}
