//! A follower receives snapshots from leaders that the tests play.

use std::sync::Arc;

use tracing::Level;

use crate::config::MAX_PAYLOAD_BYTES;
use crate::engine::quorum::Storage;
use crate::engine::quorum::disk::simulated::Fault;
use crate::engine::quorum::entry::{Entry, Membership};
use crate::engine::quorum::link::Client;
use crate::engine::quorum::protocol::{
    Append, Appended, Installed, Position, SnapshotMeta, SnapshotPart, Unanswered, Vote,
};
use crate::engine::quorum::tests::fixtures::{Log, Member, cluster};
use crate::machine::{Command, Machine};
use crate::rpc::{Batcher, Purpose, dial, without_deadline};
use crate::transport::Network;
use crate::types::{ClusterId, MemberId, OpNumber, ServerId, Term, UnixTime};

/// A member whose peers have exited, and a connection to it in the name of one of them.
struct Follower {
    network: Arc<dyn Network>,
    cluster: ClusterId,
    member: Member,
    membership: Membership,
    leader: MemberId,
    client: Client,
}

impl Follower {
    /// Returns a follower of term 20.
    async fn start() -> Self {
        let (network, cluster, members) = cluster().await;
        let addresses = members.iter().map(|it| (it.id, it.address.clone()));
        let membership = Membership {
            voters: vec![members.iter().map(|it| it.id).collect()],
            members: addresses.collect(),
        };
        let [leader, other, member] = members;
        leader.task.abort();
        other.task.abort();
        let purpose = Purpose::Member {
            from: leader.id,
            to: member.id,
            cluster,
        };
        let stream = dial(&*network, &member.address, purpose).await.unwrap();
        let (client, dispatch) = Batcher::over(stream, 1);
        tokio::spawn(dispatch);
        let follower = Self {
            network,
            cluster,
            member,
            membership,
            leader: leader.id,
            client: client.into(),
        };
        let heartbeat = Append {
            leader: follower.vote(20),
            previous: None,
            entries: Vec::new(),
            committed: None,
        };
        let appended = follower.client.append(without_deadline(), heartbeat).await;
        assert_eq!(appended.unwrap(), Ok(Appended::Done));
        follower
    }

    const fn vote(&self, term: u64) -> Vote {
        Vote {
            term: Term(term),
            candidate: self.leader,
            is_elected: true,
        }
    }

    /// Sends the snapshot up to `last` as the leader of `term`. Its op equals its last index.
    async fn install(&self, term: u64, last: Position) -> Result<Installed, Unanswered> {
        let mut machine = Machine::new(OpNumber(last.index - 1)).of_cluster(self.cluster);
        machine.apply(&Command::Clock { time: UnixTime(1) }, ServerId::A);
        let chunk = machine.snapshot().next_chunk(MAX_PAYLOAD_BYTES).unwrap();
        let part = SnapshotPart {
            leader: self.vote(term),
            snapshot: SnapshotMeta {
                last: Some(last),
                membership_at: Some(last),
                membership: self.membership.clone(),
            },
            number: 0,
            chunk: postcard::to_vec(&chunk).unwrap().into(),
            is_last: true,
        };
        let installed = self.client.install(without_deadline(), part).await;
        installed.unwrap_or(Err(Unanswered))
    }

    /// Appends blank entries up to the index `last`, as the leader of term 20.
    async fn append_through(&self, last: u64) {
        let previous = *self.stored_log().last().unwrap();
        let positions = (previous.index + 1..=last).map(|index| at(20, index));
        let append = Append {
            leader: self.vote(20),
            previous: Some(previous),
            entries: positions.map(|at| (at, Entry::Blank.encode())).collect(),
            committed: None,
        };
        let appended = self.client.append(without_deadline(), append).await;
        assert_eq!(appended.unwrap(), Ok(Appended::Done));
    }

    /// The entries with which the member would start.
    fn stored_log(&self) -> Vec<Position> {
        let disk = self.member.disk.copy();
        disk.repair();
        let (recovered, _) = Storage::simulated(&disk).unwrap().log;
        recovered.entries.iter().map(|it| it.at).collect()
    }

    fn snapshot_files(&self) -> Vec<String> {
        let mut names = self.member.disk.names();
        names.retain(|name| name.starts_with("snapshot"));
        names
    }

    /// Returns the index of the last applied entry, and the op of the state.
    async fn applied(&self) -> (u64, u64) {
        let status = self.member.status(&self.network).await;
        (status.member.unwrap().applied.unwrap(), status.op.0)
    }
}

const fn at(term: u64, index: u64) -> Position {
    let term = Term(term);
    Position { term, index }
}

#[tokio::test(start_paused = true)]
async fn the_snapshot_of_a_deposed_leader_leaves_no_file_and_an_older_one_can_follow() {
    let follower = Follower::start().await;
    let done = Ok(Installed::Done(follower.vote(20)));
    assert_eq!(follower.install(19, at(19, 5_000)).await, done);
    assert_eq!(follower.snapshot_files(), [""; 0]);
    assert_eq!(follower.install(20, at(19, 1_000)).await, done);
    assert_eq!(follower.applied().await, (1_000, 1_000));
    let name = format!("snapshot-{:020}-{:020}", 19, 1_000);
    assert_eq!(follower.snapshot_files(), [name]);
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_that_does_not_fit_on_the_disk_costs_only_a_warning() {
    let warnings = Log::record(Level::WARN);
    let follower = Follower::start().await;
    let disk = &follower.member.disk;
    // Creating the file and writing its header take three operations.
    disk.fail_at(disk.operations() + 4, Fault::Full);
    for _ in 0..3 {
        assert_eq!(follower.install(20, at(20, 1_000)).await, Err(Unanswered));
    }
    let text = warnings.text();
    assert_eq!(text.matches("a snapshot could not be stored").count(), 1);
    assert_eq!(follower.snapshot_files(), [""; 0]);
    disk.repair();
    follower.install(20, at(20, 1_000)).await.unwrap();
    assert_eq!(follower.applied().await, (1_000, 1_000));
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_of_a_later_term_than_its_senders_is_refused() {
    let follower = Follower::start().await;
    let before = follower.applied().await;
    assert_eq!(follower.install(20, at(21, 1_000)).await, Err(Unanswered));
    assert_eq!(follower.applied().await, before);
}

/// The follower cannot know which of these entries are committed.
#[tokio::test(start_paused = true)]
async fn a_crash_before_a_snapshot_is_published_keeps_the_entries_before_the_conflict() {
    let follower = Follower::start().await;
    follower.append_through(100).await;
    follower.member.disk.crash_in_publication(0);
    assert_eq!(follower.install(21, at(21, 80)).await, Err(Unanswered));
    assert_eq!(follower.stored_log().last(), Some(&at(20, 79)));
}

#[tokio::test(start_paused = true)]
async fn the_snapshot_of_a_deposed_leader_truncates_nothing() {
    let follower = Follower::start().await;
    follower.append_through(100).await;
    let done = Ok(Installed::Done(follower.vote(20)));
    assert_eq!(follower.install(19, at(19, 80)).await, done);
    assert_eq!(follower.stored_log().last(), Some(&at(20, 100)));
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_keeps_the_entries_that_continue_it() {
    let follower = Follower::start().await;
    follower.append_through(100).await;
    follower.install(21, at(20, 80)).await.unwrap();
    assert_eq!(follower.applied().await, (80, 80));
    assert_eq!(follower.stored_log().last(), Some(&at(20, 100)));
}
