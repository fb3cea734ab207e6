//! `lockc members transfer` does not restart a retention. `tests/library/owned/expiry.rs` has the
//! other faults of a leader, on a paused clock.

use std::time::Duration;

use lockservice::Clerk;
use lockservice::testkit::wait_until;
use serde_json::Value;

use crate::support::group::{Group, TIMEOUT};

fn a_follower(group: &Group) -> String {
    let output = group.lockc(&["status", "--json"]).output();
    let status: Value =
        serde_json::from_slice(&output.expect("lockc runs").stdout).expect("it prints JSON");
    let mut servers = status["servers"].as_array().expect("a list").iter();
    let follower = servers.find(|it| it["role"] == "follower");
    let id = follower.expect("they are whole")["member"]["id"].as_str();
    id.expect("an id").to_owned()
}

async fn retained_for(clerk: &Clerk) -> Duration {
    let lock = clerk.show("job").await.expect("a reply");
    let holder = lock.holders().next().expect("it is held");
    holder.retained_for.expect("it is retained")
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_transfer_of_leadership_hands_over_the_remaining_time_of_a_retention() {
    const TIME: Duration = Duration::from_hours(23);
    let mut group = Group::cluster();
    group.start_all().await;
    let clerk = group.clerk().await;
    let guard = clerk.acquire("job").await.expect("it is free");
    guard.release_after(TIME).await.expect("it is held");
    let has_run = async || retained_for(&clerk).await + Duration::from_secs(2) < TIME;
    wait_until("a part of the retention is over", TIMEOUT, has_run).await;
    let before = retained_for(&clerk).await;
    let transfer = ["members", "transfer", &a_follower(&group)];
    group.lockc(&transfer).assert().code(0);
    let after = retained_for(&clerk).await;
    assert!(after <= before, "{before:?}, and then {after:?}");
    assert!(after + TIMEOUT > before, "{before:?}, and then {after:?}");
}
