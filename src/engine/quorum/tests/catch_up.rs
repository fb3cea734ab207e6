//! A member has a slow network or disk, while the leader writes snapshots under load.

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::try_join_all;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, copy, duplex, split};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};
use tracing::Level;

use crate::clerk::Clerk;
use crate::engine::quorum::tests::fixtures::{Log, Member, TIMEOUT, cluster, cluster_on};
use crate::rpc::without_deadline;
use crate::testkit::wait_until;
use crate::transport::{Addr, BoxFuture, Listener, MemoryNetwork, Network, Stream};

/// The bandwidth of the bottleneck. The snapshot of 1 MB takes 2.5 s.
const BYTES_PER_MILLISECOND: usize = 400;

/// The bottleneck's queue has room for a whole snapshot, behind which the heartbeats wait.
const QUEUE_BYTES: usize = 2 << 20;

const WARNING: &str = "needs a new snapshot";

/// A network in which all new connections to one address share a bottleneck.
#[derive(Debug, Default)]
struct SlowNetwork {
    network: MemoryNetwork,
    bottleneck: OnceLock<(Addr, Arc<Semaphore>)>,
}

impl Network for SlowNetwork {
    fn connect<'a>(&'a self, addr: &'a Addr) -> BoxFuture<'a, io::Result<Stream>> {
        async move {
            let server = self.network.connect(addr).await?;
            let Some((_, wire)) = self.bottleneck.get().filter(|(slow, _)| slow == addr) else {
                return Ok(server);
            };
            let (near, far) = duplex(QUEUE_BYTES);
            tokio::spawn(forward(far, server, wire.clone()));
            Ok(Stream::new(near))
        }
        .boxed()
    }

    fn listen<'a>(&'a self, addr: &'a Addr) -> BoxFuture<'a, io::Result<Listener>> {
        self.network.listen(addr)
    }
}

async fn forward(client: DuplexStream, server: Stream, wire: Arc<Semaphore>) -> io::Result<()> {
    let (mut requests, mut to_client) = split(client);
    let (mut replies, mut to_server) = split(server);
    tokio::spawn(async move { copy(&mut replies, &mut to_client).await });
    let mut queue = Vec::with_capacity(QUEUE_BYTES);
    while requests.read_buf(&mut queue).await? > 0 {
        let _permit = wire.acquire().await;
        for packet in queue.chunks(BYTES_PER_MILLISECOND) {
            sleep(Duration::from_millis(1)).await;
            to_server.write_all(packet).await?;
        }
        queue.clear();
    }
    to_server.shutdown().await
}

/// A name of 1 kB.
fn name(number: usize) -> String {
    format!("{number:01000}")
}

/// Returns a leader, its clerk, and a member that has just returned and needs a snapshot.
async fn returned() -> (Member, Clerk, Member) {
    let slow = Arc::<SlowNetwork>::default();
    let (network, _, [leader, _, absent]) = cluster_on(slow.clone()).await;
    absent.task.abort();
    let clerk = leader.clerk(&network).await;
    for batch in 1..=50 {
        let locks = (0..20).map(|number| clerk.lock(name(20 * batch + number)));
        try_join_all(locks).await.unwrap();
    }
    // These entries cause a snapshot of the whole state.
    for _ in 0..20 {
        churn(&clerk, 20, Duration::from_millis(100)).await;
    }
    let bottleneck = (absent.address.clone(), Arc::new(Semaphore::new(1)));
    slow.bottleneck.set(bottleneck).unwrap();
    let member = Member::start(&network, absent.address, absent.disk.copy()).await;
    (leader, clerk, member)
}

/// Adds 2 kB to the log for each of `names`, and then pauses.
async fn churn(clerk: &Clerk, names: usize, pause: Duration) {
    try_join_all((0..names).map(|it| clerk.lock(name(it))))
        .await
        .unwrap();
    try_join_all((0..names).map(|it| clerk.unlock(name(it))))
        .await
        .unwrap();
    sleep(pause).await;
}

/// The limit is on the paused clock, as the load takes seconds of processor time.
async fn until_caught_up(leader: &Member, member: &Member) {
    let start = Instant::now();
    wait_until("the member catches up", Duration::MAX, async || {
        assert!(start.elapsed() < TIMEOUT / 2, "the member stays behind");
        let members = leader.administrator.members(without_deadline()).await;
        let mut members = members.unwrap().unwrap().into_iter();
        members.any(|it| it.member == member.id && it.lag.is_some_and(|lag| lag < 10))
    })
    .await;
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_member_catches_up_although_newer_snapshots_pass_the_one_in_flight() {
    let warnings = Log::record(Level::WARN);
    let (leader, clerk, member) = returned().await;
    tokio::spawn(async move {
        loop {
            churn(&clerk, 1, Duration::from_millis(9)).await;
        }
    });
    until_caught_up(&leader, &member).await;
    assert!(!warnings.text().contains(WARNING), "{}", warnings.text());
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn the_bound_of_the_log_wins_over_a_snapshot_in_flight_with_a_warning() {
    let warnings = Log::record(Level::WARN);
    let (leader, clerk, member) = returned().await;
    for _ in 0..60 {
        churn(&clerk, 20, Duration::from_millis(30)).await;
        assert_log_is_bounded(&leader);
    }
    assert_eq!(warnings.text().matches(WARNING).count(), 1);
    until_caught_up(&leader, &member).await;
}

#[tokio::test(start_paused = true)]
async fn the_log_is_bounded_although_a_slow_follower_needs_it() {
    let (network, _, [leader, slow, _]) = cluster().await;
    let clerk = leader.clerk(&network).await;
    slow.disk.set_sync_time(Duration::from_millis(900));
    for _ in 0..30 {
        churn(&clerk, 20, Duration::from_millis(30)).await;
        assert_log_is_bounded(&leader);
    }
    slow.disk.set_sync_time(Duration::ZERO);
    until_caught_up(&leader, &slow).await;
}

fn assert_log_is_bounded(member: &Member) {
    // A simulated disk has a KiB for each MiB of the manual's rule. But the log is still checked
    // only every 128 KiB, and a snapshot and a purge take one check each.
    const MARGIN: usize = (256 + 2 * 128) << 10;
    let log = bytes_of(member, "log-");
    let snapshot = bytes_of(member, "snapshot-");
    let interval = snapshot.min(512 << 10);
    assert!(
        log <= snapshot + interval + MARGIN,
        "{log} bytes beside {snapshot}"
    );
}

fn bytes_of(member: &Member, prefix: &str) -> usize {
    let mut total = 0;
    for file in member.disk.names() {
        if file.starts_with(prefix) {
            member.disk.tamper(&file, |bytes| total += bytes.len());
        }
    }
    total
}
