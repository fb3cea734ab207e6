//! Tests of every control, in front of an echo server.

use std::io::ErrorKind;
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};

use super::*;
use crate::testkit::wait_until;

const SOON: Duration = Duration::from_secs(10);

/// An echo server that can be stopped and started again. Its connections end with it.
struct Echo {
    address: Reserved,
    task: tokio::task::JoinHandle<()>,
}

impl Echo {
    async fn start() -> Self {
        Self::start_at(Reserved::tcp().expect("a port")).await
    }

    async fn start_at(address: Reserved) -> Self {
        let listener = TcpListener::bind(address.addr().to_string())
            .await
            .expect("it is reserved");
        let task = tokio::spawn(async move {
            let mut connections = tokio::task::JoinSet::new();
            loop {
                let (mut stream, _) = listener.accept().await.expect("a connection");
                connections.spawn(async move {
                    let (mut from, mut to) = stream.split();
                    let _ = tokio::io::copy(&mut from, &mut to).await;
                });
            }
        });
        Self { address, task }
    }

    async fn proxy(&self) -> Proxy {
        let upstream = self.address.addr().clone();
        Proxy::start(upstream).await.expect("a proxy")
    }

    async fn stop(self) -> Reserved {
        self.task.abort();
        let _ = self.task.await;
        self.address
    }
}

async fn dial(proxy: &Proxy) -> io::Result<TcpStream> {
    TcpStream::connect(proxy.addr().to_string()).await
}

async fn client(proxy: &Proxy) -> TcpStream {
    dial(proxy).await.expect("the proxy listens")
}

async fn sends(stream: &mut TcpStream, text: &str) {
    stream.write_all(text.as_bytes()).await.expect("it is open");
}

async fn receives(stream: &mut TcpStream, text: &str) {
    let mut received = vec![0; text.len()];
    let read = tokio::time::timeout(SOON, stream.read_exact(&mut received));
    read.await.expect("in time").expect("it is open");
    assert_eq!(String::from_utf8_lossy(&received), text);
}

/// The number of bytes that have arrived at the client; `None` if there are none.
fn received(stream: &TcpStream) -> Option<usize> {
    stream.try_read(&mut [0; 64]).ok()
}

async fn is_reset(stream: &mut TcpStream) {
    let mut received = [0; 64];
    let read = tokio::time::timeout(SOON, stream.read(&mut received));
    let error = read.await.expect("in time").expect_err("it was reset");
    assert_eq!(error.kind(), ErrorKind::ConnectionReset);
}

async fn is_refused(proxy: &Proxy) {
    let error = dial(proxy).await.expect_err("nobody listens");
    assert_eq!(error.kind(), ErrorKind::ConnectionRefused);
}

async fn traffic(proxy: &Proxy, what: &str, holds: impl Fn(Traffic) -> bool) {
    wait_until(what, SOON, async || holds(proxy.traffic())).await;
}

#[tokio::test]
async fn bytes_pass_both_ways_and_are_counted() {
    let echo = Echo::start().await;
    let proxy = echo.proxy().await;
    let mut client = client(&proxy).await;
    sends(&mut client, "hello").await;
    receives(&mut client, "hello").await;

    let seen = proxy.traffic();
    assert_eq!((seen.accepted, seen.open), (1, 1));
    let five = Flow {
        arrived: 5,
        passed: 5,
        discarded: 0,
    };
    assert_eq!((seen.requests, seen.replies), (five, five));
}

#[tokio::test]
async fn large_amounts_pass_in_order() {
    let echo = Echo::start().await;
    let proxy = echo.proxy().await;
    let (mut from, mut to) = client(&proxy).await.into_split();
    let sent: Vec<u8> = (0..5_000_000_u32).map(|n| (n % 251) as u8).collect();
    let copy = sent.clone();
    let writer = tokio::spawn(async move {
        to.write_all(&copy).await.expect("it is open");
        to.shutdown().await.expect("it is open");
    });
    let mut received = Vec::new();
    from.read_to_end(&mut received).await.expect("a gentle end");
    writer.await.expect("written");
    assert!(received == sent);
    traffic(&proxy, "no connection", |seen| seen.open == 0).await;
}

#[tokio::test]
async fn a_cut_resets_connections_and_refuses_new_ones_until_it_is_mended() {
    let echo = Echo::start().await;
    let proxy = echo.proxy().await;
    for _ in 0..3 {
        let mut client = client(&proxy).await;
        sends(&mut client, "hello").await;
        receives(&mut client, "hello").await;
        proxy.cut();
        is_refused(&proxy).await;
        is_reset(&mut client).await;
        assert_eq!(proxy.traffic().open, 0);
        proxy.mend();
    }
    let mut client = client(&proxy).await;
    sends(&mut client, "again").await;
    receives(&mut client, "again").await;
}

#[tokio::test]
async fn existing_connections_continue_while_new_ones_are_refused() {
    let echo = Echo::start().await;
    let proxy = echo.proxy().await;
    let mut client = client(&proxy).await;
    sends(&mut client, "a").await;
    receives(&mut client, "a").await;
    proxy.refuse_new();
    is_refused(&proxy).await;
    sends(&mut client, "b").await;
    receives(&mut client, "b").await;
}

#[tokio::test]
async fn a_reset_ends_existing_connections_and_new_ones_work() {
    let echo = Echo::start().await;
    let proxy = echo.proxy().await;
    let mut old = client(&proxy).await;
    sends(&mut old, "a").await;
    receives(&mut old, "a").await;
    proxy.reset();
    let mut new = client(&proxy).await;
    sends(&mut new, "b").await;
    receives(&mut new, "b").await;
    is_reset(&mut old).await;
}

#[tokio::test]
async fn a_blackhole_passes_nothing_until_it_ends() {
    let echo = Echo::start().await;
    let proxy = echo.proxy().await;
    let mut old = client(&proxy).await;
    sends(&mut old, "a").await;
    receives(&mut old, "a").await;
    proxy.blackhole();
    sends(&mut old, "b").await;
    let mut new = client(&proxy).await;
    sends(&mut new, "c").await;
    traffic(&proxy, "both are at the proxy", |seen| {
        seen.accepted == 2 && seen.requests.arrived == 2
    })
    .await;
    assert_eq!(proxy.traffic().requests.passed, 1);
    assert_eq!((received(&old), received(&new)), (None, None));
    proxy.pass();
    receives(&mut old, "b").await;
    receives(&mut new, "c").await;
}

#[tokio::test]
async fn each_direction_is_held_separately_and_released_in_order() {
    let echo = Echo::start().await;
    let proxy = echo.proxy().await;
    let mut client = client(&proxy).await;

    proxy.hold(Direction::Requests);
    sends(&mut client, "one ").await;
    sends(&mut client, "two").await;
    traffic(&proxy, "a held request", |seen| seen.requests.arrived > 0).await;
    assert_eq!(proxy.traffic().requests.passed, 0);

    proxy.hold(Direction::Replies);
    proxy.release(Direction::Requests);
    traffic(&proxy, "a held reply", |seen| seen.replies.arrived > 0).await;
    assert_eq!(proxy.traffic().requests.passed, 7);
    assert_eq!(proxy.traffic().replies.passed, 0);
    assert_eq!(received(&client), None);

    proxy.release(Direction::Replies);
    receives(&mut client, "one two").await;
}

#[tokio::test]
async fn the_end_of_a_connection_is_held_too() {
    let echo = Echo::start().await;
    let proxy = echo.proxy().await;
    let mut client = client(&proxy).await;
    sends(&mut client, "a").await;
    receives(&mut client, "a").await;
    proxy.hold(Direction::Replies);
    let _place = echo.stop().await;
    traffic(&proxy, "still open", |seen| seen.open == 1).await;
    assert_eq!(received(&client), None);
    proxy.release(Direction::Replies);
    let end = client.read(&mut [0; 8]).await;
    assert!(end.is_err() || end.is_ok_and(|length| length == 0));
}

#[tokio::test]
async fn replies_are_dropped_while_requests_pass_and_the_stream_is_reset_afterwards() {
    let echo = Echo::start().await;
    let proxy = echo.proxy().await;
    let mut client = client(&proxy).await;
    proxy.drop_replies();
    sends(&mut client, "hello").await;
    traffic(&proxy, "a lost reply", |seen| seen.replies.discarded == 5).await;
    sends(&mut client, "hello").await;
    traffic(&proxy, "a lost reply", |seen| seen.replies.discarded == 10).await;
    assert_eq!(proxy.traffic().replies.passed, 0);
    assert_eq!(received(&client), None);

    proxy.pass();
    is_reset(&mut client).await;
    let mut new = self::client(&proxy).await;
    sends(&mut new, "again").await;
    receives(&mut new, "again").await;
}

#[tokio::test]
async fn a_delay_applies_to_every_chunk() {
    let echo = Echo::start().await;
    let proxy = echo.proxy().await;
    let mut client = client(&proxy).await;
    let delay = Duration::from_millis(60);
    proxy.delay(Direction::Requests, delay);
    proxy.delay(Direction::Replies, delay);
    let start = Instant::now();
    sends(&mut client, "a").await;
    receives(&mut client, "a").await;
    assert!(start.elapsed() >= 2 * delay);
}

#[tokio::test]
async fn a_proxy_refuses_connections_when_its_server_does() {
    let echo = Echo::start().await;
    let proxy = echo.proxy().await;
    let mut old = client(&proxy).await;
    sends(&mut old, "a").await;
    receives(&mut old, "a").await;

    let address = echo.stop().await;
    assert!(old.read(&mut [0; 8]).await.is_ok_and(|length| length == 0));
    wait_until("a refusal", SOON, async || dial(&proxy).await.is_err()).await;
    is_refused(&proxy).await;

    let _echo = Echo::start_at(address).await;
    wait_until("a listener", SOON, async || dial(&proxy).await.is_ok()).await;
    let mut new = client(&proxy).await;
    sends(&mut new, "b").await;
    receives(&mut new, "b").await;
}

#[tokio::test]
async fn a_proxy_may_be_started_before_its_server() {
    let address = Reserved::tcp().expect("a port");
    let proxy = Proxy::start(address.addr().clone()).await.expect("a proxy");
    is_refused(&proxy).await;
    let _echo = Echo::start_at(address).await;
    wait_until("a listener", SOON, async || dial(&proxy).await.is_ok()).await;
}

#[tokio::test]
async fn a_cut_proxy_stays_cut_when_its_server_comes_back() {
    let echo = Echo::start().await;
    let proxy = echo.proxy().await;
    let address = echo.stop().await;
    wait_until("a refusal", SOON, async || dial(&proxy).await.is_err()).await;
    proxy.cut();
    let _echo = Echo::start_at(address).await;
    is_refused(&proxy).await;
    proxy.mend();
    let mut client = client(&proxy).await;
    sends(&mut client, "a").await;
    receives(&mut client, "a").await;
}

#[tokio::test]
async fn unix_sockets_work_too() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("server");
    let server = UnixListener::bind(&path).expect("a socket");
    let proxy = Proxy::start(Addr::Unix(path)).await.expect("a proxy");
    drop(server.accept().await.expect("the proxy's check"));
    let Addr::Unix(front) = proxy.addr() else {
        unreachable!("the proxy of a Unix socket is one")
    };
    let mut client = UnixStream::connect(front).await.expect("it listens");
    let (mut accepted, _) = server.accept().await.expect("a connection");
    client.write_all(b"hi").await.expect("it is open");
    let mut received = [0; 2];
    accepted
        .read_exact(&mut received)
        .await
        .expect("it is open");

    proxy.cut();
    let refused = UnixStream::connect(front).await.expect_err("a refusal");
    assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
    assert!(
        client
            .read(&mut received)
            .await
            .is_ok_and(|length| length == 0)
    );
    proxy.mend();
    UnixStream::connect(front).await.expect("it listens again");
}

#[tokio::test]
async fn a_connection_that_lost_a_large_packet_carries_nothing_more_in_that_direction() {
    let echo = Echo::start().await;
    let proxy = echo.proxy().await;
    proxy.lose_larger_than(Direction::Requests, 8);
    let mut one = client(&proxy).await;
    let mut other = client(&proxy).await;
    sends(&mut one, "small").await;
    receives(&mut one, "small").await;
    sends(&mut one, "larger than that").await;
    traffic(&proxy, "the loss", |seen| seen.requests.discarded == 16).await;
    sends(&mut one, "small").await;
    traffic(&proxy, "the rest", |seen| seen.requests.discarded == 21).await;
    assert_eq!(received(&one), None);
    sends(&mut other, "small").await;
    receives(&mut other, "small").await;

    proxy.lose_nothing(Direction::Requests);
    let mut third = client(&proxy).await;
    sends(&mut third, "larger than that").await;
    receives(&mut third, "larger than that").await;
}

#[tokio::test]
async fn the_reset_of_an_unplugged_server_arrives_after_its_return() {
    let echo = Echo::start().await;
    let server = echo.proxy().await;
    let proxy = Proxy::start(server.addr().clone()).await.expect("a proxy");
    let mut client = client(&proxy).await;
    sends(&mut client, "hello").await;
    receives(&mut client, "hello").await;

    proxy.set_server_unplugged(true);
    server.reset();
    let read = tokio::time::timeout(Duration::from_millis(100), client.read_u8()).await;
    assert!(read.is_err(), "{read:?}");
    proxy.set_server_unplugged(false);
    is_reset(&mut client).await;
}
