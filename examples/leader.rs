//! A replicated service that hands out rising ids, `TERM.COUNT`. Its replicas elect a leader, and
//! followers forward each request to the address that the leader has published.
//!
//! ```text
//! lockd dev
//! cargo run --locked --example leader 127.0.0.1:5100 127.0.0.1:7001   # also 7002 and 7003
//! echo next | nc 127.0.0.1 7002
//! ```

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use lockservice::{Clerk, GuardState, LockGuard, LockValue};
use tokio::io::{self, AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::{sync::watch, time::timeout};

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const LOCK: &str = "ids/leader";
const LEASE: Duration = Duration::from_secs(4);

#[derive(Default)]
struct Replica {
    leadership: watch::Sender<Option<Arc<LockGuard>>>,
    leader_address: watch::Sender<Option<LockValue>>,
    count: AtomicU64,
}

#[tokio::main(flavor = "current_thread")]
pub(crate) async fn main() -> Result {
    let arg = |at| std::env::args().nth(at).ok_or("expected SERVERS ADDRESS");
    let builder = Clerk::builder(arg(1)?.parse()?).lease(LEASE).timeout(LEASE);
    let clerk = builder.connect_lazily()?;
    let listener = TcpListener::bind(arg(2)?).await?;
    let address = listener.local_addr()?.to_string();
    println!("listening at {address}");
    let replica = Arc::new(Replica::default());
    tokio::spawn(follow(replica.clone(), clerk.clone()));
    tokio::try_join!(lead(&replica, &clerk, &address), serve(&replica, listener)).map(drop)
}

/// Campaigns through outages of any length, and again whenever this replica is deposed.
async fn lead(replica: &Replica, clerk: &Clerk, address: &str) -> Result {
    loop {
        let guard = Arc::new(clerk.request(LOCK).value(address).campaign().await?);
        replica.leadership.send_replace(Some(guard.clone()));
        eprintln!("{address} is deposed: {}", guard.lost().await);
        replica.leadership.send_replace(None);
    }
}

/// Tracks the leader. While the servers are unreachable, the replica keeps the last known leader.
/// That is safe, because a leader checks its own lease.
async fn follow(replica: Arc<Replica>, clerk: Clerk) {
    let mut states = clerk.observe(LOCK);
    while let Some(state) = states.next().await {
        match state.map(|mut holders| holders.pop()?.value) {
            Ok(address) => drop(replica.leader_address.send_replace(address)),
            Err(error) => eprintln!("cannot observe the leader: {error}"),
        }
    }
}

async fn serve(replica: &Arc<Replica>, listener: TcpListener) -> Result {
    loop {
        let (client, _) = listener.accept().await?;
        tokio::spawn(timeout(LEASE, answer(replica.clone(), client)));
    }
}

async fn answer(replica: Arc<Replica>, mut client: TcpStream) -> io::Result<()> {
    let mut lines = BufReader::new((&mut client).take(64)).lines();
    let is_forwarded = lines.next_line().await?.as_deref() == Some("forwarded");
    let reply = next_id(&replica, is_forwarded).await;
    let reply = reply.unwrap_or_else(|error| format!("error: {error}"));
    client.write_all(format!("{reply}\n").as_bytes()).await
}

async fn next_id(replica: &Replica, is_forwarded: bool) -> Result<String> {
    let leadership = replica.leadership.borrow().clone();
    if let Some(guard) = leadership.filter(|guard| guard.state() != GuardState::Lost) {
        let count = replica.count.fetch_add(1, Ordering::Relaxed);
        return Ok(format!("{}.{count}", guard.token()));
    }
    // A request is forwarded at most once, because two replicas may briefly take each other for the
    // leader.
    let address = replica.leader_address.borrow().clone();
    let address = address.filter(|_| !is_forwarded).ok_or("no leader")?;
    let mut leader = TcpStream::connect(address.as_str()).await?;
    leader.write_all(b"forwarded\n").await?;
    let reply = BufReader::new(leader).lines().next_line().await?;
    Ok(reply.ok_or("the leader closed the connection")?)
}
