//! Bytes pass between clients and a server in one direction only.

use lockservice::testkit::{Direction, Pair};

use super::{A, B};
use crate::support::edition::rounds;
use crate::support::load::{Load, processes};

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_server_that_hears_clients_and_is_not_heard_or_the_reverse_costs_them_nothing() {
    let pair = Pair::start(processes()).await;
    let before = pair.status(A).await.expect("it answers").view;
    let load = Load::start(pair.servers(), 6).await;
    for _ in 0..rounds(1, 25) {
        for server in [A, B] {
            for direction in [Direction::Replies, Direction::Requests] {
                pair.front(server).hold(direction);
                load.advance(20).await;
                // The bytes that arrive late must count neither as new replies nor as new calls.
                pair.front(server).release(direction);
                load.advance(20).await;
            }
        }
    }
    pair.wait_whole().await;
    let after = pair.status(A).await.expect("it answers").view;
    assert_eq!(after, before, "no failover");
    load.finish(&pair).await;
}
