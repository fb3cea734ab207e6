//! Tests of the network for openraft: when it dials a member, and what it sends.

use std::assert_matches;
use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{iter, pending, unfold};
use futures::{FutureExt as _, StreamExt as _};
use openraft::EntryPayload;
use openraft::network::{
    NetSnapshot as _, NetStreamAppend as _, RPCOption, RaftNetworkFactory as _,
};
use openraft::raft::{AppendEntriesRequest, AppendResult};
use openraft::storage::{Snapshot, SnapshotMeta};
use tarpc::context::Context;
use tokio::sync::{Semaphore, watch};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::Level;

use super::super::network::{Member, Members, RaftError};
use super::super::sent_snapshots::SentSnapshots;
use super::super::types::{Data, RaftEntry, RaftLogId, RaftVote, Types};
use super::store::health_of;
use crate::config::{LONGEST_WAIT, MAX_FRAME_BYTES, MAX_PAYLOAD_BYTES, Timing};
use crate::engine::quorum::core::Timeouts;
use crate::engine::quorum::disk::SnapshotStore;
use crate::engine::quorum::disk::simulated::SimulatedDisk;
use crate::engine::quorum::link::{LinkConfig, Links};
use crate::engine::quorum::protocol::{
    Append, Appended, Ballot, Candidacy, Consensus, Installed, Position, SnapshotPart, Transfer,
    Transferred, Unanswered,
};
use crate::engine::quorum::raft::RaftState;
use crate::engine::quorum::raft_state::Addresses;
use crate::engine::quorum::tests::fixtures::Log;
use crate::rpc::serve::{AdmissionControl, Cost, Idle, answer_requests};
use crate::rpc::{greet, server_transport, welcome};
use crate::service::{Answer, Answers, Detailed, Refusal, Request};
use crate::transport::{Addr, BoxFuture, Listener, MemoryNetwork, Network, Stream};
use crate::types::{ClusterId, MemberId, Term};

/// A network without another member. It counts how often one was dialed.
#[derive(Debug, Default)]
struct Nobody(AtomicUsize);

impl Network for Nobody {
    fn connect<'a>(&'a self, _: &'a Addr) -> BoxFuture<'a, io::Result<Stream>> {
        self.0.fetch_add(1, Ordering::Relaxed);
        async { Err(io::ErrorKind::ConnectionRefused.into()) }.boxed()
    }

    fn listen<'a>(&'a self, _: &'a Addr) -> BoxFuture<'a, io::Result<Listener>> {
        async { Err(io::ErrorKind::Unsupported.into()) }.boxed()
    }
}

pub(super) fn link_config(network: Arc<dyn Network>) -> LinkConfig {
    LinkConfig {
        network,
        from: MemberId(1),
        cluster: ClusterId(1),
        addresses: Addresses::new(watch::channel(RaftState::default()).1),
        timeouts: Timeouts::new(&Timing::default()),
        relays: 0,
    }
}

async fn member(network: Arc<dyn Network>, address: &Addr) -> Member {
    let snapshots = SnapshotStore::open(Arc::new(SimulatedDisk::new(1)));
    let health = health_of(&snapshots.unwrap());
    let links = Links::new(link_config(network));
    let mut members = Members::new(links, SentSnapshots::default(), health);
    members.new_client(MemberId(2), address).await
}

#[tokio::test(start_paused = true)]
async fn a_dead_member_causes_no_busy_loop() {
    let network = Arc::<Nobody>::default();
    let address = "b:1".parse().expect("an address");
    let mut member = member(network.clone(), &address).await;
    let option = || RPCOption::new(Duration::from_secs(1));
    for _ in 0..10 {
        let opened = member.stream_append(pending(), option()).now_or_never();
        assert!(opened.is_none(), "it waits for a request");
    }
    let no_request = unfold((), async |()| None);
    let opened = member.stream_append(Box::pin(no_request), option()).await;
    assert!(opened.expect("no error").next().await.is_none());

    let heartbeat = AppendEntriesRequest::<Types> {
        vote: RaftVote::new_committed(1, MemberId(1)),
        prev_log_id: None,
        entries: Vec::new(),
        leader_commit: None,
    };
    let requests = iter([heartbeat]).chain(pending());
    let opened = member.stream_append(requests, option()).await;
    assert!(opened.is_err(), "nobody is there");
    sleep(Duration::from_secs(10)).await;
    let dials = network.0.load(Ordering::Relaxed);
    assert!((45..60).contains(&dials), "{dials} dials");
}

/// A member that has no log yet, and takes only the entries that follow those that it has.
#[derive(Clone)]
struct Recorder {
    last: Arc<Mutex<Option<Position>>>,
    /// How long it takes for each request, one after the other.
    pace: Duration,
    turns: Arc<Semaphore>,
    /// Whether later requests overtake the one with the first entry.
    reorders: bool,
}

impl Recorder {
    fn new(pace: Duration) -> Self {
        Self {
            last: Arc::default(),
            pace,
            turns: Arc::new(Semaphore::new(1)),
            reorders: false,
        }
    }

    /// Starts to serve, and returns the leader's connection.
    async fn connect(self) -> Member {
        let network = Arc::new(MemoryNetwork::new());
        let address: Addr = "memory:b".parse().expect("an address");
        let listener = network.listen(&address).await.expect("a free name");
        tokio::spawn(record(listener, self));
        member(network, &address).await
    }
}

impl Consensus for Recorder {
    async fn append(self, _: Context, request: Append) -> Result<Appended, Unanswered> {
        if self.reorders && request.previous.is_none() {
            sleep(Duration::from_millis(10)).await;
        }
        let _turn = self.turns.acquire().await.expect("it stays open");
        sleep(self.pace).await;
        let mut last = self.last.lock().expect("no test panicked with it");
        if *last != request.previous {
            return Ok(Appended::Conflict);
        }
        *last = request.entries.last().map(|(at, _)| *at);
        Ok(Appended::Done)
    }

    async fn vote(self, _: Context, _: Candidacy) -> Result<Ballot, Unanswered> {
        Err(Unanswered)
    }

    async fn pre_vote(self, _: Context, _: Candidacy) -> Result<Ballot, Unanswered> {
        Err(Unanswered)
    }

    async fn transfer(self, _: Context, _: Transfer) -> Result<Transferred, Unanswered> {
        Err(Unanswered)
    }

    async fn install(self, _: Context, part: SnapshotPart) -> Result<Installed, Unanswered> {
        let _turn = self.turns.acquire().await;
        sleep(self.pace).await;
        Ok(if part.is_last {
            Installed::Done(part.leader)
        } else {
            Installed::Taken
        })
    }

    async fn relay_batch(self, _: Context, _: Vec<Request>) -> Detailed<Answers> {
        unreachable!("nothing is relayed")
    }

    async fn relay(self, _: Context, _: Request) -> Result<Answer, Refusal> {
        Err(Refusal::NotReady)
    }
}

/// Accepts connections from another member.
async fn record(mut listener: Listener, recorder: Recorder) {
    while let Ok((stream, _)) = listener.accept().await {
        tokio::spawn(serve(stream, recorder.clone()));
    }
}

async fn serve(mut stream: Stream, recorder: Recorder) {
    greet(&mut stream).await.expect("a preface");
    welcome(&mut stream, None).await.expect("it listens");
    let transport = server_transport(stream, MAX_FRAME_BYTES);
    let pending = AdmissionControl::new(usize::MAX).connection();
    let idle = Idle::new(LONGEST_WAIT);
    let stopping = CancellationToken::new();
    let serve = recorder.serve();
    answer_requests(
        transport,
        serve,
        Cost::uniform,
        usize::MAX,
        pending,
        idle,
        stopping.cancelled(),
    )
    .await;
}

/// A new member gets the log in many requests at once, each in many parts: more than a task may
/// send before Tokio lets another one run.
#[tokio::test(start_paused = true)]
async fn entries_arrive_in_order_however_many_are_on_the_way() {
    send_log(Duration::ZERO).await;
}

/// The requests on the way take half a minute, which is no reason to dial again and send them anew.
#[tokio::test(start_paused = true)]
async fn a_member_behind_a_slow_network_gets_the_log() {
    send_log(Duration::from_millis(50)).await;
}

#[tokio::test(start_paused = true)]
async fn a_member_that_takes_one_part_at_a_time_gets_the_snapshot() {
    let store = SnapshotStore::open(Arc::new(SimulatedDisk::default())).expect("it is empty");
    let mut file = store.begin(Position::default(), &[]).expect("it writes");
    (0..5).for_each(|chunk| file.push(&[chunk]).expect("it writes"));
    let snapshot = Snapshot {
        meta: SnapshotMeta::default(),
        snapshot: file.finish().expect("it writes"),
    };
    let vote = RaftVote::new_committed(1, MemberId(1));
    let option = RPCOption::new(Duration::from_secs(1));
    let mut member = Recorder::new(Duration::from_millis(5)).connect().await;
    let sent = member.full_snapshot(vote, snapshot, std::future::pending(), option);
    assert_eq!(sent.await.expect("it is installed").vote, vote);
}

#[tokio::test(start_paused = true)]
async fn a_member_is_blamed_for_lost_entries_but_not_for_reordered_appends() {
    let errors = Log::record(Level::ERROR);
    let recorder = Recorder {
        reorders: true,
        ..Recorder::new(Duration::ZERO)
    };
    let mut member = recorder.clone().connect().await;
    assert_matches!(send(&mut member, 0..2, 1).await[..], [Ok(Ok(_)), Err(_)]);
    assert_matches!(send(&mut member, 1..2, 1).await[..], [Ok(Ok(_))]);
    assert_eq!(errors.text(), "");

    recorder
        .last
        .lock()
        .expect("no test panicked with it")
        .take();
    assert_matches!(send(&mut member, 2..3, 1).await[..], [Err(_)]);
    assert!(errors.text().contains("has lost what it had on disk"));
}

/// Sends a log to a member that takes `pace` for each part.
async fn send_log(pace: Duration) {
    const REQUESTS: u64 = 200;
    const ENTRIES: u64 = 20;
    let mut member = Recorder::new(pace).connect().await;
    let answers = send(&mut member, 0..REQUESTS, ENTRIES).await;
    let last = |request: u64| at((request + 1) * ENTRIES - 1);
    for (request, answer) in (0..).zip(&answers) {
        let acknowledged = answer.as_ref().expect("a connection");
        assert_eq!(acknowledged, &Ok(Some(last(request))), "request {request}");
    }
    assert_eq!(answers.len() as u64, REQUESTS);
}

fn at(index: u64) -> RaftLogId {
    RaftLogId::from(Position {
        term: Term(1),
        index,
    })
}

/// Pipelines the requests with these numbers, each with `entries` large entries.
async fn send(
    member: &mut Member,
    requests: Range<u64>,
    entries: u64,
) -> Vec<Result<AppendResult<Types>, RaftError>> {
    let body = Bytes::from(vec![0; MAX_PAYLOAD_BYTES / 2]);
    let requests = requests.map(move |request| {
        let first = request * entries;
        AppendEntriesRequest::<Types> {
            vote: RaftVote::new_committed(1, MemberId(1)),
            prev_log_id: first.checked_sub(1).map(at),
            entries: (first..first + entries)
                .map(|index| RaftEntry {
                    log_id: at(index),
                    payload: EntryPayload::Normal(Data(body.clone())),
                })
                .collect(),
            leader_commit: None,
        }
    });
    let option = RPCOption::new(Duration::from_secs(1));
    let opened = member.stream_append(iter(requests), option).await;
    opened.expect("it is there").collect().await
}
