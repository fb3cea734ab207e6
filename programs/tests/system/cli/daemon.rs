//! `lockd` as a service: its socket, signals, readiness notifications and log.

use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::process::Stdio;

use rustix::process::Signal;
use serde_json::Value;
use tokio::net::UnixDatagram;
use tokio::time::timeout;

use super::test_dir::{TIMEOUT, TestDir};
use crate::support::lockc::Lockc;

#[tokio::test]
async fn a_server_that_cannot_bind_says_why_and_exits_with_69() {
    let place = TestDir::new();
    let _first = place.listening(&["primary"]).await;
    for listen in [
        format!("unix:{}/a", place.path().display()),
        "unix:/no/such/place".to_owned(),
    ] {
        let mut second = place.start(&["primary", "--listen", &listen]);
        let line = second.line_with("cannot listen on").await;
        assert!(line.contains(&listen), "{line}");
        let is_taken = listen.ends_with("/a");
        assert_eq!(line.contains("--listen sets another"), is_taken, "{line}");
        assert_eq!(second.exit_code().await, Some(69));
    }
}

#[tokio::test]
async fn a_signal_stops_a_server_with_0_and_its_peer_goes_on() {
    for signal in [Signal::TERM, Signal::INT] {
        let place = TestDir::new();
        let primary = place.listening(&["primary"]).await;
        let _backup = place.listening(&["backup"]).await;
        place.lockc(&["lock", "x"]).assert().code(0);
        primary.send(signal);
        assert_eq!(primary.exit_code().await, Some(0));
        place.lockc(&["lock", "x"]).assert().code(1);
    }
}

#[tokio::test]
async fn a_second_signal_stops_a_server_that_waits_for_its_peer() {
    let place = TestDir::new();
    let slow = ["--peer-timeout", "60s"];
    let mut primary = place.listening(&[&["primary"], &slow[..]].concat()).await;
    let backup = place.listening(&[&["backup"], &slow[..]].concat()).await;
    place.lockc(&["lock", "x"]).assert().code(0);
    backup.send(Signal::STOP);
    // The reply to this call needs the stopped backup, so the call stays in flight.
    let _waiting = Lockc::new()
        .into_tokio()
        .args(["--servers", &place.list(), "lock", "y"])
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("lockc starts");
    place.wait_for_status("a call is in flight", |status| {
        let primary = &status["servers"][0];
        primary["op"].as_u64() > primary["acked"].as_u64()
    });

    primary.send(Signal::TERM);
    primary.line_with("answering what is in flight").await;
    primary.send(Signal::TERM);
    primary.line_with("SIGTERM again: stopped at once").await;
    assert_eq!(primary.exit_code().await, Some(0));
}

#[tokio::test]
async fn a_service_manager_learns_that_a_server_is_ready_before_its_peer_is_there() {
    let place = TestDir::new();
    let socket = place.path().join("notify");
    let manager = UnixDatagram::bind(&socket).expect("a socket");
    let notified = async || {
        let mut message = [0; 64];
        let received = timeout(TIMEOUT, manager.recv(&mut message)).await;
        let bytes = received.expect("it comes in time").expect("it can be read");
        String::from_utf8_lossy(&message[..bytes]).into_owned()
    };
    let primary = place.start_with(&["primary"], Some(("NOTIFY_SOCKET", &socket)));
    assert_eq!(notified().await, "READY=1\n");
    assert_eq!(notified().await, "STATUS=starting\n");
    let _backup = place.listening(&["backup"]).await;
    assert_eq!(notified().await, "STATUS=primary\n");
    primary.send(Signal::TERM);
    assert_eq!(notified().await, "STOPPING=1\n");
    assert_eq!(primary.exit_code().await, Some(0));
}

#[tokio::test]
async fn probes_of_the_port_are_not_logged_and_strangers_once_a_minute() {
    let place = TestDir::new();
    let mut dev = place.listening(&["dev"]).await;
    place.wait_until_whole();
    for _ in 0..20 {
        drop(UnixStream::connect(place.path().join("a")).expect("it listens"));
        let mut stranger = UnixStream::connect(place.path().join("a")).expect("it listens");
        stranger
            .write_all(b"GET / HTTP/1.1\r\n\r\n")
            .expect("it reads");
        let mut answer = String::new();
        // The server does not read the rest of the request, so the connection ends with a reset.
        let _ = stranger.read_to_string(&mut answer);
        assert!(answer.starts_with("This is a lock server"), "{answer}");
    }
    dev.send(Signal::TERM);
    let (_, log) = dev.rest().await;
    let is_refusal = |line: &&str| line.contains("refused a connection");
    let refused: Vec<_> = log.lines().filter(is_refusal).collect();
    assert_eq!(refused.len(), 1, "{refused:?}");
    assert!(refused[0].contains("unrecognized protocol"), "{refused:?}");
}

#[tokio::test]
async fn logs_for_machines_are_json_lines() {
    let place = TestDir::new();
    let mut dev = place.start(&["dev", "--log", "json"]);
    let line = dev.line_with("listens on").await;
    let line: Value = serde_json::from_str(&line).expect("a line is JSON");
    assert_eq!(line["level"], "INFO");
}
