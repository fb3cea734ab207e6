//! Tests of a follower, whose leader and candidates the tests play.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use openraft::storage::{RaftLogStorage as _, RaftLogStorageExt as _};
use tokio::sync::{mpsc, watch};
use tokio::task::coop::{consume_budget, has_budget_remaining};
use tokio::task::yield_now;
use tokio::time::sleep;
use tracing::Level;

use super::super::log_store::LogStore;
use super::super::types::entry_of;
use super::super::{Consensus, RaftRole, RaftState};
use super::network::link_config;
use super::store::health_of;
use super::store::{drive, vote};
use crate::engine::quorum::Storage;
use crate::engine::quorum::disk::simulated::SimulatedDisk;
use crate::engine::quorum::entry::{Entry, Membership};
use crate::engine::quorum::metadata::tests::store_on;
use crate::engine::quorum::protocol::{Append, Appended, Candidacy, Position};
use crate::engine::quorum::tests::fixtures::Log;
use crate::transport::MemoryNetwork;
use crate::types::{MemberId, Term};

/// Starts member 1 on `disk`. It reaches no other member.
async fn start(disk: &SimulatedDisk) -> (Consensus, watch::Receiver<RaftState>) {
    let storage = Storage::simulated(disk).unwrap();
    let (driver, entries) = mpsc::channel(1);
    tokio::spawn(drive(entries));
    let links = link_config(Arc::new(MemoryNetwork::new()));
    let snapshots = storage.dir.snapshots();
    let snapshots = (snapshots.clone(), health_of(snapshots), 1);
    let joined = Consensus::join(
        links,
        storage.log,
        storage.dir.metadata.clone(),
        snapshots,
        driver,
    )
    .await;
    let consensus = joined.unwrap();
    let (tell, state) = watch::channel(RaftState::default());
    let running = consensus.clone();
    tokio::spawn(async move { running.run(&tell, async {}).await });
    (consensus, state)
}

/// Starts a member that has the first entry of member 2, the leader of term 1.
async fn follower() -> (Consensus, watch::Receiver<RaftState>) {
    let (consensus, state) = start(&SimulatedDisk::new(1)).await;
    append(&consensus, 0).await;
    (consensus, state)
}

const fn at(index: u64) -> Position {
    Position {
        term: Term(1),
        index,
    }
}

async fn append(consensus: &Consensus, index: u64) {
    let request = Append {
        leader: vote(1, 2, true),
        previous: index.checked_sub(1).map(at),
        entries: vec![(at(index), Entry::Blank.encode())],
        committed: None,
    };
    assert_eq!(consensus.append(request).await, Ok(Appended::Done));
    // The paused clock advances only when all tasks have seen the entry.
    sleep(Duration::from_millis(10)).await;
}

fn candidacy() -> Candidacy {
    Candidacy::new(Term(2), MemberId(3), Some(at(0)))
}

/// Each relayed call waits for a change of the state.
#[tokio::test(start_paused = true)]
async fn an_entry_wakes_nobody_who_waits_for_another_leader() {
    let (consensus, mut state) = follower().await;
    assert_eq!(state.borrow_and_update().term, Term(1));
    append(&consensus, 1).await;
    assert!(!state.has_changed().unwrap());
}

#[tokio::test(start_paused = true)]
async fn a_vote_does_not_wait_for_the_lease_of_the_last_leader() {
    let (consensus, _state) = follower().await;
    assert!(consensus.vote(candidacy()).await.unwrap().is_granted);
}

#[tokio::test(start_paused = true)]
async fn a_candidate_that_disconnects_causes_no_error_in_the_log() {
    let errors = Log::record(Level::ERROR);
    let (consensus, _state) = follower().await;
    assert!(consensus.vote(candidacy()).now_or_never().is_none());
    consensus.vote(candidacy()).await.unwrap();
    assert_eq!(errors.text(), "");
}

/// Returns the disk of member 1, which says that this member has won term 1 among these voters.
async fn disk_of_a_leader<const N: usize>(voters: [u32; N]) -> SimulatedDisk {
    let disk = SimulatedDisk::new(1);
    let (recovered, writer) = Storage::simulated(&disk).unwrap().log;
    let mut log = LogStore::new(recovered, writer, store_on(&disk)).unwrap();
    log.save_vote(&vote(1, 1, true).into()).await.unwrap();
    let ids = voters.map(MemberId);
    let members = ids.map(|id| (id, format!("memory:{id}").parse().unwrap()));
    let membership = Entry::Membership(Membership {
        voters: vec![ids.into()],
        members: members.into(),
    });
    let entry = entry_of(at(0), membership.encode()).unwrap();
    log.blocking_append([entry]).await.unwrap();
    disk
}

/// A higher term would depose its successor, as soon as the two meet.
#[tokio::test(start_paused = true)]
async fn a_restarted_leader_starts_no_election_without_pre_votes() {
    let (_consensus, state) = start(&disk_of_a_leader([1, 2, 3]).await).await;
    sleep(Duration::from_secs(30)).await;
    let state = state.borrow().clone();
    assert!(state.membership.votes(MemberId(1)), "{state:?}");
    assert_eq!(state.term, Term(1), "it has stood for election");
    assert_eq!(state.leader, None);
}

/// A leader that is asked to stop may have lost its term, and stand again, before it hands over.
#[tokio::test(start_paused = true)]
async fn a_handover_of_a_candidate_does_not_end_the_term_that_it_may_win() {
    let (consensus, mut state) = start(&disk_of_a_leader([1, 2, 3]).await).await;
    consensus.raft.trigger().elect(false).await.unwrap();
    state.wait_for(|it| it.term == Term(2)).await.unwrap();
    consensus.hand_over(MemberId(2)).await.unwrap();
    assert!(!consensus.has_handed_over(Term(2)));
}

/// A leader counts itself in the majority, which with one voter needs nobody else.
#[tokio::test(start_paused = true)]
async fn a_leader_that_has_voted_in_a_later_term_does_not_confirm_itself() {
    let (consensus, mut state) = start(&disk_of_a_leader([1]).await).await;
    let elected = state.wait_for(|it| it.role == RaftRole::Leader).await;
    let term = elected.unwrap().term;
    assert!(consensus.confirm(term).await);
    let last = Position { term, index: 99 };
    let candidacy = Candidacy::new(Term(term.0 + 1), MemberId(2), Some(last));
    assert!(consensus.vote(candidacy).await.unwrap().is_granted);
    assert!(!consensus.confirm(term).await);
}

/// A connection's task polls each handler in the order of arrival only the first time.
#[tokio::test(start_paused = true)]
async fn appends_keep_their_order_when_the_cooperative_budget_is_used_up() {
    let (consensus, _state) = follower().await;
    while has_budget_remaining() {
        consume_budget().await;
    }
    let mut first = pin!(append(&consensus, 1));
    assert!(first.as_mut().now_or_never().is_none());
    yield_now().await;
    append(&consensus, 2).await;
    first.await;
}
