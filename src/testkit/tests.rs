//! Servers in real time explain that they cannot follow a paused clock.

use super::{Cluster, Pair, PairOptions};

#[tokio::test(start_paused = true)]
#[should_panic(expected = "clock is paused")]
async fn a_pair_explains_that_it_needs_a_running_clock() {
    drop(Pair::start(PairOptions::threads()).await);
}

#[tokio::test(start_paused = true)]
#[should_panic(expected = "clock is paused")]
async fn a_cluster_explains_that_it_needs_a_running_clock() {
    drop(Cluster::start(3).await);
}

#[tokio::test]
#[should_panic(expected = "clock is paused")]
async fn a_clock_that_is_paused_later_is_explained_too() {
    let pair = Pair::start(PairOptions::threads()).await;
    tokio::time::pause();
    pair.wait_whole().await;
}
