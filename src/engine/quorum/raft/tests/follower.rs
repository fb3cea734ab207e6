//! Tests of a follower, whose leader and candidates the tests play.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::FutureExt as _;
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;

use super::super::{Consensus, RaftState};
use super::network::link_config;
use super::store::{drive, vote};
use crate::engine::quorum::Storage;
use crate::engine::quorum::disk::simulated::SimulatedDisk;
use crate::engine::quorum::entry::Entry;
use crate::engine::quorum::protocol::{Append, Appended, Candidacy, Position};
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
    static ERRORS: AtomicUsize = AtomicUsize::new(0);
    let count = || {
        ERRORS.fetch_add(1, Ordering::Relaxed);
        std::io::sink()
    };
    let errors = tracing_subscriber::fmt().with_max_level(tracing::Level::ERROR);
    let _logging = tracing::subscriber::set_default(errors.with_writer(count).finish());
    let (consensus, _state) = follower().await;
    assert!(consensus.vote(candidacy()).now_or_never().is_none());
    consensus.vote(candidacy()).await.unwrap();
    assert_eq!(ERRORS.load(Ordering::Relaxed), 0);
}
