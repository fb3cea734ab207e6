//! Locks with more holders and waiters than a reply can list.

use futures::future::try_join_all;
use lockservice::Clerk;

use super::waiters::queue;
use crate::support::fixture::Fixture;
use crate::support::group::Group;

#[tokio::test]
async fn why_does_not_rule_out_a_cycle_that_it_cannot_see() {
    // A reply is truncated at a number of entries (first case), or at a size (second case).
    for (session_name, readers) in [(String::new(), 260), ("x".repeat(256), 120)] {
        let fixture = Fixture::new().await;
        let crowd = Clerk::builder(fixture.pair.servers().clone()).name(session_name);
        let crowd = crowd.connect().await.expect("a server answers");
        let reads = (0..readers).map(|_| crowd.request("a").shared().acquire());
        let _reads = try_join_all(reads).await.expect("it is shared");
        let json = fixture.output("show a --json").await.json();
        assert_eq!(json["truncated"], true);
        let writer = fixture.clerk().await;
        let _b = writer.acquire("b").await.expect("it is free");
        let _waits = (queue(&writer, "a", 0).await, queue(&crowd, "b", 0).await);
        let why = fixture.output("why b").await.stdout;
        assert!(why.contains("\nInconclusive: "), "{why}");
        let json = fixture.output("why b --json").await.json();
        assert_eq!(json["truncated"], true);
    }
}

#[tokio::test]
async fn the_admin_api_finds_a_cycle_behind_other_waiters() {
    let mut pair = Group::pair();
    pair.start_all().await;
    let one = pair.clerk().await;
    let other = pair.clerk().await;
    let crowd = pair.clerk().await;
    let _a = one.acquire("a").await.expect("it is free");
    let _b = other.acquire("b").await.expect("it is free");
    for ahead in 0..4 {
        drop(queue(&crowd, "a", ahead).await);
    }
    let _waits = (queue(&other, "a", 4).await, queue(&one, "b", 0).await);
    let found = pair.json(0, "/api/v1/deadlocks").await;
    assert_eq!(found["deadlocks"][0].as_array().map(Vec::len), Some(2));
    assert_eq!(found["truncated"], false);
}
