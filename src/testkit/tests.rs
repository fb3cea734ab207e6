//! Tests of what a pair and a cluster have in common.

use std::time::Duration;

use super::{Cluster, Faults, Pair, PairOptions, Uplink};
use crate::clerk::{Clerk, GuardState};

async fn only_the_clerk_that_is_cut_off_loses_its_lock(mut kit: impl Faults) {
    let uplink = Uplink::to(kit.servers()).await;
    let cut_off = uplink.builder().lease(Duration::from_secs(2));
    let cut_off = cut_off.connect().await.expect("the servers answer");
    let other = Clerk::connect(kit.servers().clone())
        .await
        .expect("the servers answer");
    let first = cut_off.acquire("leader").await.expect("the servers answer");

    uplink.cut();
    let second = tokio::time::timeout(Duration::from_mins(1), other.acquire("leader")).await;
    let second = second
        .expect("the first lease expires")
        .expect("the servers answer");
    assert_eq!(first.state(), GuardState::Lost);

    uplink.mend();
    kit.restart(kit.leader().await);
    kit.wait_whole().await;
    let token = second.token();
    second.release().await.expect("the servers answer");
    assert!(
        cut_off
            .acquire("leader")
            .await
            .expect("the servers answer")
            .token()
            > token
    );
}

#[tokio::test]
async fn one_clerk_is_cut_off_from_a_pair() {
    only_the_clerk_that_is_cut_off_loses_its_lock(Pair::start(PairOptions::threads()).await).await;
}

#[tokio::test]
async fn one_clerk_is_cut_off_from_a_cluster() {
    only_the_clerk_that_is_cut_off_loses_its_lock(Cluster::start(3).await).await;
}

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
