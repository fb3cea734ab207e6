//! Clients that ask only one server.

use lockservice::{Clerk, Servers};
use lockservice_test_support::http::{Connection, Request};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::lan::{Host, LONG};

pub(crate) async fn clerk_of(server: Host) -> Clerk {
    let only = Servers::of([format!("{}:5100", server.ip())]).expect("an address");
    let builder = Clerk::builder(only).discovery(false).timeout(LONG);
    builder.connect().await.expect("it answers")
}

/// Opens a connection, and uses it once, so that the server keeps it.
pub(crate) async fn http_connection(server: Host) -> Connection {
    let stream = TcpStream::connect((server.ip(), 5190)).await;
    let stream = stream.expect("it listens");
    stream.set_nodelay(true).expect("a socket");
    let mut http = Connection::over(stream);
    send(&mut http, server, Request::new("GET /v1/locks")).await;
    assert_eq!(read_status(&mut http).await, 200);
    http
}

pub(crate) async fn send_acquire(http: &mut Connection, server: Host, form: &str) {
    let request = Request::new("POST /v1/locks/acquire").body(form);
    let request = request.header("Content-Type", "application/x-www-form-urlencoded");
    send(http, server, request).await;
}

pub(crate) async fn send(http: &mut Connection, server: Host, request: Request<'_>) {
    let sent = http.send(request.host(server.ip())).await;
    sent.expect("it is open");
}

pub(crate) async fn read_status(http: &mut Connection) -> u16 {
    let response = timeout(LONG, http.receive()).await.expect("it is in time");
    response.expect("a response").status
}
