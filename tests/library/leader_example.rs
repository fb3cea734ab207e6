//! `examples/leader.rs` survives the loss of its leader, of the lock service's leader, and of all
//! servers. Its replicas are processes: this program, which then runs only `a_replica`.
//!
//! The candidate of `docs/elections.md` runs as a spawned task, on a paused clock.

#[path = "../../examples/leader.rs"]
mod example;

use std::collections::BTreeMap;
use std::process::Stdio;
use std::time::Duration;
use std::{env, fs, io};

use lockservice::testkit::{Cluster, Pair, PairOptions, wait_until};
use lockservice::{Clerk, ServerId, Servers};
use tempfile::NamedTempFile;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

const REPLICA: &str = "replica";

/// Longer than any step takes, even on a busy machine.
const TIMEOUT: Duration = Duration::from_mins(1);

/// What a replica logs when its campaign, and its observation of the leader, have timed out.
const TIMEOUTS: [&str; 2] = ["still campaigning", "cannot observe the leader"];

/// No test by itself. The example's two arguments are filters to the harness, and match nothing.
#[test]
#[ignore = "run by another test, in a child process"]
fn a_replica() {
    if env::args().next().as_deref() == Some(REPLICA) {
        tracing_subscriber::fmt().with_writer(io::stderr).init();
        example::main().expect("a replica runs until it is killed");
    }
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn ids_rise_through_the_loss_of_any_leader_and_of_all_servers() {
    let (pair, cluster) = tokio::join!(Pair::start(PairOptions::threads()), Cluster::start(3));
    let primary = async |pair: &Pair| pair.primary().await.expect("a primary");
    tokio::join!(
        survives(
            pair.servers().clone(),
            pair,
            primary,
            [Pair::kill, Pair::run]
        ),
        survives(
            cluster.servers().clone(),
            cluster,
            Cluster::leader,
            [Cluster::kill, Cluster::run]
        ),
    );
}

async fn survives<G>(
    servers: Servers,
    mut group: G,
    leader: impl AsyncFn(&G) -> ServerId,
    [kill, run]: [fn(&mut G, ServerId); 2],
) {
    let mut service = Service::start(&servers).await;
    service.serves().await;
    service.kill_leader().await;

    let lost = leader(&group).await;
    kill(&mut group, lost);
    service.serves().await;
    // Only another election shows that candidates and observers have failed over.
    service.kill_leader().await;

    for server in servers.ids().filter(|server| *server != lost) {
        kill(&mut group, server);
    }
    wait_until("the leader steps down", TIMEOUT, async || {
        service.ask_all().await == 0
    })
    .await;
    let (term, _) = service.last_id;
    service.wait_for_timeouts().await;
    assert_eq!(service.ask_all().await, 0, "nobody leads without servers");
    servers.ids().for_each(|server| run(&mut group, server));
    service.serves().await;
    assert!(service.last_id.0 > term);
}

struct Service {
    clerk: Clerk,
    /// The process and the log of each replica, by address.
    replicas: BTreeMap<String, (Child, NamedTempFile)>,
    last_id: (u64, u64),
}

impl Service {
    /// Starts four replicas, so that a leader and a follower remain at the end.
    async fn start(servers: &Servers) -> Self {
        let mut replicas = BTreeMap::new();
        for _ in 0..4 {
            let log = NamedTempFile::new().expect("a file");
            let mut replica = Command::new(env::current_exe().expect("a path"))
                .arg0(REPLICA)
                .args([&servers.to_string(), "127.0.0.1:0"])
                .args(["leader_example::a_replica", "--ignored", "--nocapture"])
                .stdout(Stdio::piped())
                .stderr(log.reopen().expect("a file"))
                .kill_on_drop(true)
                .spawn()
                .expect("it starts");
            let mut lines = BufReader::new(replica.stdout.take().expect("a pipe")).lines();
            let address = loop {
                let line = lines.next_line().await.expect("text").expect("it listens");
                if let Some((_, address)) = line.split_once("listening at ") {
                    break address.to_owned();
                }
            };
            replicas.insert(address, (replica, log));
        }
        let clerk = Clerk::connect(servers.clone()).await.expect("an answer");
        Self {
            clerk,
            replicas,
            last_id: (0, 0),
        }
    }

    /// Asks each replica for an id, which must rise. Returns how many have given one.
    async fn ask_all(&mut self) -> usize {
        let mut served = 0;
        for address in self.replicas.keys() {
            let mut stream = TcpStream::connect(address).await.expect("it still runs");
            stream.write_all(b"next\n").await.expect("it reads");
            let mut reply = String::new();
            stream.read_to_string(&mut reply).await.expect("text");
            if reply.is_empty() || reply.starts_with("error: ") {
                continue;
            }
            let (term, count) = reply.trim().split_once('.').expect(&reply);
            let id = (term.parse().expect(&reply), count.parse().expect(&reply));
            assert!(id > self.last_id, "{id:?} after {:?}", self.last_id);
            self.last_id = id;
            served += 1;
        }
        served
    }

    async fn serves(&mut self) {
        let all = self.replicas.len();
        wait_until("every replica serves", TIMEOUT, async || {
            self.ask_all().await == all
        })
        .await;
    }

    /// Waits until the outage has outlasted the timeout of every replica's calls.
    async fn wait_for_timeouts(&self) {
        let read = |log| fs::read_to_string(log).expect("text");
        let logs = self
            .replicas
            .values()
            .map(|(_, log)| (log, read(log).len()));
        for (log, start) in logs.collect::<Vec<_>>() {
            for text in TIMEOUTS {
                wait_until(text, TIMEOUT, async || read(log)[start..].contains(text)).await;
            }
        }
    }

    /// Kills the replica whose address is published, and waits for its successor.
    async fn kill_leader(&mut self) {
        let mut leader = None;
        wait_until("a replica leads", TIMEOUT, async || {
            let lock = self.clerk.show("ids/leader").await.ok();
            leader = lock.and_then(|lock| lock.holders().next()?.value.clone());
            leader.is_some()
        })
        .await;
        let leader = leader.and_then(|address| self.replicas.remove(address.as_str()));
        let (mut leader, _) = leader.expect("a replica");
        leader.kill().await.expect("it runs");
        let (term, _) = self.last_id;
        self.serves().await;
        assert!(self.last_id.0 > term);
    }
}

mod manual {
    use std::assert_matches;
    use std::cell::Cell;
    use std::panic::AssertUnwindSafe;
    use std::sync::Arc;
    use std::time::Duration;

    use futures::FutureExt as _;
    use lockservice::{AcquireError, Clerk, GuardState, GuardWatcher, Token};
    use tokio::io::AsyncWriteExt as _;
    use tokio::sync::watch;
    use tokio::task::JoinSet;
    use tokio::time::{Instant, sleep, timeout};
    use tokio_util::sync::CancellationToken;

    use super::TIMEOUT;
    use crate::alone::Alone;

    /// Far longer than the clerk's lease and timeout.
    const OUTAGE: Duration = Duration::from_mins(10);
    const TERM: Duration = Duration::from_hours(1);

    /// How long the last write of a term takes. Longer than `close` waits for work.
    const LAST_WRITE: Duration = Duration::from_secs(3);

    type Role = watch::Sender<Option<GuardWatcher>>;

    async fn candidate(clerk: Clerk, role: Role, stop: CancellationToken) {
        loop {
            let request = clerk.request("db/leader").value("db-1.example:7000");
            match stop.run_until_cancelled(request.campaign()).await {
                None | Some(Err(AcquireError::Closed)) => return,
                Some(Err(error)) => eprintln!("cannot campaign: {error}"),
                Some(Ok(guard)) => {
                    role.send_replace(Some(guard.watcher()));
                    let term = guard.with_guard(async |it| lead(it.token(), stop.clone()).await);
                    let ended = AssertUnwindSafe(term).catch_unwind().await;
                    eprintln!("no longer leading: {ended:?}");
                }
            }
            let pause = sleep(Duration::from_secs(1));
            stop.run_until_cancelled(pause).await;
        }
    }

    fn term(role: &Role) -> Option<Token> {
        let watcher = role.borrow().clone()?;
        (watcher.state() != GuardState::Lost).then(|| watcher.token())
    }

    thread_local! {
        /// Whether each term ends in a panic. A test's tasks all run on its own thread.
        static PANICS: Cell<bool> = const { Cell::new(false) };
        /// Each call of `lead` has a clone until it ends.
        static LEADERS: Arc<()> = Arc::new(());
    }

    async fn lead(_: Token, stop: CancellationToken) {
        let _leader = LEADERS.with(Arc::clone);
        stop.run_until_cancelled(sleep(TERM)).await;
        sleep(LAST_WRITE).await;
        assert!(!PANICS.get(), "the test has ordered this panic");
    }

    fn leaders() -> usize {
        LEADERS.with(Arc::strong_count) - 1
    }

    async fn term_after(server: &Alone, time: Duration) -> Token {
        sleep(time).await;
        let lock = server.clerk().await.show("db/leader").await;
        let lock = lock.expect("an answer");
        let term = lock.holders().find_map(|it| it.token);
        term.expect("a leader")
    }

    /// Answers at the servers' addresses as a proxy without a backend may, which ends a campaign.
    async fn serve_error_pages(server: &Alone) -> JoinSet<()> {
        let mut proxies = JoinSet::new();
        let network = server.pair.network();
        for address in server.pair.servers().addresses() {
            let mut listener = network.listen(address).await.expect("it is free");
            proxies.spawn(async move {
                let mut clients = Vec::new();
                while let Ok((mut client, _)) = listener.accept().await {
                    let _ = client.write_all(b"HTTP/1.1 503 Unavailable\r\n\r\n").await;
                    clients.push(client);
                }
            });
        }
        proxies
    }

    #[tokio::test(start_paused = true)]
    async fn the_candidate_leads_again_after_an_outage_and_after_an_error() {
        let mut server = Alone::start().await;
        tokio::spawn(candidate(
            server.clerk().await,
            Role::default(),
            CancellationToken::new(),
        ));
        term_after(&server, TIMEOUT).await;
        server.kill();
        sleep(OUTAGE).await;
        let mut proxies = serve_error_pages(&server).await;
        sleep(OUTAGE).await;
        proxies.shutdown().await;
        server.restart().await;
        term_after(&server, TIMEOUT).await;
    }

    #[tokio::test(start_paused = true)]
    async fn the_candidate_leads_again_after_its_work_until_its_clerk_is_closed() {
        let server = Alone::start().await;
        let clerk = server.clerk().await;
        let task = tokio::spawn(candidate(
            clerk.clone(),
            Role::default(),
            CancellationToken::new(),
        ));
        let first = term_after(&server, TIMEOUT).await;
        assert!(term_after(&server, TERM).await > first);
        clerk.close().await;
        assert_matches!(timeout(TIMEOUT, task).await, Ok(Ok(())));
    }

    #[tokio::test(start_paused = true)]
    async fn the_candidate_leads_again_after_a_panic() {
        let server = Alone::start().await;
        PANICS.set(true);
        tokio::spawn(candidate(
            server.clerk().await,
            Role::default(),
            CancellationToken::new(),
        ));
        let first = term_after(&server, TIMEOUT).await;
        assert!(term_after(&server, TERM).await > first);
    }

    #[tokio::test(start_paused = true)]
    async fn a_term_ends_with_a_break_and_with_its_candidate() {
        let server = Alone::start().await;
        let operator = server.clerk().await;
        let task = tokio::spawn(candidate(
            server.clerk().await,
            Role::default(),
            CancellationToken::new(),
        ));
        let first = term_after(&server, TIMEOUT).await;
        let broken = operator.break_lock("db/leader", first, "a test").await;
        assert!(broken.is_ok());
        assert!(term_after(&server, TIMEOUT).await > first);
        assert_eq!(leaders(), 1);

        task.abort();
        sleep(Duration::from_secs(1)).await;
        assert_eq!(leaders(), 0);
        let tried = operator.try_acquire("db/leader").await;
        assert!(tried.expect("an answer").is_acquired());
    }

    #[tokio::test(start_paused = true)]
    async fn a_stop_ends_a_standby_at_once_and_a_leader_after_its_last_write() {
        let server = Alone::start().await;
        let mut replicas = Vec::new();
        for _ in 0..3 {
            let clerk = server.clerk().await;
            let stop = CancellationToken::new();
            let task = tokio::spawn(candidate(clerk.clone(), Role::default(), stop.clone()));
            replicas.push(async move {
                let asked = Instant::now();
                stop.cancel();
                task.await.expect("no panic");
                clerk.close().await;
                asked.elapsed().as_secs()
            });
            sleep(TIMEOUT).await;
        }
        let first = term_after(&server, Duration::ZERO).await;
        assert_eq!(replicas.remove(1).await, 0);
        let (took, during) =
            tokio::join!(replicas.remove(0), term_after(&server, LAST_WRITE * 5 / 6));
        assert_eq!((took, during), (LAST_WRITE.as_secs(), first));
        assert!(term_after(&server, Duration::from_millis(100)).await > first);
        assert_eq!(leaders(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_replica_is_leader_only_during_its_term_however_that_ends() {
        for end in ["cut", "stop", "panic", "abort", "close"] {
            let server = Alone::start().await;
            let (uplink, clerk) = server.distant_clerk(Duration::from_millis(2)).await;
            let rival = server.clerk().await;
            let earlier = rival.acquire("db/leader").await.expect("free");
            let (role, stop) = (Role::default(), CancellationToken::new());
            let task = tokio::spawn(candidate(clerk.clone(), role.clone(), stop.clone()));
            sleep(TIMEOUT).await;
            assert_eq!(term(&role), None, "a standby");
            drop(earlier);
            role.subscribe().changed().await.expect("it is elected");
            let shown = rival.show("db/leader").await.expect("answered");
            let token = shown.holders().find_map(|it| it.token);
            assert!(token.is_some() && term(&role) == token);

            PANICS.set(end == "panic");
            match end {
                "cut" => uplink.cut(),
                "stop" => stop.cancel(),
                "abort" => task.abort(),
                "close" => clerk.close().await,
                _ => {}
            }
            let _next = rival.acquire("db/leader").await.expect("its turn");
            assert_eq!(term(&role), None, "{end}");
            task.abort();
        }
    }

    #[test]
    fn the_candidate_is_that_of_the_page() {
        let page = include_str!("../../docs/elections.md");
        for function in ["async fn candidate", "fn term"] {
            let (_, rest) = page.split_once(function).expect("the recipe");
            let (recipe, _) = rest.split_once("\n}\n").expect("its end");
            assert!(include_str!("leader_example.rs").contains(&recipe.replace('\n', "\n    ")));
        }
    }
}
