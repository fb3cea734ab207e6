//! Strangers, broken clients and wrong configurations do no harm to a live server. They are told
//! why they are refused, and an honest clerk is served throughout.

use std::assert_matches;
use std::future::Future;
use std::time::{Duration, Instant};

use futures::future::join_all;
use lockservice::clerk::{Clerk, DialError, Refusal, Rejection, Resource, Versions};
use lockservice::internals::config::CALL_WINDOW;
use lockservice::internals::rpc::{Purpose, RunId, client_transport, dial};
use lockservice::internals::transport::Fingerprint;
use lockservice::protocol::{CallId, LockServiceClient};
use lockservice::server::Timing;
use lockservice::service::LockServiceRequest;
use lockservice::testkit::{Direction, Pair, PairOptions, Reserved, wait_until};
use lockservice::transport::{Addr, Servers, Stream, SystemNetwork};
use lockservice::types::{ClientId, NameError, Seq, ServerId};
use lockservice_test_support::launch::{Launch, wait_for_log};
use tarpc::context::{self, Context};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::support::memory;

const A: ServerId = ServerId::A;
const B: ServerId = ServerId::B;

/// Longer than any step takes, even on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Nothing may fail over here, also when a busy machine keeps a server waiting.
fn processes() -> PairOptions {
    PairOptions::processes(env!("CARGO_BIN_EXE_lockd")).peer_timeout(Duration::from_secs(10))
}

/// A connection without a preface.
async fn connect(addr: &Addr) -> TcpStream {
    let stream = TcpStream::connect(addr.to_string()).await;
    stream.expect("somebody listens")
}

/// Opens a connection with a good preface.
async fn greeted(addr: &Addr) -> Stream {
    let stream = dial(&SystemNetwork::default(), addr, Purpose::Client).await;
    stream.expect("it welcomes clients")
}

/// Connects a client that can send what a clerk never sends.
async fn raw_client(addr: &Addr) -> LockServiceClient {
    let mut config = tarpc::client::Config::default();
    config.max_in_flight_requests = 10_000;
    let transport = client_transport(greeted(addr).await, 4 * 1024 * 1024);
    LockServiceClient::new(config, transport).spawn()
}

fn soon() -> Context {
    let mut context = context::current();
    context.deadline = Instant::now() + TIMEOUT;
    context
}

/// Opens a session, and returns the id of its first call.
async fn first_call(client: &LockServiceClient) -> CallId {
    let id = ClientId::random();
    let opened = client
        .open_session(soon(), id, None)
        .await
        .expect("an answer");
    CallId {
        client: id,
        session: opened.expect("a record").session,
        seq: Seq(0),
        first_incomplete: Seq(0),
    }
}

async fn in_time<T>(what: &str, future: impl Future<Output = T>) -> T {
    let done = timeout(TIMEOUT, future).await;
    done.unwrap_or_else(|_| panic!("waited in vain for {what}"))
}

/// Waits until the server has closed the connection.
async fn hung_up(stream: &mut (impl tokio::io::AsyncRead + Unpin)) {
    let mut rest = Vec::new();
    // An error is ignored, because a reset also ends the connection.
    let _ = in_time("the end of a connection", stream.read_to_end(&mut rest)).await;
}

async fn serves_an_honest_clerk(pair: &Pair) {
    let clerk = pair.clerk().await;
    assert!(clerk.lock("honest").await.expect("an answer"));
    assert!(!clerk.lock("honest").await.expect("an answer"));
    assert!(clerk.unlock("honest").await.expect("an answer"));
    clerk.close().await;
    pair.wait_whole().await;
    assert_eq!(pair.primary().await, Some(A), "nothing failed over");
    for server in ServerId::BOTH {
        assert!(!pair.log(server).contains("panicked"));
    }
}

async fn logs(pair: &Pair, server: ServerId, text: &str) {
    wait_until(text, TIMEOUT, async || pair.log(server).contains(text)).await;
}

#[tokio::test]
async fn a_stranger_is_told_in_plain_text_what_this_port_is() {
    let pair = Pair::start(processes()).await;
    for bytes in [
        &b"GET / HTTP/1.1\r\nHost: x\r\n\r\n"[..],
        b"lockseRv",
        b"\0",
    ] {
        let mut stream = connect(pair.front(A).addr()).await;
        stream.write_all(bytes).await.expect("it reads");
        let mut told = String::new();
        in_time("the answer", stream.read_to_string(&mut told))
            .await
            .expect("text");
        assert!(told.starts_with("This is a lock server"), "{told}");
    }
    logs(&pair, A, "unrecognized protocol").await;
    serves_an_honest_clerk(&pair).await;
}

#[tokio::test]
async fn a_release_without_a_common_version_is_refused_and_both_sides_know_all_versions() {
    let pair = Pair::start(processes()).await;
    let Versions { oldest, newest } = Versions::OURS;
    for (hello, theirs) in [
        (&b"lockserv\0\x0b"[..], "version 11"),
        (b"lockserv\0\x12\0\x0b", "versions 11 to 18"),
        (b"lockserv\xff\xff\xff\xfe", "versions 65534 to 65535"),
    ] {
        let mut stream = connect(pair.front(A).addr()).await;
        stream.write_all(hello).await.expect("it reads");
        let mut told = Vec::new();
        in_time("the answer", stream.read_to_end(&mut told))
            .await
            .expect("an answer");
        let answer = [
            b"lockserv",
            &newest.to_be_bytes()[..],
            &[1],
            &oldest.to_be_bytes(),
        ];
        assert_eq!(told, answer.concat());
        let ours = Versions::OURS;
        let line = format!("it speaks {theirs} of the protocol, this server speaks {ours}");
        logs(&pair, A, &line).await;
    }
    serves_an_honest_clerk(&pair).await;
}

#[tokio::test]
async fn a_connection_that_does_not_say_what_it_is_is_dropped() {
    let mut timing = Timing::default();
    timing.preface_timeout = Duration::from_millis(200);
    let pair = Pair::start(PairOptions::threads().timing(timing)).await;
    let mut streams = Vec::new();
    for bytes in [&b""[..], b"lock", b"lockserv\0\x01\0"].repeat(50) {
        let mut stream = connect(pair.front(A).addr()).await;
        stream.write_all(bytes).await.expect("it is open");
        streams.push(stream);
    }
    for mut stream in streams {
        hung_up(&mut stream).await;
    }
    serves_an_honest_clerk(&pair).await;
}

#[tokio::test]
async fn a_peer_of_another_pair_and_one_started_as_the_same_server_are_refused_and_logged() {
    let pair = Pair::start(processes()).await;
    let ours = pair.servers().fingerprint();
    let stranger = Purpose::Peer {
        from: B,
        servers: Fingerprint(!ours.0),
        run: RunId(7),
    };
    let unlisted = Purpose::Peer {
        from: ServerId::at(2).expect("a place"),
        servers: ours,
        run: RunId(7),
    };
    let twin = Purpose::Peer {
        from: A,
        servers: ours,
        run: RunId(7),
    };
    let cases = [
        (stranger, Rejection::OtherServers, "belongs to another pair"),
        (unlisted, Rejection::OtherServers, "belongs to another pair"),
        (twin, Rejection::SameServer, "the same server of the pair"),
    ];
    for (purpose, rejection, logged) in cases {
        let refused = dial(&SystemNetwork::default(), pair.link_to(A).addr(), purpose).await;
        let rejected = DialError::Rejected(rejection);
        assert_eq!(
            refused.expect_err("refused").to_string(),
            rejected.to_string()
        );
        wait_until("it is logged", TIMEOUT, async || {
            pair.log(A).contains(logged)
        })
        .await;
    }
    serves_an_honest_clerk(&pair).await;
}

#[tokio::test]
async fn a_server_that_is_told_to_be_its_own_peer_says_so_and_answers_nobody() {
    let directory = tempfile::tempdir().expect("a directory");
    let [own, other] = [(); 2].map(|()| Reserved::tcp().expect("a port"));
    let servers = Servers::new(own.addr().clone(), other.addr().clone()).expect("two addresses");
    let list = servers.to_string();
    let own = own.addr().to_string();
    let args = ["primary", "--alone", "--servers", &list];
    let lockd = Launch::lockd(args).args(["--peer-addr", &own]);
    let lockd = lockd.spawn(directory.path());
    wait_for_log(&lockd, "the server connected to itself").await;
    let clerk = Clerk::builder(servers).timeout(Duration::from_millis(500));
    clerk.connect().await.expect_err("it has not met its peer");
}

/// Returns the header of a frame of `length` bytes.
fn head(length: u32) -> [u8; 4] {
    length.to_be_bytes()
}

#[tokio::test]
async fn a_frame_of_a_gigabyte_ends_its_connection() {
    let pair = Pair::start(processes()).await;
    for length in [1 << 30, u32::MAX, 4 * 1024 + 1] {
        let mut stream = greeted(pair.front(A).addr()).await;
        stream.write_all(&head(length)).await.expect("it reads");
        stream.flush().await.expect("it reads");
        hung_up(&mut stream).await;
    }
    serves_an_honest_clerk(&pair).await;
}

/// Returns pseudo-random bytes, the same in every run.
fn noise(seed: u64) -> impl Iterator<Item = u8> {
    let mut state = seed;
    std::iter::repeat_with(move || {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        state.to_be_bytes()[0]
    })
}

/// Makes a frame of `body`.
fn frame(body: &[u8]) -> Vec<u8> {
    let length = u32::try_from(body.len()).expect("a small frame");
    [&head(length)[..], body].concat()
}

#[tokio::test]
async fn random_bytes_after_a_good_preface_hurt_nobody() {
    let pair = Pair::start(processes()).await;
    let of_a_peer = Purpose::Peer {
        from: B,
        servers: pair.servers().fingerprint(),
        run: RunId(7),
    };
    for seed in 0..200 {
        let purpose = [Purpose::Client, of_a_peer][usize::from(seed % 4 == 0)];
        let dialled = dial(&SystemNetwork::default(), pair.link_to(A).addr(), purpose).await;
        let mut stream = dialled.expect("a welcome");
        let length = usize::try_from(seed).expect("a small number") * 3 + 1;
        let bytes: Vec<_> = noise(seed).take(length).collect();
        let bytes = if seed % 2 == 0 { frame(&bytes) } else { bytes };
        // The server may close the connection early.
        let _ = stream.write_all(&bytes).await;
        let _ = stream.shutdown().await;
        hung_up(&mut stream).await;
    }
    serves_an_honest_clerk(&pair).await;
}

/// Encodes a request as tarpc does, with any deadline.
fn request(number: u64, wait: Duration, request: &LockServiceRequest) -> Vec<u8> {
    let trace = ([0_u8; 16], 0_u64, 1_u32);
    let message = (0_u32, wait, trace, number, request);
    frame(&postcard::to_vec(&message).expect("it encodes"))
}

#[tokio::test]
async fn a_deadline_beyond_any_timer_hurts_nobody() {
    let pair = Pair::start(processes()).await;
    let century = Duration::from_hours(100 * 365 * 24);
    let mut stream = greeted(pair.front(A).addr()).await;
    let bytes = request(7, century, &LockServiceRequest::Status {});
    stream.write_all(&bytes).await.expect("it reads");
    stream.flush().await.expect("it reads");
    let answered = in_time("the answer", stream.read_u32()).await;
    assert!(answered.expect("an answer") > 0);

    for wait in [Duration::MAX, Duration::from_secs(i64::MAX.unsigned_abs())] {
        let mut stream = greeted(pair.front(A).addr()).await;
        let bytes = request(7, wait, &LockServiceRequest::Status {});
        stream.write_all(&bytes).await.expect("it reads");
        stream.flush().await.expect("it reads");
        hung_up(&mut stream).await;
    }
    serves_an_honest_clerk(&pair).await;
}

#[tokio::test]
async fn a_connection_beyond_the_limit_is_told_that_the_server_is_busy() {
    let pair = Pair::start(processes().args(["--max-connections", "4"])).await;
    let mut seated = Vec::new();
    let refused = loop {
        match dial(
            &SystemNetwork::default(),
            pair.front(A).addr(),
            Purpose::Client,
        )
        .await
        {
            Ok(stream) => seated.push(stream),
            Err(error) => break error,
        }
        assert!(seated.len() <= 4, "more than the limit");
    };
    assert_matches!(refused, DialError::Rejected(Rejection::Busy));
    // The limit does not apply to the backup's connection, over which the backup relays calls.
    let clerk = pair.clerk().await;
    assert!(clerk.lock("through the backup").await.expect("an answer"));
    drop(seated);
    serves_an_honest_clerk(&pair).await;
}

#[tokio::test]
async fn a_call_beyond_the_limit_is_told_that_the_server_is_overloaded() {
    let options = processes().args(["--max-calls", "8"]);
    let pair = Pair::start(options.peer_timeout(Duration::from_secs(20))).await;
    let client = raw_client(pair.front(A).addr()).await;
    let id = first_call(&client).await;
    // No call is answered until the backup has received it.
    pair.link_to(B).hold(Direction::Requests);
    let calls = (0..20).map(|number| {
        let client = client.clone();
        let id = CallId {
            seq: Seq(number),
            ..id
        };
        tokio::spawn(async move { client.lock(soon(), id, format!("{number}")).await })
    });
    let calls: Vec<_> = calls.collect();
    wait_until("the refusals", TIMEOUT, async || {
        calls.iter().filter(|call| call.is_finished()).count() == 12
    })
    .await;
    pair.link_to(B).release(Direction::Requests);
    let answers = join_all(calls).await;
    let answers = answers.into_iter().map(|call| call.expect("no panic"));
    let (granted, refused): (Vec<_>, Vec<_>) = answers
        .map(|answer| answer.expect("an answer"))
        .partition(|answer| *answer == Ok(true));
    assert_eq!((granted.len(), refused.len()), (8, 12));
    let overloaded = Err(Refusal::Overloaded(Resource::Calls));
    assert!(
        refused.iter().all(|answer| *answer == overloaded),
        "{refused:?}"
    );
    serves_an_honest_clerk(&pair).await;
}

#[tokio::test]
async fn an_invalid_name_is_refused_and_changes_nothing() {
    let pair = Pair::start(processes()).await;
    let client = raw_client(pair.front(A).addr()).await;
    let id = first_call(&client).await;
    let before = pair.status(A).await.expect("it answers");
    for (bytes, error) in [
        (0, NameError::Empty),
        (1_025, NameError::TooLong { bytes: 1_025 }),
        (3_000, NameError::TooLong { bytes: 3_000 }),
    ] {
        let name = "x".repeat(bytes);
        for answer in [
            client.lock(soon(), id, name.clone()).await,
            client.unlock(soon(), id, name.clone()).await,
        ] {
            assert_eq!(answer.expect("an answer"), Err(Refusal::InvalidName(error)));
        }
    }
    let megabyte = "x".repeat(1024 * 1024);
    let answer = in_time("the end", client.lock(soon(), id, megabyte)).await;
    answer.expect_err("the connection has ended");
    let after = pair.status(A).await.expect("it answers");
    assert_eq!((after.op, after.digest), (before.op, before.digest));
    serves_an_honest_clerk(&pair).await;
}

#[tokio::test]
async fn a_call_of_an_unknown_session_or_far_ahead_is_refused_and_changes_nothing() {
    let pair = Pair::start(processes()).await;
    let client = raw_client(pair.front(A).addr()).await;
    let id = first_call(&client).await;
    let before = pair.status(A).await.expect("it answers");
    let ahead = CallId {
        seq: Seq(CALL_WINDOW),
        ..id
    };
    let stranger = CallId {
        client: ClientId::random(),
        ..id
    };
    for (id, refusal) in [
        (ahead, Refusal::WindowFull),
        (stranger, Refusal::UnknownSession),
    ] {
        let answer = client.lock(soon(), id, "x".to_owned()).await;
        assert_eq!(answer.expect("an answer"), Err(refusal));
    }
    let after = pair.status(A).await.expect("it answers");
    assert_eq!((after.op, after.locks), (before.op, 0));
    serves_an_honest_clerk(&pair).await;
}

/// Sends requests without reading answers, until the server stops reading.
async fn ask_and_never_read(addr: &Addr) -> TcpStream {
    let mut stream = connect(addr).await;
    let Versions { oldest, newest } = Versions::OURS;
    let versions = [newest, oldest].map(u16::to_be_bytes).concat();
    let hello = [&b"lockserv"[..], &versions, &[0; 10]].concat();
    stream.write_all(&hello).await.expect("it reads");
    let mut number = 0;
    let asking = async {
        loop {
            let mut batch = Vec::new();
            for _ in 0..1_000 {
                number += 1;
                batch.extend(request(number, TIMEOUT, &LockServiceRequest::Status {}));
            }
            let took = timeout(Duration::from_millis(500), stream.write_all(&batch)).await;
            if !matches!(took, Ok(Ok(()))) {
                return;
            }
        }
    };
    in_time("the server to take no more", asking).await;
    stream
}

#[tokio::test]
#[ignore = "needs /proc, and takes long: `.ci/run exhaustive` runs it"]
async fn a_client_that_never_reads_does_not_grow_the_server_without_bound() {
    let directory = tempfile::tempdir().expect("a directory");
    let [own, other] = [(); 2].map(|()| Reserved::tcp().expect("a port"));
    let servers = Servers::new(own.addr().clone(), other.addr().clone()).expect("two addresses");
    let list = servers.to_string();
    let lockd = Launch::lockd(["primary", "--alone", "--servers", &list]).spawn(directory.path());
    let clerk = Clerk::connect(servers).await.expect("it serves");
    assert!(clerk.lock("before").await.expect("an answer"));
    let before = memory(&lockd, "VmRSS");
    let mut flood = Box::pin(join_all([(); 8].map(|()| ask_and_never_read(own.addr()))));
    let deaf = loop {
        tokio::select! {
            deaf = &mut flood => break deaf,
            answer = clerk.lock("before") => assert!(!answer.expect("an answer")),
        }
    };
    let grown = memory(&lockd, "VmRSS").saturating_sub(before);
    assert!(
        grown < 32 * 1024,
        "{grown} KiB more for {} clients",
        deaf.len()
    );
    assert!(!clerk.lock("before").await.expect("an answer"));
}
