//! Sends a million malformed frames to live servers, as clients and as a peer: absurd contents,
//! damaged, truncated and random. The fuzz targets have the generator (`fuzz/harness`).
//!
//! `LONG_TESTS=1` sends the million; without it, a few thousand.

use futures::future::join_all;
use lockservice::clerk::Versions;
use lockservice::internals::config::MAX_FRAME_BYTES;
use lockservice::internals::rpc::{Purpose, RunId, client_transport, dial};
use lockservice::protocol::LockServiceClient;
use lockservice::transport::{Addr, Network as _, Stream, SystemNetwork};
use lockservice::types::{ClientId, ServerId};
use lockservice_fuzz_harness::{Known, message};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use super::target::{Honest, TIMEOUT, Target, UNHURRIED};
use crate::support::edition::rounds;

/// How many hostile connections are open at a time.
const STRANGERS: u64 = 16;

/// Returns what any client can find out.
async fn known(target: &Target) -> Known {
    let stream = dial(
        &SystemNetwork::default(),
        target.address(ServerId::A),
        Purpose::Client,
    )
    .await;
    let transport = client_transport(stream.expect("a welcome"), MAX_FRAME_BYTES);
    let client = LockServiceClient::new(tarpc::client::Config::default(), transport).spawn();
    let id = ClientId::random();
    let opened = client
        .open_session(tarpc::context::current(), id, None)
        .await;
    let statuses = target.statuses().await;
    let [Some(a), _] = &statuses[..] else {
        panic!("it answers");
    };
    Known {
        client: id,
        session: opened.expect("an answer").expect("a session").session,
        cluster: a.cluster.expect("it serves"),
        view: a.view.expect("it serves"),
        op: a.op,
    }
}

/// Pseudo-random numbers, the same in every run.
struct Noise(u64);

impl Noise {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    fn below(&mut self, end: u64) -> u64 {
        self.next() % end
    }

    fn message(&mut self, known: &Known) -> Vec<u8> {
        let length = 1 + self.below(25);
        let bytes: Vec<_> = (0..length)
            .flat_map(|_| self.next().to_be_bytes())
            .collect();
        message(&bytes, known)
    }
}

/// Sends `frames` messages, on one connection after the other. Some connections open with a bad
/// preface instead.
async fn attack(addr: &Addr, purpose: Purpose, known: &Known, seed: u64, frames: u64) {
    let mut noise = Noise(seed);
    let mut left = frames;
    while left > 0 {
        if noise.below(8) == 0 {
            left -= 1;
            send_bad_preface(addr, &mut noise).await;
            continue;
        }
        let Ok(mut stream) = dial(&SystemNetwork::default(), addr, purpose).await else {
            // A server may close the connection after a fake peer has disturbed it.
            tokio::task::yield_now().await;
            continue;
        };
        let frames = (1 + noise.below(8)).min(left);
        left -= frames;
        let words = (0..frames).flat_map(|_| noise.message(known));
        let words: Vec<_> = words.collect();
        // The server may close the connection early.
        let said = in_time("it to listen", stream.write_all(&words)).await;
        if said.is_ok() && noise.below(8) > 0 {
            read_to_end(stream).await;
        }
    }
}

/// Sends a preface with a changed byte, a missing end, or noise after it.
async fn send_bad_preface(addr: &Addr, noise: &mut Noise) {
    let Versions { oldest, newest } = Versions::OURS;
    let versions = [newest, oldest].map(u16::to_be_bytes).concat();
    let mut words = [&b"lockserv"[..], &versions, &[0; 10]].concat();
    let place = usize::try_from(noise.below(22)).expect("a small number");
    match noise.below(3) {
        0 => words[place] = noise.next().to_be_bytes()[0],
        1 => words.truncate(place),
        _ => words.extend(noise.next().to_be_bytes()),
    }
    let mut stream = SystemNetwork::default()
        .connect(addr)
        .await
        .expect("it listens");
    if stream.write_all(&words).await.is_ok() {
        read_to_end(stream).await;
    }
}

async fn read_to_end(mut stream: Stream) {
    // Errors are ignored, because a reset also ends the connection.
    let _ = stream.shutdown().await;
    let mut answers = Vec::new();
    let _ = in_time("the end", stream.read_to_end(&mut answers)).await;
}

async fn in_time<T>(what: &str, future: impl Future<Output = T>) -> T {
    let done = timeout(TIMEOUT, future).await;
    done.unwrap_or_else(|_| panic!("waited in vain for {what}"))
}

async fn attack_all(addr: &Addr, purpose: Purpose, known: &Known, frames: u32) {
    let seed = std::process::id();
    println!("seed {seed}");
    let share = u64::from(frames) / STRANGERS;
    let strangers = (0..STRANGERS).map(|stranger| {
        let seed = (u64::from(seed) << 32) + stranger;
        attack(addr, purpose, known, seed, share)
    });
    join_all(strangers).await;
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
async fn false_clients_disturb_no_honest_one() {
    let args = [&["--log-filter", "warn"], UNHURRIED].concat();
    let mut target = Target::start(&args, None).await;
    let known = known(&target).await;
    let honest = Honest::start(&target).await;
    let before = target.memory();
    for server in ServerId::BOTH {
        let addr = target.address(server);
        attack_all(addr, Purpose::Client, &known, rounds(1_500, 375_000)).await;
    }
    honest.has_been_served().await;
    let statuses = target.statuses().await;
    let [Some(a), _] = &statuses[..] else {
        panic!("it answers");
    };
    assert_eq!(a.view, Some(known.view), "nothing failed over");
    target.has_its_memory_back(before).await;
    target.is_used_as_if_nothing_had_happened().await;
}

#[tokio::test]
async fn a_false_peer_leaves_no_server_out_of_use() {
    let mut target = Target::start(&["--log-filter", "warn"], None).await;
    let known = known(&target).await;
    let purpose = Purpose::Peer {
        from: ServerId::B,
        servers: target.servers.fingerprint(),
        run: RunId(7),
    };
    let addr = target.address(ServerId::A);
    attack_all(addr, purpose, &known, rounds(1_500, 250_000)).await;
    target.is_used_as_if_nothing_had_happened().await;
}
