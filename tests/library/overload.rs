//! A server whose renewals wait long for the processor admits no new holders.

use std::time::Duration;

use futures::future::join_all;
use lockservice::clerk::{Refusal, Resource};
use lockservice::internals::config::{LEASE, MAX_FRAME_BYTES};
use lockservice::internals::rpc::{Purpose, client_transport, dial, without_deadline};
use lockservice::protocol::{LockServiceClient, SessionTerms};
use lockservice::types::{ClientId, Lease, SessionId};
use tarpc::client::Config;
use tokio::time::advance;

use crate::alone::Alone;

/// Returns whether a session is admitted.
async fn opens(client: &LockServiceClient, has_lease: bool) -> bool {
    let terms = Lease::new(LEASE).ok().filter(|_| has_lease);
    let terms = terms.map(SessionTerms::nameless);
    let opened = client.open_session(without_deadline(), ClientId::random(), terms);
    match opened.await.expect("an answer") {
        Ok(_) => true,
        Err(Refusal::Overloaded(Resource::Calls)) => false,
        Err(other) => panic!("{other}"),
    }
}

/// Lets all `clients` renew at once, while each turn of the runtime takes `step`.
async fn renew(clients: &[LockServiceClient], step: Duration) {
    let renew = |it: &LockServiceClient| {
        let client = it.clone();
        let id = ClientId::random();
        async move {
            client
                .keep_alive(without_deadline(), id, SessionId(1))
                .await
        }
    };
    let answers = starved(step, join_all(clients.iter().map(renew))).await;
    assert!(answers.iter().all(Result::is_ok));
}

async fn starved<T>(step: Duration, work: impl Future<Output = T>) -> T {
    let starving = tokio::spawn(async move {
        loop {
            advance(step).await;
        }
    });
    let output = work.await;
    starving.abort();
    output
}

#[tokio::test(start_paused = true)]
async fn sessions_with_a_lease_are_refused_only_while_many_renewals_wait_long() {
    let server = Alone::start().await;
    drop(server.clerk().await);
    let connect = async |_| {
        let stream = dial(
            &*server.pair.network(),
            &server.pair.servers().addresses()[0],
            Purpose::Client,
        )
        .await;
        let transport = client_transport(stream.expect("it listens"), MAX_FRAME_BYTES);
        LockServiceClient::new(Config::default(), transport).spawn()
    };
    let clients = join_all((0..800).map(connect)).await;
    let [short, long] = [1, 100].map(Duration::from_millis);
    let newcomer = &clients[0];
    renew(&clients, short).await;
    renew(&clients[..100], long).await;
    let arrivals = join_all(clients.iter().map(|it| opens(it, true)));
    assert!(!starved(long, arrivals).await.contains(&false));

    renew(&clients, long).await;
    assert!(opens(newcomer, false).await);
    advance(Duration::from_millis(1_500)).await;
    assert!(!opens(newcomer, true).await, "a lull is no room");
    let admitted_after = async |millis| {
        advance(Duration::from_millis(millis)).await;
        let arrivals = join_all(clients.iter().map(|it| opens(it, true))).await;
        arrivals.into_iter().filter(|it| *it).count()
    };
    let first = admitted_after(3_500).await;
    assert!((160..500).contains(&first), "a slow start: {first}");
    assert_eq!(admitted_after(3_000).await, clients.len());
}
