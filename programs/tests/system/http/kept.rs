//! A holder that keeps its connection, as the pools of stock clients do.

use std::time::Duration;

use futures::future::join_all;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::time::sleep;

use super::api::Api;
use crate::support::group::Group;

/// Long enough for a connection to become old, and for a pause after that.
const SECONDS: u64 = 70;

/// Renews a session. Returns whether the response keeps the connection.
async fn renew(connection: &mut BufReader<TcpStream>, session: &str) -> bool {
    let request = format!(
        "POST /v1/sessions/renew HTTP/1.1\r\nHost: localhost\r\nLock-Session: {session}\r\n\
         Content-Length: 0\r\n\r\n"
    );
    let sent = connection.write_all(request.as_bytes()).await;
    sent.expect("it is open");
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        let read = connection.read_line(&mut head).await.expect("it is open");
        assert_ne!(read, 0, "the connection was closed without notice");
    }
    assert!(head.starts_with("HTTP/1.1 200"), "{head}");
    let length = head
        .lines()
        .find_map(|it| it.strip_prefix("content-length: "));
    let mut body = vec![0; length.expect("a body").parse().expect("a number")];
    connection.read_exact(&mut body).await.expect("it is open");
    !head.contains("connection: close")
}

/// Renews after each pause, without a retry. Returns how many connections that has taken.
async fn hold(api: &Api, pause: u64) -> usize {
    let session = api.open(0, "lease=120").await;
    let mut kept = None;
    let mut connections = 0;
    for renewal in 0..=SECONDS.div_ceil(pause) {
        if renewal > 0 {
            sleep(Duration::from_secs(pause)).await;
        }
        if kept.is_none() {
            let stream = TcpStream::connect(&api.addresses[0]).await;
            kept = Some(BufReader::new(stream.expect("it listens")));
            connections += 1;
        }
        if !renew(kept.as_mut().expect("it is connected"), &session).await {
            kept = None;
        }
    }
    connections
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn no_renewal_fails_on_a_kept_connection_whatever_the_pause() {
    let (pair, cluster) = tokio::join!(Api::start(Group::pair()), Api::start(Group::cluster()));
    let holders = [&pair, &cluster].map(|api| [10, 30, 60].map(|pause| hold(api, pause)));
    assert_eq!(join_all(holders.into_iter().flatten()).await, [2; 6]);
}
