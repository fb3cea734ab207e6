//! A server is killed and restarted before its silence can be noticed.

use std::time::{Duration, Instant};

use fastrand::Rng;
use lockservice::testkit::Pair;

use super::{A, B};
use crate::support::edition::rounds;
use crate::support::load::{Load, processes};

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_server_that_dies_and_is_back_at_once_loses_nothing_however_often() {
    let seed = fastrand::u64(..);
    println!("seed {seed}");
    let mut random = Rng::with_seed(seed);
    let mut pair = Pair::start(processes()).await;
    let load = Load::start(pair.servers(), 8).await;
    let mut longest = Duration::ZERO;
    for _ in 0..rounds(8, 1_000) {
        let server = if random.bool() { A } else { B };
        let killed = Instant::now();
        pair.restart(server);
        longest = longest.max(killed.elapsed());
        pair.wait_whole().await;
    }
    println!("a new process after {longest:?} at most");
    load.advance(20).await;
    load.finish(&pair).await;
}
