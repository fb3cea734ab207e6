use std::assert_matches;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::administration::{Command, Refused};
use crate::clerk::Clerk;
use crate::config::Timing;
use crate::engine::quorum::entry::{Entry, Membership};
use crate::engine::quorum::protocol::{Append, Appended, ConsensusClient, Position, Vote};
use crate::engine::quorum::tests::fixtures::{Member, TIMEOUT, cluster};
use crate::rpc::{Batcher, Purpose, dial, without_deadline};
use crate::testkit::wait_within;
use crate::types::Term;

const NO_MAJORITY: Refused = Refused::NoMajority {
    voters: 2,
    answering: 1,
};

/// Returns a cluster whose member at `index` has just begun a sync that takes `sync_time`.
async fn syncing(index: usize, sync_time: Duration) -> (Clerk, [Member; 3]) {
    let (network, _, members) = cluster().await;
    let clerk = members[0].clerk(&network).await;
    members[index].disk.set_sync_time(sync_time);
    assert_eq!(clerk.lock("before").await, Ok(true));
    (clerk, members)
}

#[tokio::test(start_paused = true)]
async fn a_removal_is_refused_if_the_rest_would_need_a_follower_whose_sync_hangs() {
    for (removed, seconds) in [(2, 2), (2, 0), (0, 2)] {
        let (clerk, members) = syncing(1, TIMEOUT).await;
        sleep(Duration::from_secs(seconds)).await;
        let leader = &members[0].administrator;
        let reply = leader.remove(without_deadline(), members[removed].id).await;
        assert_eq!(reply.unwrap(), Err(NO_MAJORITY));
        assert_eq!(clerk.lock("after").await, Ok(true));
    }
}

#[tokio::test(start_paused = true)]
async fn a_removal_is_refused_if_the_rest_would_need_a_leader_whose_sync_hangs() {
    let (clerk, [leader, _, healthy]) = syncing(0, TIMEOUT).await;
    sleep(Duration::from_secs(2)).await;
    let reply = leader
        .administrator
        .remove(without_deadline(), healthy.id)
        .await;
    assert_matches!(reply, Ok(Err(Refused::NoMajority { .. })));
    leader.disk.set_sync_time(Duration::ZERO);
    assert_eq!(clerk.lock("after").await, Ok(true));
}

#[tokio::test(start_paused = true)]
async fn a_member_whose_sync_hangs_gets_no_leadership_and_is_removed_at_once() {
    let (_clerk, [leader, hung, _]) = syncing(1, TIMEOUT).await;
    sleep(Duration::from_secs(2)).await;
    let reply = leader
        .administrator
        .transfer(without_deadline(), hung.id)
        .await;
    assert_matches!(reply, Ok(Err(Refused::Unreachable { .. })));
    let begun = Instant::now();
    let reply = leader
        .administrator
        .remove(without_deadline(), hung.id)
        .await;
    assert_eq!(reply.unwrap(), Ok(()));
    assert!(begun.elapsed() < Timing::default().election_timeout);
}

/// The log of a quiet cluster is complete on every member, and heartbeats need no disk.
#[tokio::test(start_paused = true)]
async fn a_quiet_cluster_does_not_rely_on_a_follower_that_has_just_failed() {
    let exit: fn(&Member) = |it| it.task.abort();
    let hang: fn(&Member) = |it| it.disk.set_sync_time(TIMEOUT);
    for fail in [exit, hang] {
        let (network, _, [leader, failed, healthy]) = cluster().await;
        fail(&failed);
        sleep(Duration::from_millis(300)).await;
        assert_does_not_count(&leader, &failed, &healthy).await;
        let administrator = &leader.administrator;
        let reply = administrator.remove(without_deadline(), failed.id).await;
        assert_eq!(reply.unwrap(), Ok(()));
        assert_eq!(leader.clerk(&network).await.lock("after").await, Ok(true));
    }
}

#[tokio::test(start_paused = true)]
async fn a_draining_member_does_not_count_but_can_be_removed() {
    for index in [1, 0] {
        let (network, _, members) = cluster().await;
        let draining = &members[index];
        let _clients = draining.drain(&network).await;
        assert_does_not_count(&members[0], draining, &members[2]).await;
        let addresses = members.each_ref().map(|it| it.address.clone());
        let command = Command::new(&network, &addresses, TIMEOUT);
        assert_eq!(command.remove(draining.id).await, Ok(()));
        assert!(!draining.task.is_finished());
    }
}

/// Asserts that `unfit` gets no leadership, and that `healthy` cannot be removed.
async fn assert_does_not_count(leader: &Member, unfit: &Member, healthy: &Member) {
    let (removed, transferred) = tokio::join!(
        leader.administrator.remove(without_deadline(), healthy.id),
        leader.administrator.transfer(without_deadline(), unfit.id),
    );
    assert_eq!(removed.unwrap(), Err(NO_MAJORITY));
    assert_matches!(transferred, Ok(Err(Refused::Unreachable { .. })));
}

/// Under load, the follower never has the leader's newest entry.
#[tokio::test(start_paused = true)]
async fn a_removal_waits_for_a_slow_follower_under_load() {
    let (clerk, [leader, _, other]) = syncing(1, Duration::from_millis(1_200)).await;
    tokio::spawn(async move {
        while clerk
            .lock("load")
            .await
            .and(clerk.unlock("load").await)
            .is_ok()
        {
            sleep(Duration::from_millis(100)).await;
        }
    });
    sleep(Duration::from_millis(200)).await;
    let reply = leader
        .administrator
        .remove(without_deadline(), other.id)
        .await;
    assert_eq!(reply.unwrap(), Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_change_waits_for_the_first_commit_of_a_new_leader() {
    let (_network, _, members) = cluster().await;
    for member in &members {
        member.disk.set_sync_time(Duration::from_millis(500));
    }
    let [old, new, _] = &members;
    let transferred = old.administrator.transfer(without_deadline(), new.id).await;
    assert_eq!(transferred.unwrap(), Ok(()));
    let removed = new.administrator.remove(without_deadline(), old.id).await;
    assert_eq!(removed.unwrap(), Ok(()));
    assert_eq!(new.leads().await, Some(2));
}

#[tokio::test(start_paused = true)]
async fn a_leader_completes_the_joint_consensus_that_an_older_release_has_begun() {
    let (network, cluster, members) = cluster().await;
    let [old, one, other] = &members;
    let progress = old.administrator.progress(without_deadline()).await;
    let (term, index) = progress.unwrap().unwrap();
    old.task.abort();

    // The test sends the last entry of the old leader, in a term that no election has reached.
    let joint = Entry::Membership(Membership {
        voters: vec![[old.id, one.id, other.id].into(), [one.id, other.id].into()],
        members: members
            .iter()
            .map(|it| (it.id, it.address.clone()))
            .collect(),
    });
    let at = Position {
        term: Term(term.0 + 10),
        index: index + 1,
    };
    let append = Append {
        leader: Vote {
            term: at.term,
            candidate: old.id,
            is_elected: true,
        },
        previous: Some(Position { term, index }),
        entries: vec![(at, joint.encode())],
        committed: None,
    };
    for member in [one, other] {
        let purpose = Purpose::Member {
            from: old.id,
            to: member.id,
            cluster,
        };
        let stream = dial(&*network, &member.address, purpose).await.unwrap();
        let (client, dispatch) = Batcher::over(stream, 1);
        tokio::spawn(dispatch);
        let client = ConsensusClient::from(client);
        let appended = client.append(without_deadline(), append.clone()).await;
        assert_eq!(appended.unwrap(), Ok(Appended::Done));
    }

    wait_within("two members are left", TIMEOUT, async || {
        one.leads().await == Some(2) || other.leads().await == Some(2)
    })
    .await;
}
