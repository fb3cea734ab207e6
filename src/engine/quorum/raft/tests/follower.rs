//! Tests of a follower, whose leader and candidates the tests play.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use tokio::sync::{mpsc, watch};
use tokio::task::coop::{consume_budget, has_budget_remaining};
use tokio::task::yield_now;
use tokio::time::sleep;
use tracing::Level;

use super::super::{Consensus, RaftState};
use super::network::link_config;
use super::store::{drive, vote};
use crate::engine::quorum::Storage;
use crate::engine::quorum::disk::simulated::SimulatedDisk;
use crate::engine::quorum::entry::Entry;
use crate::engine::quorum::protocol::{Append, Appended, Candidacy, Position};
use crate::engine::quorum::tests::fixtures::Log;
use crate::transport::MemoryNetwork;
use crate::types::{MemberId, Term};

/// Starts a member that has the first entry of member 2, the leader of term 1.
async fn follower() -> (Consensus, watch::Receiver<RaftState>) {
    let storage = Storage::simulated(&SimulatedDisk::new(1)).unwrap();
    let (driver, entries) = mpsc::channel(1);
    tokio::spawn(drive(entries));
    let links = link_config(Arc::new(MemoryNetwork::new()));
    let snapshots = (storage.dir.snapshots().clone(), 1);
    let joined = Consensus::join(links, storage.log, snapshots, driver).await;
    let consensus = joined.unwrap();
    let (tell, state) = watch::channel(RaftState::default());
    let running = consensus.clone();
    tokio::spawn(async move { running.run(&tell).await });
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
