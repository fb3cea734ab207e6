//! The handler on real sockets, with callers that hang up.

use std::net::SocketAddr;

use lockservice::testkit::{Pair, PairOptions, wait_until};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::interval;

use super::*;
use crate::database::DISK_QUEUE;

const LOCK: &str = "account/7";

/// Longer than any step takes, even on a busy machine.
const TIMEOUT: Duration = Duration::from_mins(1);

struct Site {
    pair: Pair,
    pool: Pool,
    address: SocketAddr,
    stop: CancellationToken,
    server: JoinHandle<io::Result<()>>,
}

impl Site {
    async fn start<F>(serve: fn(App, TcpListener, CancellationToken) -> F) -> Self
    where
        F: Future<Output = io::Result<()>> + Send + 'static,
    {
        let pair = Pair::start(PairOptions::threads()).await;
        let app = App {
            clerk: pair.clerk().await,
            tasks: TaskTracker::new(),
            pool: Pool::default(),
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let stop = CancellationToken::new();
        Self {
            pair,
            pool: app.pool.clone(),
            address: listener.local_addr().expect("it is bound"),
            stop: stop.clone(),
            server: tokio::spawn(serve(app, listener, stop)),
        }
    }

    /// Sends a request, and returns its connection once its commit waits for the disk. The commit
    /// lands when the permit is dropped.
    async fn begin_commit(&self) -> (TcpStream, OwnedSemaphorePermit) {
        let stall = self.pool.disk.clone().acquire_many_owned(DISK_QUEUE).await;
        let caller = request(self.address).await;
        self.wait_for_commits(1).await;
        (caller, stall.expect("it is never closed"))
    }

    async fn wait_for_commits(&self, count: usize) {
        let commits = &self.pool.commits;
        let is_reached = async || commits.len() == count;
        wait_until("the commits are pending", TIMEOUT, is_reached).await;
    }
}

async fn request(address: SocketAddr) -> TcpStream {
    begin(address, "POST /accounts/7/settle").await
}

async fn begin(address: SocketAddr, line: &str) -> TcpStream {
    let mut stream = TcpStream::connect(address).await.expect("it listens");
    let head = format!("{line} HTTP/1.1\r\nHost: test\r\nConnection: close\r\n\r\n");
    stream.write_all(head.as_bytes()).await.expect("it is open");
    stream
}

/// Reads until the server closes the connection. Returns the status, if there is a response.
async fn status(stream: &mut TcpStream) -> Option<u16> {
    let mut response = String::new();
    stream.read_to_string(&mut response).await.expect("text");
    response.split(' ').nth(1)?.parse().ok()
}

async fn send(address: SocketAddr) -> Option<u16> {
    status(&mut request(address).await).await
}

/// Returns when the server has dropped the connection, and with it the handler.
async fn hang_up(mut caller: TcpStream) {
    caller.shutdown().await.expect("it is open");
    assert_eq!(status(&mut caller).await, None);
}

/// One caller hangs up during its commit, and another books too. Returns the bookings.
async fn bookings_after_a_hang_up(site: Site) -> u64 {
    let (first, stall) = site.begin_commit().await;
    hang_up(first).await;
    let mut second = request(site.address).await;
    let is_refused = tokio::select! {
        status = status(&mut second) => status == Some(409),
        () = site.wait_for_commits(2) => false,
    };
    drop(stall);
    if is_refused {
        second = request(site.address).await;
    }
    assert_eq!(status(&mut second).await, Some(200));
    site.wait_for_commits(0).await;
    site.pool.read(7)
}

#[tokio::test]
async fn a_caller_that_hangs_up_during_its_commit_loses_no_update() {
    let site = Site::start(serve).await;
    assert_eq!(bookings_after_a_hang_up(site).await, 2);
}

/// The control of the test above.
#[tokio::test]
async fn a_handler_that_awaits_its_work_in_place_loses_an_update() {
    async fn settle(State(app): State<App>, Path(account): Path<u64>) -> StatusCode {
        let request = app.clerk.request(format!("account/{account}"));
        let request = request.timeout(Duration::from_secs(1));
        let work = async |guard: &LockGuard| book(&app.pool, account, guard.token()).await;
        match request.with_guard(work).await {
            Ok(Ok(())) => StatusCode::OK,
            Err(error) if error.is_timeout() => StatusCode::CONFLICT,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }

    let site = Site::start(|app, listener, _| {
        let router = Router::new().route("/accounts/{account}/settle", post(settle));
        axum::serve(listener, router.with_state(app)).into_future()
    });
    assert_eq!(bookings_after_a_hang_up(site.await).await, 1);
}

#[tokio::test]
async fn a_caller_that_hangs_up_in_the_queue_books_nothing() {
    let site = Site::start(serve).await;
    let rival = site.pair.clerk().await;
    let guard = rival.acquire(LOCK).await.expect("it is free");
    let caller = request(site.address).await;
    guard.contended().await;
    hang_up(caller).await;
    guard.release().await.expect("it was held");
    assert_eq!(send(site.address).await, Some(200));
    assert_eq!(site.pool.read(7), 1);
}

#[tokio::test]
async fn a_shutdown_keeps_the_lock_until_the_commit_of_a_caller_that_has_left() {
    let site = Site::start(serve).await;
    let rival = site.pair.clerk().await;
    let (caller, stall) = site.begin_commit().await;
    hang_up(caller).await;
    site.stop.cancel();
    let request = rival.request(LOCK).timeout(Duration::from_secs(1));
    assert!(request.acquire().await.is_err_and(|it| it.is_timeout()));

    drop(stall);
    site.server.await.expect("no panic").expect("no error");
    assert_eq!(site.pool.read(7), 1);
    let tried = rival.try_acquire(LOCK).await.expect("an answer");
    assert!(tried.is_acquired());
}

#[tokio::test]
async fn a_break_during_the_work_is_a_server_error() {
    let site = Site::start(serve).await;
    let operator = site.pair.clerk().await;
    let (mut caller, _stall) = site.begin_commit().await;
    let lock = operator.show(LOCK).await.expect("an answer");
    let token = lock.holders().find_map(|it| it.token).expect("a holder");
    let broken = operator.break_lock(LOCK, token, "a test").await;
    assert!(broken.is_ok());
    assert_eq!(status(&mut caller).await, Some(500));
}

#[tokio::test]
async fn an_account_stays_locked_through_a_failover() {
    let mut site = Site::start(serve).await;
    let rival = site.pair.clerk().await;
    let guard = rival.acquire(LOCK).await.expect("it is free");

    site.pair.kill(site.pair.leader().await);
    site.pair.leader().await;
    assert_eq!(send(site.address).await, Some(409));
    guard.release().await.expect("it was held");
    assert_eq!(send(site.address).await, Some(200));
}

/// Twice as many requests arrive as the lock can serve, each with the deadline of a layer.
#[tokio::test]
async fn under_overload_no_request_runs_into_its_deadline() {
    let site = Site::start(serve).await;
    let mut arrivals = interval(Duration::from_millis(50));
    let mut requests = JoinSet::new();
    for _ in 0..100 {
        arrivals.tick().await;
        requests.spawn(timeout(Duration::from_secs(3), send(site.address)));
    }
    let statuses = requests.join_all().await;
    assert!(statuses.iter().all(Result::is_ok), "{statuses:?}");
    assert!(statuses.contains(&Ok(Some(200))));
    assert!(statuses.contains(&Ok(Some(409))));
}

#[tokio::test]
async fn the_service_is_ready_only_while_the_lock_servers_serve() {
    let mut site = Site::start(serve).await;
    let address = site.address;
    let probe = async || status(&mut begin(address, "GET /readyz").await).await;
    let is_ready = async || probe().await == Some(200);
    wait_until("it is ready", TIMEOUT, is_ready).await;
    let servers: Vec<_> = site.pair.servers().ids().collect();
    for server in &servers {
        site.pair.kill(*server);
    }
    assert_eq!(probe().await, Some(503));
    for server in &servers {
        site.pair.run(*server);
    }
    wait_until("it is ready again", TIMEOUT, is_ready).await;
}
