//! Members whose log grows much larger than their memory, beside a state that is nearly full.

use std::collections::BTreeSet;

use futures::future::join_all;
use lockservice::Clerk;
use lockservice::clerk::{ServerStatus, status_of};
use rustix::process::Signal;

use crate::fixture::{Fixture, STATUS_TIMEOUT};

const MIB: u64 = 1 << 20;
const COMPACTIONS: usize = 10;
const AT_ONCE: u32 = 128;

pub(crate) async fn a_small_member_keeps_its_log_within_its_limit() -> Result<(), String> {
    stays_within(64 * MIB).await
}

pub(crate) async fn a_member_of_the_manifest_keeps_its_log_within_its_limit() -> Result<(), String>
{
    stays_within(512 * MIB).await
}

async fn stays_within(memory: u64) -> Result<(), String> {
    let mut fixture = Fixture::of(&["a", "b", "c"], memory).await?;
    let clerk = fixture.clerk().await;
    fill(&fixture, &clerk).await;
    let follower = if status(&fixture).await.leader.as_ref() == Some(&fixture.addresses[1]) {
        2
    } else {
        1
    };

    // A member that hangs keeps its connection, on which the leader goes on sending.
    fixture.signal(follower, Signal::STOP);
    compact_often(&mut fixture, &clerk).await;
    fixture.signal(follower, Signal::CONT);
    compact_often(&mut fixture, &clerk).await;
    fixture.until_whole().await;

    fixture.start(follower);
    fixture.until_whole().await;
    Ok(())
}

/// The status of the first member, which always runs.
async fn status(fixture: &Fixture) -> ServerStatus {
    let network = std::sync::Arc::new(lockservice::SystemNetwork::default()) as _;
    let first = lockservice::ServerId::A;
    let report = status_of(&network, &fixture.servers(), first, STATUS_TIMEOUT).await;
    report.status.expect("it answers")
}

/// Takes 90 % of the memory for locks.
async fn fill(fixture: &Fixture, clerk: &Clerk) {
    for round in 0.. {
        let names = (0..AT_ONCE).map(|number| format!("{round}/{number:01000}"));
        let locked = join_all(names.map(|name| clerk.lock(name))).await;
        assert_eq!(locked.iter().find(|it| it.is_err()), None);
        let status = status(fixture).await;
        if status.state_bytes >= status.state_limit.expect("a limit") / 10 * 9 {
            return;
        }
    }
}

/// Makes grants with 2 KB of name and value, and holds none of them.
async fn compact_often(fixture: &mut Fixture, clerk: &Clerk) {
    let cycle = async |number| {
        let request = clerk
            .request(format!("{number:01000}"))
            .value("v".repeat(1_000));
        let guard = request.acquire().await.expect("it is free");
        guard.release().await.expect("it was held");
    };
    let mut snapshots = BTreeSet::new();
    while snapshots.len() <= COMPACTIONS {
        join_all((0..AT_ONCE).map(&cycle)).await;
        fixture.assert_alive();
        snapshots.insert(status(fixture).await.member.expect("a member").snapshot);
    }
}
