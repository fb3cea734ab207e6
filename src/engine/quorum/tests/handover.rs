//! A handover begins only if it can succeed, and one that fails does not stop the cluster.

use std::assert_matches;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use tokio::time::{Instant, sleep};

use crate::administration::{Command, CommandError, Refused};
use crate::engine::quorum::tests::fixtures::{Member, TIMEOUT, cluster};
use crate::service::{Obstacle, RoleName};
use crate::testkit::wait_within;
use crate::transport::{Addr, BoxFuture, Listener, Network, Stream};

/// After this long, a leader knows which followers cannot connect to it.
const NOTICED: Duration = Duration::from_secs(5);

/// The network of a member behind a firewall that drops what it dials.
#[derive(Debug)]
struct Firewalled(Arc<dyn Network>);

impl Network for Firewalled {
    fn connect<'a>(&'a self, _: &'a Addr) -> BoxFuture<'a, io::Result<Stream>> {
        std::future::pending().boxed()
    }

    fn listen<'a>(&'a self, addr: &'a Addr) -> BoxFuture<'a, io::Result<Listener>> {
        self.0.listen(addr)
    }
}

/// A cluster in which one follower has just restarted behind a firewall.
struct Site {
    network: Arc<dyn Network>,
    leader: Member,
    one_way: Member,
    healthy: Member,
}

impl Site {
    /// Of the two followers, the one with the lower id is behind the firewall, because it would be
    /// the first choice for a successor.
    async fn start() -> Self {
        let (network, _, mut members) = cluster().await;
        members[1..].sort_by_key(|it| it.id);
        let [leader, stopped, healthy] = members;
        stopped.task.abort();
        sleep(Duration::from_millis(10)).await;
        let own: Arc<dyn Network> = Arc::new(Firewalled(network.clone()));
        let one_way = Member::start_on(&own, &network, stopped.address, stopped.disk.copy()).await;
        Self {
            network,
            leader,
            one_way,
            healthy,
        }
    }

    /// The same, without the healthy follower.
    async fn of_two_voters() -> Self {
        let site = Self::start().await;
        assert_eq!(site.command().remove(site.healthy.id).await, Ok(()));
        site.healthy.task.abort();
        site
    }

    fn command(&self) -> Command {
        let addresses = [self.leader.address.clone(), self.healthy.address.clone()];
        Command::new(&self.network, &addresses, TIMEOUT)
    }

    async fn term(&self) -> u64 {
        self.leader
            .status(&self.network)
            .await
            .member
            .unwrap()
            .term
            .0
    }
}

#[track_caller]
fn assert_refused(result: &Result<(), CommandError>, cause: &str) {
    let Err(CommandError::Refused(Refused::Unreachable { why, .. })) = result else {
        panic!("{result:?}");
    };
    assert!(why.contains(cause), "{why}");
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_cannot_connect_gets_no_leadership() {
    let site = Site::start().await;
    sleep(NOTICED).await;
    let term = site.term().await;
    let transferred = site.command().transfer(site.one_way.id).await;
    assert_refused(&transferred, "cannot connect to the leader");

    // A dead member stays removable beside it.
    site.healthy.task.abort();
    assert_eq!(site.command().remove(site.healthy.id).await, Ok(()));
    let removed = site.command().remove(site.leader.id).await;
    assert_refused(&removed, "cannot connect to the leader");
    let clerk = site.leader.clerk(&site.network).await;
    assert_eq!(clerk.lock("after").await, Ok(true));
    assert_eq!(site.term().await, term);
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_stops_or_is_removed_prefers_a_follower_that_can_connect() {
    for is_removed in [false, true] {
        let site = Site::start().await;
        sleep(NOTICED).await;
        let term = site.term().await;
        if is_removed {
            assert_eq!(site.command().remove(site.leader.id).await, Ok(()));
        } else {
            site.leader.stop();
            sleep(Duration::from_millis(500)).await;
        }
        let status = site.healthy.status(&site.network).await;
        assert_eq!(status.role, RoleName::Leader);
        assert_eq!(status.member.unwrap().term.0, term + 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_stalled_leader_waits_for_its_disk_if_no_follower_can_take_over() {
    let site = Site::of_two_voters().await;
    sleep(NOTICED).await;
    let term = site.term().await;
    let clerk = site.leader.clerk(&site.network).await;
    site.leader.disk.set_sync_time(Duration::from_secs(4));
    assert_eq!(clerk.lock("slow").await, Ok(true));
    site.leader.disk.set_sync_time(Duration::ZERO);
    assert_eq!(clerk.lock("after").await, Ok(true));
    assert_eq!(site.term().await, term);
}

/// A follower reports that it cannot connect only after it has tried for some seconds.
#[tokio::test(start_paused = true)]
async fn a_leader_whose_handover_fails_stands_again_and_is_asked_for_no_second_one() {
    for removes_leader in [false, true] {
        let site = Site::of_two_voters().await;
        let term = site.term().await;
        let begun = Instant::now();
        let command = async {
            if removes_leader {
                let removed = site.command().remove(site.leader.id).await;
                assert_refused(&removed, "did not take over");
            } else {
                let transferred = site.command().transfer(site.one_way.id).await;
                assert_matches!(transferred, Err(CommandError::Unknown(_)));
            }
        };
        let meanwhile = async {
            sleep(Duration::from_millis(500)).await;
            assert_eq!(
                site.leader.status(&site.network).await.role,
                RoleName::Starting
            );
        };
        tokio::join!(command, meanwhile);
        let clerk = site.leader.clerk(&site.network).await;
        assert_eq!(clerk.lock("after").await, Ok(true));
        assert!(begun.elapsed() < Duration::from_secs(14));
        // The follower has stood in the term between.
        sleep(TIMEOUT).await;
        assert_eq!(site.term().await, term + 2);
    }
}

#[tokio::test(start_paused = true)]
async fn a_transfer_and_a_removal_of_its_target_run_one_after_the_other() {
    for delay in (0..=200).step_by(40) {
        let (network, _, [leader, target, third]) = cluster().await;
        let addresses = [leader.address.clone(), target.address.clone()];
        let command = || Command::new(&network, &addresses, TIMEOUT);
        assert_eq!(command().remove(third.id).await, Ok(()));
        // A retention makes the handover wait for one more commit, in which a removal could begin.
        let clerk = leader.clerk(&network).await;
        let guard = clerk.acquire("retained").await.unwrap();
        guard.retain(10 * TIMEOUT).await.unwrap();
        guard.release().await.unwrap();
        sleep(Duration::from_secs(5)).await;
        target.disk.set_sync_time(Duration::from_millis(100));
        let begun = Instant::now();
        let removal = async {
            sleep(Duration::from_millis(delay)).await;
            command().remove(target.id).await
        };
        let (transferred, removed) = tokio::join!(command().transfer(target.id), removal);
        let is_refused = matches!(transferred, Err(CommandError::Refused(_)));
        assert!(transferred.is_ok() || is_refused, "{transferred:?}");
        assert_eq!(removed, Ok(()));
        assert_eq!(clerk.lock("after").await, Ok(true));
        assert!(begun.elapsed() < Duration::from_secs(5));
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_is_removed_while_its_disk_stalls_learns_of_it() {
    let (network, _, [stalled, one, other]) = cluster().await;
    stalled.disk.set_sync_time(10 * TIMEOUT);
    assert_eq!(one.clerk(&network).await.lock("stalls").await, Ok(true));
    let is_replaced = async || one.leads().await.or(other.leads().await).is_some();
    wait_within("another member leads", TIMEOUT, is_replaced).await;
    let command = Command::new(&network, &[one.address, other.address], TIMEOUT);
    assert_eq!(command.remove(stalled.id).await, Ok(()));
    sleep(Duration::from_secs(3)).await;
    let obstacle = stalled.status(&network).await.obstacle;
    assert_eq!(obstacle, Some(Obstacle::Removed));
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_returns_from_a_long_stall_does_not_depose_its_successor() {
    let (network, _, [stalled, other, _]) = cluster().await;
    stalled.disk.set_sync_time(10 * TIMEOUT);
    assert_eq!(other.clerk(&network).await.lock("stalls").await, Ok(true));
    sleep(Duration::from_secs(40)).await;
    let term = async |member: &Member| member.status(&network).await.member.unwrap().term;
    let before = term(&other).await;
    stalled.disk.set_sync_time(Duration::ZERO);
    sleep(Duration::from_secs(15)).await;
    assert_eq!([term(&stalled).await, term(&other).await], [before; 2]);
}
