//! A request that only joins a queue waits for the next replication, but delays no grant. The
//! servers run on this runtime, so the paused clock advances only while all of them wait.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join;
use lockservice::inspect::LockMode;
use lockservice::internals::administration::form;
use lockservice::internals::engine::simulated::SimulatedDisk;
use lockservice::internals::rpc::without_deadline;
use lockservice::internals::server::MemberOptions;
use lockservice::protocol::{AcquireOptions, Acquired, CallId, SessionTerms, connect};
use lockservice::transport::{Addr, MemoryNetwork};
use lockservice::types::{ClientId, Lease, Seq};
use lockservice::{Network, Server, ServerId, Servers};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep};

const LINGER: Duration = Duration::from_millis(1);

async fn timed<T>(call: impl Future<Output = T>) -> (T, Duration) {
    sleep(7 * LINGER).await; // The servers go idle.
    let begun = Instant::now();
    (call.await, begun.elapsed())
}

async fn only_a_second_waiter_lingers(network: &dyn Network, leader: &Addr) {
    sleep(Duration::from_secs(30)).await; // The servers settle their roles.
    let server = connect(network, leader).await.expect("it listens");
    let client = ClientId::random();
    let terms = SessionTerms::nameless(Lease::new(Duration::from_mins(1)).expect("a lease"));
    let opened = server.open_session(without_deadline(), client, Some(terms));
    let session = opened.await.expect("a reply").expect("a session").session;
    let id = |seq| CallId {
        client,
        session,
        seq: Seq(seq),
        first_incomplete: Seq(0),
    };
    let acquire = async |seq, waits| {
        let mode = LockMode::Exclusive;
        let options = AcquireOptions { mode, waits };
        let acquired = server.acquire(without_deadline(), id(seq), "x".into(), options);
        acquired.await.expect("a reply").expect("no refusal")
    };

    let (granted, took) = timed(acquire(0, true)).await;
    assert!(matches!(granted, Acquired::Granted(_)) && took.is_zero());
    for (seq, waits, expected) in [
        (1, true, (Acquired::Queued, Duration::ZERO)),
        (2, false, (Acquired::Held, Duration::ZERO)),
        (3, true, (Acquired::Queued, LINGER)),
    ] {
        assert_eq!(timed(acquire(seq, waits)).await, expected, "call {seq}");
    }

    let release = async {
        // These yields let the waiter's request reach the leader's driver.
        for _ in 0..100 {
            yield_now().await;
        }
        let released = server.release(without_deadline(), id(5), Seq(0));
        released.await.expect("a reply")
    };
    let both = timed(Box::pin(join(acquire(4, true), release))).await;
    assert_eq!(both, ((Acquired::Queued, Ok(true)), Duration::ZERO));
}

#[tokio::test(start_paused = true)]
async fn a_primary_forwards_a_waiter_with_the_next_release() {
    let network = Arc::new(MemoryNetwork::new());
    let servers = Servers::new("memory:a", "memory:b").expect("a pair");
    for me in ServerId::BOTH {
        let server = Server::builder(servers.clone(), me).network(network.clone());
        tokio::spawn(server.bind().await.expect("it is free").run(pending()));
    }
    only_a_second_waiter_lingers(&*network, servers.address(ServerId::A)).await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_proposes_a_waiter_with_the_next_release() {
    let network: Arc<dyn Network> = Arc::new(MemoryNetwork::new());
    let members: [Addr; 1] = ["memory:a".parse().expect("an address")];
    let mut options = MemberOptions::new("unused".into(), members[0].clone());
    options.network = network.clone();
    let server = Server::bind_simulated(options, &SimulatedDisk::new(1 << 32)).await;
    tokio::spawn(server.expect("it is free").run(pending()));
    form(&network, &members).await.expect("it is empty");
    only_a_second_waiter_lingers(&*network, &members[0]).await;
}
