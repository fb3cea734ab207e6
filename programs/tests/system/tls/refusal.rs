//! A client that TLS keeps out is told so promptly, and a failure that may pass is still retried.

use std::future::pending;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use lockservice::transport::{BoxFuture, Listener, Stream};
use lockservice::{Addr, Clerk, ClerkBuilder, Error, MemoryNetwork, Network, Server, Servers};
use tokio::io::{copy_bidirectional, duplex};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::certificates::Ca;
use super::pair::{Pair, TIMEOUT};

#[track_caller]
fn assert_says_tls(error: impl Into<Error>, why: &str) {
    let error = error.into();
    let text = error.to_string();
    assert!(text.starts_with("TLS failed with every server"), "{text}");
    assert!(text.contains(why) && !text.contains("--"), "{text}");
    assert!(!error.may_have_happened(), "{text}");
}

#[tokio::test]
async fn a_new_clerk_that_every_server_refuses_does_not_wait_for_its_timeout() {
    let pair = Pair::whole().await;
    let stranger = Ca::new(pair.path(), "other").client("stranger");
    let servers = pair.addresses.join(",").parse().expect("a pair");
    let plaintext = Clerk::builder(servers).timeout(2 * TIMEOUT);
    let with = |tls| plaintext.clone().tls(tls);
    let refused = async |builder: ClerkBuilder, why: &str| {
        let clerk = builder.clone().connect_lazily().expect("valid options");
        let (connected, locked, elected, pinged) = tokio::join!(
            builder.connect(),
            clerk.lock("a"),
            clerk.campaign("a"),
            clerk.ping()
        );
        assert_says_tls(pinged.expect_err("refused"), why);
        assert_says_tls(connected.expect_err("refused"), why);
        assert_says_tls(locked.expect_err("refused"), why);
        assert_says_tls(elected.expect_err("refused"), why);
    };
    let distrusted = stranger.trusting(&pair.ca);
    let all = async {
        tokio::join!(
            refused(with(stranger.tls()), "this side does not trust"),
            refused(with(distrusted.tls()), "it does not trust the CA"),
            refused(plaintext.clone(), "it accepts only TLS"),
        )
    };
    timeout(TIMEOUT, all).await.expect("before their timeout");
}

#[tokio::test]
async fn lockc_names_its_options_for_tls_and_does_not_campaign_on() {
    let pair = Pair::whole().await;
    for line in ["lock a", "elect a", "run a -- true"] {
        let mut lockc = pair.lockc(&["--timeout", "1s"]);
        let refused = lockc.args(line.split(' ')).assert().code(69);
        let said = String::from_utf8_lossy(&refused.get_output().stderr);
        assert!(said.contains("TLS failed with every server"), "{said}");
        assert!(said.contains("--tls-cert"), "{said}");
        assert!(!said.contains("still trying"), "{said}");
    }
}

/// How the TLS layer reports a certificate that either side refuses.
const REFUSED: ErrorKind = ErrorKind::InvalidData;

/// From `begins` until `ends`, connections to each server break, and dials fail as listed.
#[derive(Debug)]
struct Outage {
    network: Arc<MemoryNetwork>,
    failures: [ErrorKind; 2],
    begins: Instant,
    ends: Instant,
}

impl Network for Outage {
    fn connect<'a>(&'a self, addr: &'a Addr) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async move {
            let now = Instant::now();
            let begins = self.begins;
            if (begins..self.ends).contains(&now) {
                return Err(self.failures[usize::from(addr.to_string() == "memory:b")].into());
            }
            let mut server = self.network.connect(addr).await?;
            if now >= begins {
                return Ok(server);
            }
            let (near, mut far) = duplex(1024);
            tokio::spawn(async move {
                timeout_at(begins, copy_bidirectional(&mut far, &mut server)).await
            });
            Ok(Stream::new(near))
        })
    }

    fn listen<'a>(&'a self, addr: &'a Addr) -> BoxFuture<'a, io::Result<Listener>> {
        self.network.listen(addr)
    }
}

/// Starts a pair, and prepares a clerk with an outage between these milliseconds from now.
async fn with_outage(failures: [ErrorKind; 2], millis: [u64; 2]) -> ClerkBuilder {
    let network = Arc::new(MemoryNetwork::new());
    let servers = Servers::new("memory:a", "memory:b").expect("a pair");
    for me in servers.ids() {
        let server = Server::builder(servers.clone(), me).network(network.clone());
        tokio::spawn(server.bind().await.expect("it is free").run(pending()));
    }
    let [begins, ends] = millis.map(|it| Instant::now() + Duration::from_millis(it));
    Clerk::builder(servers).network(Arc::new(Outage {
        network,
        failures,
        begins,
        ends,
    }))
}

#[tokio::test(start_paused = true)]
async fn a_refusal_is_final_after_two_seconds() {
    let builder = with_outage([REFUSED; 2], [0, 60_000]).await;
    let begun = Instant::now();
    assert_says_tls(builder.connect().await.expect_err("refused"), "memory:b");
    assert_eq!(begun.elapsed().as_secs(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_new_clerk_outlasts_a_brief_refusal_that_of_one_server_and_broken_handshakes() {
    for (failures, millis) in [
        ([REFUSED; 2], 1_000),
        ([REFUSED, ErrorKind::ConnectionRefused], 7_000),
        ([ErrorKind::ConnectionReset, REFUSED], 7_000),
        ([ErrorKind::UnexpectedEof; 2], 7_000),
        ([ErrorKind::TimedOut; 2], 7_000),
    ] {
        let connected = with_outage(failures, [0, millis]).await.connect().await;
        assert!(connected.is_ok(), "{failures:?}: {connected:?}");
    }
}

/// As when the servers get their new CA some seconds before the client.
#[tokio::test(start_paused = true)]
async fn a_clerk_that_has_been_connected_retries_until_its_timeout() {
    for (ends, is_served) in [(10_000, true), (60_000, false)] {
        let builder = with_outage([REFUSED; 2], [3_000, ends]).await;
        let begun = Instant::now();
        let clerk = builder.connect().await.expect("a server answers");
        sleep_until(begun + Duration::from_secs(4)).await;
        let (locked, acquired) = tokio::join!(clerk.lock("a"), clerk.acquire("b"));
        if is_served {
            assert!(
                locked.is_ok() && acquired.is_ok(),
                "{locked:?} {acquired:?}"
            );
        } else {
            assert_says_tls(locked.expect_err("refused"), "memory:b");
        }
    }
}

#[tokio::test]
async fn the_status_of_a_client_without_a_certificate_blames_tls_and_not_the_servers() {
    let pair = Pair::whole().await;
    let refused = pair.lockc(&["status"]).assert().code(69);
    let output = refused.get_output();
    for said in [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it)) {
        assert!(said.contains("TLS failed with every server"), "{said}");
        assert!(!said.contains("within") && !said.contains("cost"), "{said}");
    }
}
