//! A server whose link carries only incoming packets for a while.
//!
//! Requests reach it on the connections that are open, and TCP delivers its replies afterwards.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use lockservice::{Clerk, Servers};
use lockservice_test_support::launch::wait_for_log;
use tokio::time::{sleep, timeout};

use crate::lan::{Host, LONG, Lan, PEER_TIMEOUT};
use crate::unplugged::pair;

/// The time limit of an impatient caller.
const PATIENCE: Duration = Duration::from_millis(50);

/// For how long requests are sent to the mute server. It outlasts the time after which a further
/// request shows that the server is heard, and the check that follows.
const ASKING: Duration = PEER_TIMEOUT.saturating_mul(4);

pub(crate) fn primary() {
    grants_no_held_lock(Host::A, Host::B);
}

pub(crate) fn backup() {
    grants_no_held_lock(Host::B, Host::A);
}

fn grants_no_held_lock(mute: Host, survivor: Host) {
    let lan = pair();
    let (locked, status) = lan.visit(Host::C, async || {
        let holder = clerk_of(survivor).await;
        let patient = clerk_of(mute).await;
        let impatient = clerk_of(mute).await;
        let mut http = http_connection(mute);
        for host in [survivor, Host::C] {
            lan.filter(host, &format!("ip saddr {} drop", mute.ip()));
        }
        // The mute server still receives what its peer sends until the failover.
        for host in [mute, survivor] {
            wait_for_log(lan.server(host), "standalone").await;
        }
        assert_eq!(holder.lock("flag").await, Ok(true));
        let _guard = holder.acquire("contended").await.expect("it is free");

        send_acquire(&mut http, mute, "name=contended&lease=60s");
        let outage = async {
            let _ = timeout(ASKING, lock_impatiently(&impatient)).await;
            for host in [survivor, Host::C] {
                lan.filter_nothing(host);
            }
        };
        // A clerk would give up its connection if it had to wait for much longer.
        let lock = async {
            sleep(ASKING.saturating_sub(PEER_TIMEOUT)).await;
            patient.lock("flag").await
        };
        let (locked, ()) = tokio::join!(lock, outage);
        let status = tokio::task::spawn_blocking(move || read_status(&mut http));
        (locked, status.await.expect("a response"))
    });
    assert_eq!((locked, &*status), (Ok(false), "503"));
}

/// Requests that are pipelined behind a wait reach even an unplugged server, from its buffers.
pub(crate) fn pipelined() {
    let lan = pair();
    lan.visit(Host::C, async || {
        let holder = clerk_of(Host::A).await;
        let _busy = holder.acquire("busy").await.expect("it is free");
        let mut http = http_connection(Host::B);
        let wait = format!("name=busy&lease=60s&wait={}ms", ASKING.as_millis());
        send_acquire(&mut http, Host::B, &wait);
        // hyper reads ahead once. So after a pause, the last request stays in the kernel.
        for _ in 0..2 {
            sleep(PATIENCE).await;
            send_acquire(&mut http, Host::B, "name=contended&lease=60s");
        }
        lan.detach(Host::B);
        let _guard = holder.acquire("contended").await.expect("it is free");
        sleep(ASKING.saturating_add(PEER_TIMEOUT)).await;
        lan.attach(Host::B);
        let statuses =
            tokio::task::spawn_blocking(move || [(); 2].map(|()| read_status(&mut http)));
        assert_eq!(statuses.await.expect("responses"), ["503"; 2]);
    });
}

/// At the limit of connections, an unplugged server goes on accepting those that have waited.
pub(crate) fn backlog() {
    let mut lan = Lan::new();
    let http = format!("{}:5190", Host::B.ip());
    lan.start(Host::A, &[]);
    lan.start(Host::B, &["--http", &http, "--max-connections", "4"]);
    lan.wait_whole();
    lan.visit(Host::C, async || {
        let holder = clerk_of(Host::A).await;
        // HTTP gets one slot. Each of these keeps it for half a second, so they last for `ASKING`.
        let idle = 0..2 * ASKING.as_secs();
        let _idle: Vec<_> = idle.map(|_| unused_connection(Host::B)).collect();
        let mut http = unused_connection(Host::B);
        send_acquire(&mut http, Host::B, "name=contended&lease=60s");
        lan.detach(Host::B);
        let _guard = holder.acquire("contended").await.expect("it is free");
        sleep(ASKING.saturating_add(PEER_TIMEOUT)).await;
        lan.attach(Host::B);
        let status = tokio::task::spawn_blocking(move || read_status(&mut http));
        assert_eq!(status.await.expect("a response"), "503");
    });
}

/// A client whose every acquire is pipelined would be refused for as long as its connection lasts.
pub(crate) fn pipelined_at_the_survivor() {
    let lan = pair();
    lan.visit(Host::C, async || {
        let read_and_acquire = |http: &mut BufReader<TcpStream>| {
            let acquire = acquire_request(Host::B, "name=contended&lease=60s");
            send(http, &(list_request(Host::B) + &acquire));
            [(); 2].map(|()| read_status(http))
        };
        let mut http = http_connection(Host::B);
        lan.detach(Host::A);
        wait_for_log(lan.server(Host::B), "standalone").await;
        assert_eq!(read_and_acquire(&mut http), ["200", "503"]);
        let rest = io::read_to_string(http).expect("the server closes it");
        assert!(rest.contains("connection: close"), "{rest}");
        assert_eq!(read_and_acquire(&mut http_connection(Host::B)), ["200"; 2]);
    });
}

/// The control: a server that can send refuses once, and then serves the same connections.
pub(crate) fn survivor() {
    let lan = pair();
    lan.visit(Host::C, async || {
        let mut http = http_connection(Host::B);
        send_acquire(&mut http, Host::B, "name=contended&lease=6s");
        assert_eq!(read_status(&mut http), "200");
        send_acquire(&mut http, Host::B, "name=contended&lease=6s&wait=60s");
        lan.detach(Host::A);
        assert_eq!(read_status(&mut http), "503");
        send_acquire(&mut http, Host::B, "name=contended&lease=6s&wait=60s");
        assert_eq!(read_status(&mut http), "200");
    });
    lan.attach(Host::A);
    lan.wait_whole();
    lan.visit(Host::C, async || {
        let clerk = Lan::clerk().await;
        lan.detach(Host::A);
        let served = timeout(LONG, lock_impatiently(&clerk)).await;
        served.expect("a caller that repeats no request is served");
    });
}

/// A pool reconnects if its idle connection was closed, and a new connection is a contact.
pub(crate) fn dormant() {
    let lan = pair();
    lan.visit(Host::C, async || {
        let begun = Instant::now();
        io::read_to_string(http_connection(Host::B)).expect("the server closes it");
        assert!(begun.elapsed() >= Duration::from_secs(30));
        lan.detach(Host::A);
        wait_for_log(lan.server(Host::B), "standalone").await;
        let mut http = unused_connection(Host::B);
        send_acquire(&mut http, Host::B, "name=contended&lease=60s");
        assert_eq!(read_status(&mut http), "200");
    });
}

pub(crate) async fn clerk_of(server: Host) -> Clerk {
    let only = Servers::of([format!("{}:5100", server.ip())]).expect("an address");
    let builder = Clerk::builder(only).discovery(false).timeout(LONG);
    builder.connect().await.expect("it answers")
}

/// Gives up one call after the other, until one is answered.
async fn lock_impatiently(clerk: &Clerk) {
    while !matches!(timeout(PATIENCE, clerk.lock("other")).await, Ok(Ok(_))) {
        sleep(PATIENCE).await;
    }
}

fn unused_connection(server: Host) -> BufReader<TcpStream> {
    let stream = TcpStream::connect((server.ip(), 5190)).expect("it listens");
    stream.set_read_timeout(Some(LONG)).expect("a socket");
    stream.set_nodelay(true).expect("a socket");
    BufReader::new(stream)
}

/// Opens a connection, and uses it once, so that the server keeps it.
pub(crate) fn http_connection(server: Host) -> BufReader<TcpStream> {
    let mut http = unused_connection(server);
    send(&mut http, &list_request(server));
    assert_eq!(read_status(&mut http), "200");
    http
}

pub(crate) fn send_acquire(http: &mut BufReader<TcpStream>, server: Host, form: &str) {
    send(http, &acquire_request(server, form));
}

fn list_request(server: Host) -> String {
    format!("GET /v1/locks HTTP/1.1\r\nHost: {}\r\n\r\n", server.ip())
}

fn acquire_request(server: Host, form: &str) -> String {
    format!(
        "POST /v1/locks/acquire HTTP/1.1\r\nHost: {}\r\nContent-Length: {}\r\n\
         Content-Type: application/x-www-form-urlencoded\r\n\r\n{form}",
        server.ip(),
        form.len()
    )
}

pub(crate) fn send(http: &mut BufReader<TcpStream>, request: &str) {
    let written = http.get_mut().write_all(request.as_bytes());
    written.expect("it is open");
}

/// Skips the rest of the previous response, and returns the status of the next one.
pub(crate) fn read_status(http: &mut BufReader<TcpStream>) -> String {
    let mut lines = http.lines().map(|line| line.expect("it is open"));
    let status = lines.find_map(|line| Some(line.split_once("HTTP/1.1 ")?.1[..3].to_owned()));
    status.expect("a response")
}
