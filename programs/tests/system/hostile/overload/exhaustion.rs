//! Clients that exhaust connections, descriptors, memory, locks or the processor. An honest client
//! is served throughout, and afterwards every resource is free again.
//!
//! `LONG_TESTS=1` uses the promised numbers; without it, they are smaller.

use std::assert_matches;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use futures::future::join_all;
use lockservice::clerk::{CallError, Clerk, Resource, Unavailable};
use lockservice::internals::rpc::{Purpose, dial};
use lockservice::protocol::Cursor;
use lockservice::service::LockServiceRequest;
use lockservice::transport::{Addr, Network as _, Stream, SystemNetwork};
use lockservice::types::ServerId;
use lockservice_test_support::skip::skip;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{interval, timeout};

use super::target::{Honest, TIMEOUT, Target, UNHURRIED};
use crate::support::edition::rounds;

const A: ServerId = ServerId::A;

/// The answer to a call.
type Answer = Result<bool, CallError>;

/// A pair, and an honest client at work.
struct Overload {
    target: Target,
    honest: Honest,
    memory: u64,
    descriptors: usize,
}

impl Overload {
    async fn start(args: &[&str], descriptors: Option<u32>) -> Self {
        let quiet = ["--log-filter", "warn,tarpc=off"];
        let target = Target::start(&[&quiet, UNHURRIED, args].concat(), descriptors).await;
        let honest = Honest::start(&target).await;
        Self {
            memory: target.memory(),
            descriptors: target.descriptors(),
            target,
            honest,
        }
    }

    fn addr(&self) -> &Addr {
        self.target.address(A)
    }

    /// Checks the pair after the hostile clients have gone.
    async fn ends(mut self) {
        self.target.is_used_as_if_nothing_had_happened().await;
        assert_eq!(self.target.primary().await, Some(A), "nothing failed over");
        self.honest.has_been_served().await;
        self.target.has_its_descriptors_back(self.descriptors).await;
        self.target.has_its_memory_back(self.memory).await;
    }
}

async fn connected(addr: &Addr) -> Stream {
    SystemNetwork::default()
        .connect(addr)
        .await
        .expect("it listens")
}

async fn greeted(addr: &Addr) -> Stream {
    let stream = dial(&SystemNetwork::default(), addr, Purpose::Client).await;
    stream.expect("it welcomes clients")
}

async fn many<T>(count: u32, mut make: impl AsyncFnMut() -> T) -> Vec<T> {
    let mut all = Vec::new();
    for _ in 0..count {
        all.push(make().await);
    }
    all
}

#[tokio::test]
async fn connections_that_never_say_what_they_are_cost_little() {
    let overload = Overload::start(&[], None).await;
    let mut streams = many(rounds(300, 2_000), || connected(overload.addr())).await;
    for stream in streams.iter_mut().step_by(2) {
        stream.write_all(b"lockserv").await.expect("it reads");
    }
    overload.honest.advance().await;
    drop(streams);
    overload.ends().await;
}

#[tokio::test]
async fn idle_connections_cost_little() {
    let overload = Overload::start(&[], None).await;
    let streams = many(rounds(500, 9_000), || greeted(overload.addr())).await;
    overload.honest.advance().await;
    drop(streams);
    overload.ends().await;
}

#[tokio::test]
async fn frames_that_are_begun_and_never_ended_cost_little() {
    let overload = Overload::start(&[], None).await;
    let mut streams = many(rounds(500, 2_000), || greeted(overload.addr())).await;
    for (number, stream) in streams.iter_mut().enumerate() {
        // One third of the frames has the longest allowed length, the others are longer.
        let length = [4 * 1024_u32, 64 * 1024, 1024 * 1024][number % 3];
        let mut bytes = vec![b'x'; usize::try_from(length).expect("a small frame") + 3];
        bytes[..4].copy_from_slice(&length.to_be_bytes());
        // The server may close the connection early.
        let _ = stream.write_all(&bytes).await;
    }
    overload.honest.advance().await;
    drop(streams);
    overload.ends().await;
}

/// Encodes a request as tarpc does.
fn request(number: u32, request: &LockServiceRequest) -> Vec<u8> {
    let trace = ([0_u8; 16], 0_u64, 1_u32);
    let message = (0_u32, TIMEOUT, trace, u64::from(number), request);
    let body = postcard::to_vec(&message).expect("it encodes");
    let length = u32::try_from(body.len()).expect("a small frame");
    [&length.to_be_bytes()[..], &body].concat()
}

/// Sends requests without reading answers, until the server stops reading.
async fn ask_and_never_read(addr: &Addr, asked: &LockServiceRequest) -> Stream {
    let mut stream = greeted(addr).await;
    let batch = |first| (first..first + 100).flat_map(|n| request(n, asked));
    for first in (0..).step_by(100) {
        let bytes: Vec<_> = batch(first).collect();
        let took = timeout(Duration::from_secs(1), stream.write_all(&bytes)).await;
        if !matches!(took, Ok(Ok(()))) {
            break;
        }
    }
    stream
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn clients_that_never_read_cost_little() {
    // With `LONG_TESTS=1`, the limit has its default value.
    let most = rounds(1_000, 16_384).to_string();
    let overload = Overload::start(&["--max-calls", &most], None).await;
    // Half of the clients ask for small answers, the others for the largest ones.
    let clerk = overload.target.clerk().await;
    let names: Vec<_> = (0..2_000).map(name).collect();
    let locked = join_all(names.iter().map(|name| clerk.lock(name))).await;
    all_are(&locked, |answer| matches!(answer, Ok(true)));
    clerk.close().await;
    let list = LockServiceRequest::List {
        prefix: String::new(),
        from: Cursor::default(),
    };
    let kinds = [LockServiceRequest::Status {}, list];
    let streams = kinds.iter().cycle().take(rounds(30, 500) as usize);
    let streams = streams.map(|asked| ask_and_never_read(overload.addr(), asked));
    let streams = join_all(streams).await;
    overload.honest.advance().await;
    drop(streams);
    overload.ends().await;
}

#[tokio::test]
async fn clients_that_send_a_byte_now_and_then_hold_up_nobody() {
    let overload = Overload::start(&[], None).await;
    let mut streams = many(rounds(50, 500), || greeted(overload.addr())).await;
    let bytes = request(1, &LockServiceRequest::Status {});
    // With `LONG_TESTS=1`, each client sends one byte a second. The last byte is never sent.
    let period = Duration::from_millis(rounds(10, 1_000).into());
    let mut ticks = interval(period);
    let (_, begun) = bytes.split_last().expect("a request");
    for byte in begun {
        ticks.tick().await;
        for stream in &mut streams {
            stream.write_all(&[*byte]).await.expect("it reads");
        }
    }
    overload.honest.advance().await;
    drop(streams);
    overload.ends().await;
}

#[tokio::test]
async fn a_server_with_few_descriptors_keeps_some_for_itself_and_recovers() {
    let overload = Overload::start(&[], Some(64)).await;
    let mut streams = many(100, || connected(overload.addr())).await;
    // The oldest silent connection is closed to make room.
    let ended = timeout(TIMEOUT, streams[0].read(&mut [0])).await;
    let ended = ended.expect("it is closed in time");
    assert_matches!(ended, Ok(0) | Err(_));
    overload.honest.advance().await;
    assert!(!overload.target.log(A.index()).contains("cannot accept"));
    drop(streams);
    overload.ends().await;
}

fn name(number: u32) -> String {
    format!("name-{number}")
}

/// How many calls a greedy client has in flight.
const AT_A_TIME: u32 = 100;

/// Panics with the first unexpected answer.
fn all_are(answers: &[Answer], expected: impl Fn(&Answer) -> bool) {
    let other = answers.iter().find(|answer| !expected(answer));
    assert!(other.is_none(), "{other:?}");
}

/// What the servers had too many of, and after what time they said so.
fn refusal(answer: &Answer) -> Option<(Resource, Duration)> {
    match answer {
        Err(CallError::Unavailable {
            reason: Unavailable::Overloaded { resource, after },
            ..
        }) => Some((*resource, *after)),
        _ => None,
    }
}

fn is_refused(answer: &Answer) -> bool {
    let resource = Resource::Locks;
    refusal(answer).is_some_and(|(which, _)| which == resource)
}

/// Locks names until the server refuses more. Returns how many names it tried.
async fn lock_all(clerk: &Clerk) -> u32 {
    for first in (0..).step_by(AT_A_TIME as usize) {
        let names: Vec<_> = (first..first + AT_A_TIME).map(name).collect();
        let answers = join_all(names.iter().map(|name| clerk.lock(name))).await;
        all_are(&answers, |answer| {
            matches!(answer, Ok(true)) || is_refused(answer)
        });
        if answers.iter().any(is_refused) {
            return first + AT_A_TIME;
        }
    }
    unreachable!("there is a limit")
}

async fn unlock_all(clerk: &Clerk, names: u32) {
    for first in (0..names).step_by(AT_A_TIME as usize) {
        let names: Vec<_> = (first..first + AT_A_TIME).map(name).collect();
        let answers = join_all(names.iter().map(|name| clerk.unlock(name))).await;
        all_are(&answers, Result::is_ok);
    }
}

#[tokio::test]
async fn a_full_table_takes_no_more_names_and_serves_those_that_it_has() {
    let most = rounds(5_000, 1_000_000);
    let overload = Overload::start(&["--max-locks", &most.to_string()], None).await;
    let greedy = Clerk::builder(overload.target.servers.clone()).timeout(TIMEOUT);
    let greedy = greedy.connect().await.expect("a server takes it on");
    let names = lock_all(&greedy).await;
    let statuses = overload.target.statuses().await;
    let [Some(a), _] = &statuses[..] else {
        panic!("it answers");
    };
    // The honest client's lock may be free at this moment.
    let locks = u32::try_from(a.locks).expect("few");
    assert!((most - 1..=most).contains(&locks), "{locks} of {most}");
    // By releasing its lock, the honest client makes room for at most one more name.
    let mut more = Vec::new();
    for number in names..names + 2 {
        more.push(greedy.lock(&name(number)).await);
    }
    // A clerk that retried the refusal would do so for at least three quarters of its timeout.
    let soon = TIMEOUT / 2;
    let told_soon = |answer: &Answer| refusal(answer).is_some_and(|(_, after)| after < soon);
    assert!(more.iter().any(told_soon), "{more:?}");
    assert!(!greedy.lock(&name(0)).await.expect("an answer"));
    assert!(greedy.unlock(&name(0)).await.expect("an answer"));
    overload.honest.advance().await;
    unlock_all(&greedy, names + 1).await;
    greedy.close().await;
    overload.ends().await;
}

/// A group of processes that share a twentieth of a processor.
struct Slow(PathBuf);

impl Slow {
    /// Returns `None` where this user may not make a group.
    fn of(processes: &[u32]) -> Option<Self> {
        let name = format!("/sys/fs/cgroup/cpu/lockservice-{}", std::process::id());
        let group = Self(name.into());
        fs::create_dir(&group.0).ok()?;
        fs::write(group.0.join("cpu.cfs_period_us"), "100000").ok()?;
        fs::write(group.0.join("cpu.cfs_quota_us"), "5000").ok()?;
        for process in processes {
            fs::write(group.0.join("cgroup.procs"), process.to_string()).ok()?;
        }
        Some(group)
    }
}

impl Drop for Slow {
    fn drop(&mut self) {
        let _ = fs::read_to_string(self.0.join("cgroup.procs")).map(|processes| {
            for process in processes.lines() {
                let _ = fs::write("/sys/fs/cgroup/cpu/cgroup.procs", process);
            }
        });
        let _ = fs::remove_dir(&self.0);
    }
}

#[tokio::test]
#[ignore = "slow, and needs root and cgroup v1: `just hostile` runs it"]
async fn servers_with_a_twentieth_of_a_processor_go_on() {
    let overload = Overload::start(&[], None).await;
    let Some(slow) = Slow::of(&overload.target.ids()) else {
        return skip("it needs root, and cgroup v1");
    };
    for _ in 0..20 {
        overload.honest.advance().await;
    }
    drop(slow);
    overload.ends().await;
}
