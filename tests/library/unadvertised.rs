//! A clerk that knows a server only by a name that the servers do not advertise.

use std::time::Duration;

use lockservice::testkit::{Pair, PairOptions, Proxy};
use lockservice::{Clerk, ServerId};
use tokio::time::{sleep, timeout};

#[tokio::test(start_paused = true)]
async fn a_late_renewal_dials_another_server_and_not_the_other_name_of_the_silent_one() {
    let pair = Pair::start(PairOptions::memory()).await;
    let alias = Proxy::start(pair.front(ServerId::A).addr().clone()).await;
    let alias = alias.expect("an address");
    let builder = Clerk::builder(alias.addr().to_string().parse().expect("an address"));
    let clerk = builder
        .network(pair.network())
        .connect()
        .await
        .expect("answered");
    let _guard = clerk.acquire("x").await.expect("free");
    sleep(Duration::from_secs(1)).await;
    let dials = || ServerId::BOTH.map(|server| pair.front(server).traffic().accepted);
    let [primary, backup] = dials();
    alias.blackhole();
    let dialled = async {
        while dials() == [primary, backup] {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(lockservice::internals::config::LEASE, dialled)
        .await
        .expect("it dials");
    assert_eq!(dials(), [primary, backup + 1]);
}
