//! Members start at other addresses, and other servers take theirs.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use crate::administration::form;
use crate::engine::quorum::disk::simulated::SimulatedDisk;
use crate::engine::quorum::tests::fixtures::{Member, TIMEOUT, cluster};
use crate::rpc::without_deadline;
use crate::testkit::wait_within;
use crate::transport::{Addr, Network};

/// Ample time for an election and a move.
const SETTLED: Duration = Duration::from_secs(15);

async fn kill(member: &Member) {
    member.task.abort();
    sleep(Duration::from_millis(10)).await;
}

async fn start_at(network: &Arc<dyn Network>, member: &Member, address: &str) -> Member {
    Member::start(network, address.parse().unwrap(), member.disk.copy()).await
}

/// The address at which the leader lists `member`, if that member answers there.
async fn found_at(leader: &Member, member: &Member) -> Option<Addr> {
    let members = leader.administrator.members(without_deadline()).await;
    let mut members = members.unwrap().ok()?.into_iter();
    let found = members.find(|it| it.member == member.id && it.answers);
    found.map(|it| it.address)
}

/// Returns the leader first, and the member with the lowest id last. Its peers ask it first.
async fn leader_and_followers() -> (Arc<dyn Network>, [Member; 3]) {
    let (network, _, mut members) = cluster().await;
    let highest = members.iter().map(|it| it.id).max().unwrap();
    let transfer = members[0]
        .administrator
        .transfer(without_deadline(), highest);
    assert_eq!(transfer.await.unwrap(), Ok(()));
    members.sort_by_key(|it| Reverse(it.id));
    (network, members)
}

#[tokio::test(start_paused = true)]
async fn a_member_without_a_leader_ignores_a_stranger_at_the_address_of_a_lost_member() {
    let (network, [leader, follower, lost]) = leader_and_followers().await;
    kill(&lost).await;
    let stranger = Member::start(&network, lost.address, SimulatedDisk::new(9 << 32)).await;
    form(&network, &[stranger.address]).await.unwrap();
    kill(&leader).await;
    sleep(SETTLED).await;
    assert_eq!(follower.status(&network).await.obstacle, None);
}

#[tokio::test(start_paused = true)]
async fn a_member_that_moves_ignores_an_empty_server_at_the_address_of_a_lost_member() {
    let (network, [leader, moving, lost]) = leader_and_followers().await;
    // A move needs a majority without the two members that are away.
    for number in [7, 8] {
        let address: Addr = format!("memory:{number}").parse().unwrap();
        Member::start(&network, address.clone(), SimulatedDisk::new(number << 32)).await;
        let added = leader.administrator.add(without_deadline(), address).await;
        added.unwrap().unwrap();
    }
    kill(&lost).await;
    Member::start(&network, lost.address, SimulatedDisk::new(9 << 32)).await;
    kill(&moving).await;
    let moved = start_at(&network, &moving, "memory:moved").await;
    sleep(SETTLED).await;
    assert_eq!(found_at(&leader, &moved).await, Some(moved.address));
}

#[tokio::test(start_paused = true)]
async fn a_member_is_found_when_it_moves_back_after_all_have_moved() {
    let (network, _, old) = cluster().await;
    let mut members = Vec::new();
    for member in &old {
        kill(member).await;
    }
    for member in &old {
        members.push(start_at(&network, member, &format!("memory:new-{}", member.id)).await);
    }
    let addresses: Vec<_> = members.iter().map(|it| it.address.clone()).collect();
    form(&network, &addresses).await.unwrap();
    sleep(SETTLED).await;
    wait_within("a member leads", TIMEOUT, async || {
        members.rotate_left(1);
        members[0].leads().await.is_some()
    })
    .await;
    let home = old.iter().find(|it| it.id == members[1].id).unwrap();
    kill(&members[1]).await;
    let back = start_at(&network, &members[1], &home.address.to_string()).await;
    sleep(SETTLED).await;
    assert_eq!(found_at(&members[0], &back).await, Some(back.address));
}
