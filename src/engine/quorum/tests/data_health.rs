//! Members whose files are lost or damaged while they run.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use tracing::Level;

use crate::administration::Refused;
use crate::engine::quorum::disk::simulated::SimulatedDisk;
use crate::engine::quorum::tests::fixtures::{Log, Member, TIMEOUT, cluster};
use crate::rpc::without_deadline;
use crate::testkit::wait_within;
use crate::transport::{MemoryNetwork, Network};
use crate::types::MemberId;

fn snapshot_name(member: &Member) -> Option<String> {
    let mut names = member.disk.names().into_iter();
    names.find(|name| name.starts_with("snapshot-"))
}

/// Fills the state until every member has replaced the start of its log by a snapshot.
async fn compact(network: &Arc<dyn Network>, members: &[Member]) {
    let clerk = members[0].clerk(network).await;
    for number in 0..200 {
        assert!(clerk.lock(format!("{number:01000}")).await.unwrap());
    }
    clerk.close().await;
    sleep(Duration::from_secs(10)).await;
}

/// Flips a bit in the middle of the snapshot, and returns its name.
fn damage(member: &Member) -> String {
    let name = snapshot_name(member).unwrap();
    member.disk.tamper(&name, |bytes| {
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
    });
    name
}

async fn start_new(network: &Arc<dyn Network>) -> Member {
    let disk = SimulatedDisk::new(9 << 32);
    Member::start(network, "memory:new".parse().unwrap(), disk).await
}

async fn add(leader: &Member, new: &Member) -> Result<MemberId, Refused> {
    let adding = leader
        .administrator
        .add(without_deadline(), new.address.clone());
    adding.await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_member_reports_a_lost_identity_within_15_seconds_and_goes_on_serving() {
    let (network, _, [leader, follower, _third]) = cluster().await;
    let log = Log::record(Level::ERROR);
    for member in [&leader, &follower] {
        assert!(member.status(&network).await.in_sync);
        member.disk.forget("identity");
    }
    sleep(Duration::from_secs(15)).await;
    for member in [&leader, &follower] {
        let status = member.status(&network).await;
        let fault = status.data_fault.unwrap();
        assert!(fault.contains("identity was deleted") && !status.in_sync);
    }
    assert_eq!(log.text().matches("`lockc backup FILE`").count(), 2);
    assert!(follower.clerk(&network).await.lock("a").await.unwrap());
    assert_eq!(leader.leads().await, Some(3));
}

#[tokio::test(start_paused = true)]
async fn a_removed_member_no_longer_warns_of_its_files() {
    let (network, _, [leader, follower, _third]) = cluster().await;
    follower.disk.forget("identity");
    sleep(Duration::from_secs(15)).await;
    let status = follower.status(&network).await;
    assert!(status.data_fault.is_some());
    let removing = leader
        .administrator
        .remove(without_deadline(), status.member.unwrap().id);
    removing.await.unwrap().unwrap();
    sleep(Duration::from_secs(15)).await;
    let log = Log::record(Level::ERROR);
    sleep(Duration::from_mins(2)).await;
    assert_eq!(follower.status(&network).await.data_fault, None);
    assert!(!log.text().contains("lockc backup"), "{}", log.text());
}

#[tokio::test(start_paused = true)]
async fn a_member_finds_damage_in_its_log_every_hour_and_reports_it_until_it_is_gone() {
    let network: Arc<dyn Network> = Arc::new(MemoryNetwork::default());
    let member = start_new(&network).await;
    let flip = || member.disk.tamper("log-00000001", |bytes| bytes[30] ^= 1);
    let fault = async |after| {
        sleep(Duration::from_mins(after)).await;
        member.status(&network).await.data_fault
    };
    for _ in 0..2 {
        flip();
        assert_eq!(fault(29).await, None);
        let found = fault(32).await.unwrap();
        assert!(found.contains("log-00000001 is damaged"), "{found}");
        flip();
        assert_eq!(fault(2).await, None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_disk_is_no_loss() {
    let (network, _, members) = cluster().await;
    let log = Log::record(Level::ERROR);
    members[1].disk.delay(Duration::from_secs(40));
    compact(&network, &members).await;
    sleep(TIMEOUT).await;
    assert_eq!(members[1].status(&network).await.data_fault, None);
    assert_eq!(log.text(), "");
}

#[tokio::test(start_paused = true)]
async fn a_leader_rewrites_a_snapshot_that_it_cannot_read_and_the_new_member_joins() {
    let (network, _, members) = cluster().await;
    compact(&network, &members).await;
    let leader = &members[0];
    let name = damage(leader);
    let log = Log::record(Level::ERROR);
    let new = start_new(&network).await;
    assert_eq!(add(leader, &new).await, Ok(new.id));
    let log = log.text();
    assert!(log.contains(&format!("{name} is damaged")), "{log}");
    assert_eq!(log.lines().count(), 1, "{log}");
    assert_eq!(new.status(&network).await.unowned_locks, 200);
    assert_eq!(leader.status(&network).await.data_fault, None);
    assert_eq!(leader.leads().await, Some(4));
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_cannot_rewrite_its_snapshot_hands_over_and_tries_again_later() {
    let (network, _, members) = cluster().await;
    compact(&network, &members).await;
    let leader = &members[0];
    damage(leader);
    let new = start_new(&network).await;
    let log = Log::record(Level::WARN);
    leader.disk.refuse_snapshots(true);
    assert_matches!(add(leader, &new).await, Err(Refused::Failed(_)));
    wait_within("the new member has the state", TIMEOUT, async || {
        new.status(&network).await.unowned_locks == 200
    })
    .await;
    assert!(
        log.text().contains("no readable snapshot"),
        "{}",
        log.text()
    );
    let status = leader.status(&network).await;
    assert!(status.data_fault.is_some() && !status.in_sync && !status.role.leads());

    leader.disk.refuse_snapshots(false);
    sleep(TIMEOUT + Duration::from_secs(1)).await;
    assert_eq!(leader.status(&network).await.data_fault, None);
}

#[tokio::test(start_paused = true)]
async fn members_that_all_lack_a_snapshot_keep_a_leader_most_of_the_time() {
    let (network, _, members) = cluster().await;
    compact(&network, &members).await;
    for member in &members {
        damage(member);
        member.disk.refuse_snapshots(true);
    }
    let term = async || members[0].status(&network).await.member.unwrap().term.0;
    let before = term().await;
    let new = start_new(&network).await;
    add(&members[0], &new).await.unwrap_err();
    sleep(Duration::from_secs(50)).await;
    assert!((1..=3).contains(&(term().await - before)));
    assert!(members[0].clerk(&network).await.lock("a").await.unwrap());
}
