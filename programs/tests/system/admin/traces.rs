//! Traces, on a real pair and a collector that keeps what it gets.

use std::collections::BTreeMap;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use lockservice::testkit::wait_until;
use lockservice::transport::Addr;
use lockservice_test_support::testbed::Testbed;

use crate::support::traced;

/// Far longer than anything here takes, even on a busy machine.
const TIMEOUT: Duration = Duration::from_mins(1);

/// All that was sent to each path.
type Received = Arc<Mutex<BTreeMap<String, Vec<u8>>>>;

/// Starts a collector, and returns its address.
fn collect(received: Received) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("it listens");
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let received = received.clone();
            thread::spawn(move || while take(&stream, &received).is_ok() {});
        }
    });
    format!("http://{address}")
}

/// Takes a request.
fn take(mut stream: &TcpStream, received: &Received) -> io::Result<()> {
    let mut reader = BufReader::new(stream);
    let mut path = String::new();
    let mut length = 0;
    loop {
        let mut line = String::new();
        if reader.read_line(&mut line)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        match line.to_lowercase().split_once([':', ' ']) {
            Some(("post", target)) => target.clone_into(&mut path),
            Some(("content-length", value)) => length = value.trim().parse().expect("a number"),
            Some(_) => {}
            None => break,
        }
    }
    let mut body = vec![0; length];
    reader.read_exact(&mut body)?;
    let mut received = received.lock().expect("no panic");
    received.entry(path).or_default().extend(body);
    stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
}

/// The ids of spans after this tag of a protobuf field.
fn ids(body: &[u8], tag: u8) -> Vec<&[u8]> {
    let fields = body.windows(10);
    let found = fields.filter(|field| field[..2] == [tag, 8]);
    found.map(|field| &field[2..]).collect()
}

#[test]
fn a_collector_that_cannot_be_used_is_refused_at_the_start() {
    let dir = tempfile::tempdir().expect("a directory");
    let collector = collect(Received::default());
    for scheme in ["https://", ""] {
        for command in [&["primary"][..], &["check", "primary"]] {
            let mut lockd = assert_cmd::Command::new(env!("CARGO_BIN_EXE_lockd"));
            lockd.timeout(TIMEOUT).env_clear().current_dir(&dir);
            lockd.env(
                "OTEL_EXPORTER_OTLP_ENDPOINT",
                collector.replace("http://", scheme),
            );
            let refused = lockd
                .arg("--servers=unix:a,unix:b")
                .args(command)
                .assert()
                .code(2);
            let said = String::from_utf8_lossy(&refused.get_output().stderr);
            assert!(said.contains("must be an http:// URL"), "{said}");
        }
    }
}

#[tokio::test]
async fn a_relayed_request_stays_in_the_trace_of_its_client() {
    let received = Received::default();
    let collector = collect(received.clone());
    let mut pair = Testbed::on_sockets(&["primary", "backup"]);
    for (server, variable, path) in [
        (0, "OTEL_EXPORTER_OTLP_ENDPOINT", "primary/"),
        (1, "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "backup/v1/traces"),
    ] {
        let lockd = pair.lockd(server).env("OTEL_BSP_SCHEDULE_DELAY", 50);
        pair.spawn(server, lockd.env(variable, format!("{collector}/{path}")));
    }
    pair.logs(1, "backup of view").await;

    let address: Addr = pair.addresses[1].parse().expect("an address");
    traced::open_session(&address).await;

    let is_continued = async || {
        let received = received.lock().expect("no panic");
        let spans = |name: &str| received.get(&format!("/{name}/v1/traces http/1.1\r\n"));
        let (Some(at_primary), Some(at_backup)) = (spans("primary"), spans("backup")) else {
            return false;
        };
        let has_trace = |body: &[u8]| body.windows(16).any(|id| id == traced::TRACE.to_be_bytes());
        let span = 0x12;
        let parent = 0x22;
        let relayed = ids(at_backup, span);
        let mut parents = ids(at_primary, parent).into_iter();
        has_trace(at_primary) && has_trace(at_backup) && parents.any(|id| relayed.contains(&id))
    };
    wait_until("both servers tell of it", TIMEOUT, is_continued).await;
}
