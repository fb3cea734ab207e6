//! One server, which waits for its peer: who gets answers over TCP, and that it says if it hangs.

use std::os::unix::net::UnixDatagram;

use lockservice::testkit::wait_until;
use lockservice_test_support::http::{Request, Response};
use lockservice_test_support::testbed::Testbed;

use crate::support::group::TIMEOUT;

struct Single {
    _testbed: Testbed,
    /// Where its admin listener is.
    address: String,
}

impl Single {
    /// Starts the server, with the socket `manager` as that of its service manager.
    async fn start(mut testbed: Testbed) -> Self {
        let manager = testbed.path().join("manager");
        let lockd = testbed.lockd(0).args(["--admin=127.0.0.1:0"]);
        testbed.spawn(0, lockd.env("NOTIFY_SOCKET", manager.display()));
        let mut address = None;
        let listens = async || {
            let log = testbed.log(0);
            let found = log.split_once("the status page are at ");
            let line = found.and_then(|(_, rest)| rest.split_once('\n'));
            address = line.map(|(line, _)| line.to_owned());
            address.is_some()
        };
        wait_until("the admin listener is there", TIMEOUT, listens).await;
        Self {
            _testbed: testbed,
            address: address.expect("that was waited for"),
        }
    }

    async fn get(&self, path: &str, host: &str) -> Response {
        let line = format!("GET {path}");
        let answer = Request::new(&line).host(host).fetch(&self.address).await;
        answer.expect("it answers")
    }
}

/// Otherwise a page on the web could read the answers, by a name of its own that leads here.
#[tokio::test]
async fn only_requests_that_name_this_machine_get_answers() {
    let server = Single::start(Testbed::on_sockets(&["a", "b"])).await;
    for (host, status) in [
        ("rebound.example", 421),
        ("localhost.example:80", 421),
        ("localhost", 200),
        (&server.address, 200),
    ] {
        for path in ["/", "/metrics", "/api/v1/events"] {
            let answer = server.get(path, host).await;
            assert_eq!(answer.status, status, "{path} of {host}: {answer:?}");
        }
    }
}

/// The server hangs because its service manager reads nothing. The readiness notification is the
/// last step before the server runs.
#[tokio::test]
#[cfg_attr(
    not(target_os = "linux"),
    ignore = "a full datagram socket does not block its sender"
)]
async fn a_server_that_hangs_answers_that_it_does() {
    let testbed = Testbed::on_sockets(&["a", "b"]);
    let socket = testbed.path().join("manager");
    let manager = UnixDatagram::bind(&socket).expect("a socket");
    manager.set_nonblocking(true).expect("a setting");
    // Each message gets a new socket, because one sender may have only so many bytes in flight.
    let send = || {
        let sender = UnixDatagram::unbound().expect("a socket");
        sender.set_nonblocking(true).expect("a setting");
        sender.send_to(b"full", &socket)
    };
    while send().is_ok() {}

    let server = Single::start(testbed).await;
    let answers = async || {
        let live = server.get("/livez", "localhost").await.status;
        let metrics = server.get("/metrics", "localhost").await.body;
        let mut lines = metrics.lines();
        let value = lines.find_map(|line| line.strip_prefix("lockd_answers "));
        (live, value.map(str::to_owned))
    };
    assert_eq!(answers().await, (503, Some("0.0".to_owned())));

    while manager.recv(&mut [0; 16]).is_ok() {}
    let has_begun = async || answers().await == (200, Some("1.0".to_owned()));
    wait_until("the server answers", TIMEOUT, has_begun).await;
}
