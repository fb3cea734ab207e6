//! `examples/graceful_shutdown.rs` outlives a failed job, and leaves no command behind when it
//! loses its lock or dies. Its replica is a process: this program, which then runs only
//! `a_replica`.

#[path = "../../examples/graceful_shutdown.rs"]
mod example;

use std::env;
use std::process::Stdio;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use lockservice::Clerk;
use lockservice::testkit::{Pair, PairOptions};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStderr, Command};
use tokio::time::timeout;

const REPLICA: &str = "replica";
const JOB: &str = "reports/hourly";

/// Longer than any step takes, even on a busy machine.
const TIMEOUT: Duration = Duration::from_mins(1);

/// A job whose shell forks a command, which outlasts [`TIMEOUT`] and keeps the log open.
const LONG_JOB: &str = "(echo begun >&2; exec sleep 120); true";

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
    operator: Clerk,
    _pair: Pair,
}

impl Replica {
    async fn start(job: &str) -> Self {
        let pair = Pair::start(PairOptions::threads()).await;
        let mut process = Command::new(env::current_exe().expect("a path"))
            .arg0(REPLICA)
            .args([
                job,
                "shutdown_example::a_replica",
                "--ignored",
                "--nocapture",
            ])
            .env_clear()
            .env("PATH", "/usr/bin:/bin")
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
            operator: pair.clerk().await,
            _pair: pair,
        }
    }

    async fn tick(&mut self) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let line = format!("{}\n", now.expect("a later time").as_secs());
        let input = self.process.stdin.as_mut().expect("a pipe");
        input.write_all(line.as_bytes()).await.expect("it runs");
    }

    /// Returns the next line of the log, or none once the replica and all its commands have ended.
    async fn line(&mut self) -> Option<String> {
        let line = timeout(TIMEOUT, self.log.next_line()).await;
        line.expect("no process stays silent").expect("text")
    }

    async fn expect(&mut self, start: &str) {
        let line = self.line().await.expect("a line");
        assert!(line.starts_with(start), "{line}");
    }
}

#[tokio::test]
async fn a_replica_goes_on_after_a_failed_job() {
    let mut replica = Replica::start("exit 3").await;
    for _ in 0..2 {
        replica.tick().await;
        replica.expect("failed: ").await;
    }
    assert!(replica.process.wait().await.expect("a status").success());
}

#[tokio::test]
async fn a_break_ends_the_commands_of_the_job() {
    // The reader of this pipe ends when no process of the job has it open.
    let directory = tempfile::tempdir().expect("a directory");
    let fifo = directory.path().join("fifo");
    let made = Command::new("mkfifo").arg(&fifo).status().await;
    assert!(made.expect("it starts").success());
    let reader = Command::new("cat").arg(&fifo).kill_on_drop(true).spawn();
    let mut reader = reader.expect("it starts");
    let mut replica = Replica::start(&format!("exec >'{}'; {LONG_JOB}", fifo.display())).await;
    replica.tick().await;
    replica.expect("begun").await;

    let lock = replica.operator.show(JOB).await.expect("an answer");
    let token = lock.holders().find_map(|it| it.token).expect("a holder");
    let broken = replica.operator.break_lock(JOB, token, "a test").await;
    assert!(broken.is_ok());
    replica.expect("not recorded: ").await;
    assert!(timeout(TIMEOUT, reader.wait()).await.is_ok());
    assert!(replica.process.try_wait().expect("a status").is_none());
}

#[tokio::test]
async fn the_death_of_a_replica_ends_the_commands_of_its_job() {
    let mut replica = Replica::start(LONG_JOB).await;
    replica.tick().await;
    replica.expect("begun").await;
    replica.process.kill().await.expect("it runs");
    assert_eq!(replica.line().await, None);
}
