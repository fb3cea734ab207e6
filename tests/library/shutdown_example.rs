//! `examples/graceful_shutdown.rs` when it is stopped, loses its lock or has a job fail. Its
//! replica is a process: this program, which then runs only `a_replica`.

#[path = "../../examples/graceful_shutdown.rs"]
mod example;

use std::assert_matches;
use std::env;
use std::process::Stdio;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use lockservice::Clerk;
use lockservice::testkit::{Pair, PairOptions};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::net::{UnixListener, UnixStream};
use tokio::process::{Child, ChildStderr, Command};
use tokio::time::timeout;

const REPLICA: &str = "replica";
const JOB: &str = "reports/hourly";

/// Longer than any step takes, even on a busy machine.
const TIMEOUT: Duration = Duration::from_mins(1);

/// No test by itself. The example's argument is a filter to the harness, and matches nothing.
#[test]
#[ignore = "run by another test, in a child process"]
fn a_replica() {
    if env::args().next().as_deref() == Some(REPLICA) {
        example::main().expect("a replica runs until its input ends");
    }
}

struct Replica {
    process: Child,
    log: Lines<BufReader<ChildStderr>>,
    service: UnixListener,
    operator: Clerk,
    _pair: Pair,
    _directory: TempDir,
}

impl Replica {
    async fn start() -> Self {
        let pair = Pair::start(PairOptions::threads()).await;
        let directory = tempfile::tempdir().expect("a directory");
        let socket = directory.path().join("reports");
        let service = UnixListener::bind(&socket).expect("a socket");
        let mut process = Command::new(env::current_exe().expect("a path"))
            .arg0(REPLICA)
            .arg(socket)
            .args(["shutdown_example::a_replica", "--ignored", "--nocapture"])
            .env_clear()
            .env("LOCK_SERVERS", pair.servers().to_string())
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .expect("it starts");
        Self {
            log: BufReader::new(process.stderr.take().expect("a pipe")).lines(),
            process,
            service,
            operator: pair.clerk().await,
            _pair: pair,
            _directory: directory,
        }
    }

    async fn tick(&mut self) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let line = format!("{}\n", now.expect("a later time").as_secs());
        let input = self.process.stdin.as_mut().expect("a pipe");
        input.write_all(line.as_bytes()).await.expect("it runs");
    }

    /// Starts a run, and returns its connection once the run waits for the reply.
    async fn begin_run(&mut self) -> BufReader<UnixStream> {
        self.tick().await;
        let accepted = timeout(TIMEOUT, self.service.accept()).await;
        let mut run = BufReader::new(accepted.expect("a run").expect("a connection").0);
        run.read_line(&mut String::new()).await.expect("a request");
        run
    }

    async fn expect(&mut self, start: &str) {
        let line = timeout(TIMEOUT, self.log.next_line()).await;
        let line = line.expect("in time").expect("text").expect("a line");
        assert!(line.starts_with(start), "{line}");
    }

    fn terminate(&self) {
        let pid = self.process.id().and_then(|it| it.try_into().ok());
        let pid = pid.and_then(Pid::from_raw).expect("it runs");
        kill_process(pid, Signal::TERM).expect("it is ours");
    }

    /// Waits for the exit, and returns the names of the locks that are left.
    async fn locks_after_exit(&mut self) -> Vec<String> {
        // `wait` would close the input, which also ends the replica.
        let _input = self.process.stdin.take();
        let status = timeout(TIMEOUT, self.process.wait()).await;
        assert!(status.expect("in time").expect("a status").success());
        let locks = self.operator.list("").await.expect("an answer");
        locks.iter().map(|it| it.name.to_string()).collect()
    }
}

#[tokio::test]
async fn a_replica_goes_on_after_a_failed_job() {
    let mut replica = Replica::start().await;
    for _ in 0..2 {
        drop(replica.begin_run().await);
        replica.expect("failed: ").await;
    }
    replica.terminate();
    assert_eq!(replica.locks_after_exit().await, [""; 0]);
}

#[tokio::test]
async fn a_stop_ends_a_replica_that_waits() {
    let mut replica = Replica::start().await;
    let rival = replica.operator.acquire(JOB).await.expect("it is free");
    replica.tick().await;
    rival.contended().await;
    replica.terminate();
    assert_eq!(replica.locks_after_exit().await, [JOB]);
    let lock = replica.operator.show(JOB).await.expect("an answer");
    assert_eq!(lock.waiters, 0);
}

#[tokio::test]
async fn a_stop_lets_a_run_finish_and_record_its_success() {
    let mut replica = Replica::start().await;
    let mut run = replica.begin_run().await;
    replica.terminate();
    let next = replica
        .operator
        .request(JOB)
        .timeout(Duration::from_secs(2));
    assert!(next.acquire().await.is_err_and(|it| it.is_timeout()));
    run.write_all(b"done\n").await.expect("the run waits");
    let locks = replica.locks_after_exit().await;
    assert_matches!(&locks[..], [record] if record.contains("/.once-per/"), "{locks:?}");
}

#[tokio::test]
async fn a_break_ends_the_run_and_the_replica_goes_on() {
    let mut replica = Replica::start().await;
    let mut run = replica.begin_run().await;
    let lock = replica.operator.show(JOB).await.expect("an answer");
    let token = lock.holders().find_map(|it| it.token).expect("a holder");
    let broken = replica.operator.break_lock(JOB, token, "a test").await;
    assert!(broken.is_ok());
    replica.expect("not recorded: ").await;
    assert_eq!(run.read(&mut [0]).await.ok(), Some(0));
    replica.begin_run().await;
}
