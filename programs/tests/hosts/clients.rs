//! Clients that ask only one server.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;

use lockservice::{Clerk, Servers};

use crate::lan::{Host, LONG};

pub(crate) async fn clerk_of(server: Host) -> Clerk {
    let only = Servers::of([format!("{}:5100", server.ip())]).expect("an address");
    let builder = Clerk::builder(only).discovery(false).timeout(LONG);
    builder.connect().await.expect("it answers")
}

/// Opens a connection, and uses it once, so that the server keeps it.
pub(crate) fn http_connection(server: Host) -> BufReader<TcpStream> {
    let stream = TcpStream::connect((server.ip(), 5190)).expect("it listens");
    stream.set_read_timeout(Some(LONG)).expect("a socket");
    stream.set_nodelay(true).expect("a socket");
    let mut http = BufReader::new(stream);
    let request = format!("GET /v1/locks HTTP/1.1\r\nHost: {}\r\n\r\n", server.ip());
    send(&mut http, &request);
    assert_eq!(read_status(&mut http), "200");
    http
}

pub(crate) fn send_acquire(http: &mut BufReader<TcpStream>, server: Host, form: &str) {
    let request = format!(
        "POST /v1/locks/acquire HTTP/1.1\r\nHost: {}\r\nContent-Length: {}\r\n\
         Content-Type: application/x-www-form-urlencoded\r\n\r\n{form}",
        server.ip(),
        form.len()
    );
    send(http, &request);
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
