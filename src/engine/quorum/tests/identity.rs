//! A server counts as a member only with that member's id, cluster and current data.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use tracing::Level;

use crate::administration::{Refused, form};
use crate::engine::quorum::tests::fixtures::{Log, Member, TIMEOUT, cluster};
use crate::engine::simulated::SimulatedDisk;
use crate::rpc::{DialError, Purpose, Rejection, dial, without_deadline};
use crate::server::{Server, member::MemberOptions};
use crate::testkit::{wait_until, wait_within};
use crate::transport::{Addr, Network};
use crate::types::{ClusterId, MemberId};

#[tokio::test(start_paused = true)]
async fn a_member_rejects_a_connection_for_another_member_or_another_cluster() {
    let (network, cluster, [leader, follower, third]) = cluster().await;
    let dial = async |to, cluster| {
        let from = leader.id;
        let purpose = Purpose::Member { from, to, cluster };
        dial(&*network, &follower.address, purpose).await.map(drop)
    };
    assert_eq!(dial(follower.id, cluster).await, Ok(()));
    assert_eq!(
        dial(third.id, cluster).await,
        Err(DialError::Rejected(Rejection::OtherMember))
    );
    assert_eq!(
        dial(follower.id, ClusterId(cluster.0 ^ 1)).await,
        Err(DialError::Rejected(Rejection::OtherCluster))
    );
}

fn elsewhere() -> Addr {
    "memory:elsewhere".parse().unwrap()
}

/// Waits until the leader knows that the member at `address` has its whole log.
async fn until_caught_up(leader: &Member, address: &Addr) {
    wait_within("the member has the whole log", TIMEOUT, async || {
        let members = leader.administrator.members(without_deadline()).await;
        let mut members = members.unwrap().into_iter().flatten();
        members.any(|it| it.address == *address && it.lag == Some(0))
    })
    .await;
}

/// Returns a copy of the follower's disk, which lacks the entry that locks `a`. The follower has
/// acknowledged that entry, and is killed.
async fn stale_copy(
    network: &Arc<dyn Network>,
    leader: &Member,
    follower: &Member,
) -> SimulatedDisk {
    let copy = follower.disk.copy();
    assert_eq!(leader.clerk(network).await.lock("a").await, Ok(true));
    until_caught_up(leader, &follower.address).await;
    follower.task.abort();
    wait_within("it ends", TIMEOUT, async || follower.task.is_finished()).await;
    copy
}

/// Runs a server on `copy` at a new address, and checks that it exits because the copy is stale.
async fn assert_may_not_move(network: &Arc<dyn Network>, member: MemberId, copy: &SimulatedDisk) {
    let mut options = MemberOptions::new("unused".into(), elsewhere());
    options.network = network.clone();
    let server = Server::bind_simulated(options, copy).await.unwrap();
    let ended = timeout(TIMEOUT, server.run(pending())).await;
    let error = ended.expect("the copy exits").unwrap_err().to_string();
    let expected = Refused::StaleCopy(member).to_string();
    assert!(error.contains(&expected), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_copy_that_lacks_an_acknowledged_entry_exits_and_the_current_data_moves() {
    let (network, _, [leader, follower, _]) = cluster().await;
    let copy = stale_copy(&network, &leader, &follower).await;
    assert_may_not_move(&network, follower.id, &copy).await;
    let moved = Member::start(&network, elsewhere(), follower.disk.copy()).await;
    until_caught_up(&leader, &moved.address).await;
}

/// The member leads when it is killed, so it has acknowledged nothing to the next leader.
#[tokio::test(start_paused = true)]
async fn a_copy_that_lacks_a_term_that_its_member_has_led_exits() {
    let (network, _, [first, second, _]) = cluster().await;
    let copy = second.disk.copy();
    let transferred = first.administrator.transfer(without_deadline(), second.id);
    transferred.await.unwrap().unwrap();
    until_caught_up(&second, &first.address).await;
    second.task.abort();
    assert_may_not_move(&network, second.id, &copy).await;
}

#[tokio::test(start_paused = true)]
async fn a_stale_copy_at_the_listed_address_gives_way_to_the_current_data() {
    let (network, _, [leader, follower, _]) = cluster().await;
    let copy = stale_copy(&network, &leader, &follower).await;
    let stale = Member::start(&network, follower.address, copy).await;
    let moved = Member::start(&network, elsewhere(), follower.disk.copy()).await;
    until_caught_up(&leader, &moved.address).await;
    wait_within("the copy exits", TIMEOUT, async || stale.task.is_finished()).await;
}

#[tokio::test(start_paused = true)]
async fn a_member_that_restarts_on_a_stale_copy_is_reported_and_harms_no_other() {
    let errors = Log::record(Level::ERROR);
    let (network, _, [leader, follower, _]) = cluster().await;
    let copy = stale_copy(&network, &leader, &follower).await;
    let stale = Member::start(&network, follower.address, copy).await;
    let report = format!("member {} has lost what it had on disk", stale.id);
    let is_reported = async || errors.text().contains(&report);
    wait_within("the leader reports the loss", TIMEOUT, is_reported).await;
    assert_eq!(leader.clerk(&network).await.unlock("a").await, Ok(true));
    assert_eq!(leader.leads().await, Some(3));
}

#[tokio::test(start_paused = true)]
async fn a_member_is_displaced_only_if_it_has_not_served_and_reaches_no_majority() {
    let (network, _, [leader, second, third]) = cluster().await;
    let stop = async |member: &Member| {
        member.task.abort();
        sleep(Duration::from_millis(1)).await;
    };
    let sees_other = async |member: &Member| {
        let status = member.status(&network).await;
        assert_eq!(status.displaced_by, None);
        let reason = status.reason.unwrap_or_default();
        reason.contains("belongs to another cluster")
    };
    assert_eq!(second.status(&network).await.reason, None);
    stop(&leader).await;
    stop(&third).await;
    let disk = SimulatedDisk::new(9 << 32);
    let stranger = Member::start(&network, leader.address.clone(), disk).await;
    let other = form(&network, &[stranger.address]).await.unwrap();
    sleep(Duration::from_secs(5)).await;
    assert!(sees_other(&second).await);

    stop(&second).await;
    let second = Member::start(&network, second.address, second.disk).await;
    let is_displaced = async || second.status(&network).await.displaced_by == Some(other);
    wait_until("it is displaced", TIMEOUT, is_displaced).await;

    second.disk.delay(Duration::from_secs(2));
    let _third = Member::start(&network, third.address, third.disk).await;
    wait_until("it has a majority", TIMEOUT, async || !is_displaced().await).await;
    assert!(sees_other(&second).await);
}
