//! The test kit has no isolation address for a pair of processes.

use lockservice::ServerId;
use lockservice::testkit::{Faults, Pair, PairOptions};

fn processes() -> PairOptions {
    PairOptions::processes(env!("CARGO_BIN_EXE_lockd"))
}

#[tokio::test]
#[should_panic(expected = "accept that by `PairOptions::without_isolation_address`")]
async fn a_pair_of_processes_refuses_to_unplug_a_server() {
    Faults::unplug(&Pair::start(processes()).await, ServerId::A);
}

#[tokio::test]
async fn a_pair_of_processes_unplugs_a_server_if_the_test_wants_no_isolation_address() {
    let pair = Pair::start(processes().without_isolation_address()).await;
    let clerk = pair.clerk().await;
    pair.unplug(ServerId::A);
    assert_eq!(clerk.lock("x").await, Ok(true));
    pair.plug(ServerId::A);
    pair.wait_whole().await;
    assert_eq!(clerk.lock("x").await, Ok(false));
}
