//! Who is let in as a client, and what the others are told.

use std::assert_matches;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::sync::Arc;

use lockservice::transport::{BoxFuture, Listener, Network, Stream, SystemNetwork};
use lockservice::{Addr, Clerk};
use rcgen::ExtendedKeyUsagePurpose::ServerAuth;
use rcgen::{CertificateParams, DistinguishedName, SanType, SerialNumber};
use rustls::HandshakeKind;
use time::{Duration, OffsetDateTime};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::certificates::{Ca, Identity};
use super::pair::{HOSTS, Pair};
use super::raw::{Oddity, client, greet};

/// Expects that a client is not served, and told `why`.
#[track_caller]
fn assert_refused(pair: &Pair, client: &Identity, why: &str) {
    let (code, said) = pair.lock(client, "x");
    assert_eq!(code, Some(69), "{said}");
    assert!(said.contains(why), "{said}");
}

#[track_caller]
fn assert_served(pair: &Pair, client: &Identity, name: &str) {
    assert_eq!(pair.lock(client, name), (Some(0), String::new()));
}

/// Runs a server whose certificate `change` has changed, and a client that trusts its CA.
async fn served_by(change: impl FnOnce(&mut CertificateParams)) -> (Pair, Identity) {
    let mut pair = Pair::new();
    let server = pair.ca.issue(HOSTS[0], change);
    pair.start(0, &server, &["--alone"]).await;
    let client = pair.ca.client("app");
    (pair, client)
}

#[tokio::test]
async fn a_client_without_a_certificate_is_refused() {
    let pair = Pair::alone().await;
    let odd = client(&pair.ca.client("app"), Oddity::NoCertificate);
    let refused = greet(&odd, &pair.addresses[0]).await;
    let error = refused.expect_err("it has no certificate").to_string();
    assert!(error.contains("CertificateRequired"), "{error}");
}

#[tokio::test]
async fn certificates_of_another_ca_are_refused_on_both_sides() {
    let pair = Pair::alone().await;
    let other = Ca::new(pair.path(), "other");
    let stranger = other.client("stranger");
    assert_refused(&pair, &stranger, "from a CA that this side does not trust");
    let why = "stranger.pem: it does not trust the CA";
    assert_refused(&pair, &stranger.trusting(&pair.ca), why);
}

#[tokio::test]
async fn an_expired_or_not_yet_valid_certificate_is_refused() {
    let pair = Pair::alone().await;
    let now = OffsetDateTime::now_utc();
    let old = pair
        .ca
        .issue("old", |it| it.not_after = now - Duration::HOUR);
    let early = pair
        .ca
        .issue("early", |it| it.not_before = now + Duration::HOUR);
    assert_refused(&pair, &old, "old.pem: it has expired, or is not valid yet");
    assert_refused(
        &pair,
        &early,
        "early.pem: it has expired, or is not valid yet",
    );
}

#[tokio::test]
async fn a_revoked_certificate_is_refused() {
    let mut pair = Pair::new();
    let crl = format!("--tls-crl={}", pair.ca.revoke(7).display());
    let server = pair.ca.server(HOSTS[0]);
    pair.start(0, &server, &["--alone", &crl]).await;
    let number = |number: u64| {
        move |it: &mut CertificateParams| it.serial_number = Some(SerialNumber::from(number))
    };
    assert_served(&pair, &pair.ca.issue("good", number(8)), "x");
    let revoked = pair.ca.issue("revoked", number(7));
    assert_refused(&pair, &revoked, "revoked.pem: it was revoked");
}

#[tokio::test]
async fn a_client_certificate_without_client_auth_usage_is_refused() {
    let pair = Pair::alone().await;
    let server = |it: &mut CertificateParams| it.extended_key_usages = vec![ServerAuth];
    let why = "web.pem: see the peer's log";
    assert_refused(&pair, &pair.ca.issue("web", server), why);
    pair.logs(
        0,
        "does not allow extended key usage for client authentication",
    )
    .await;
}

#[tokio::test]
async fn a_common_name_does_not_replace_a_subject_alternative_name() {
    let pair = Pair::new();
    let unnamed = pair.ca.issue("unnamed", |it| {
        it.distinguished_name
            .push(rcgen::DnType::CommonName, HOSTS[1]);
        it.subject_alt_names = vec![];
    });
    let lockd = pair.lockd(1).args(unnamed.options());
    let (code, said) = lockd.run(pair.path()).await;
    assert_eq!(code, Some(2), "{said}");
    assert!(said.contains("unnamed.pem is not for 127.0.0.2"), "{said}");
}

/// Everything else here uses certificates for IP addresses.
#[tokio::test]
async fn a_wildcard_certificate_matches_exactly_one_label() {
    let (pair, client) = served_by(|it| {
        let wildcard = "*.locks.test".try_into().expect("a name");
        it.subject_alt_names.push(SanType::DnsName(wildcard));
    })
    .await;
    let port = pair.addresses[0].rsplit(':').next().expect("a port");
    let tls = client.tls();
    for (host, is_served) in [("a.locks.test", true), ("a.b.locks.test", false)] {
        let servers = format!("{host}:{port},nowhere.test:1")
            .parse()
            .expect("a list");
        let clerk = Clerk::builder(servers)
            .network(Arc::new(AllHere(SystemNetwork::default())))
            .tls(tls.clone())
            .timeout(std::time::Duration::from_secs(1))
            .connect_lazily()
            .expect("valid options");
        let locked = clerk.lock(host).await;
        assert_eq!(locked.is_ok(), is_served, "{host}: {locked:?}");
        let refused = locked.map_or_else(|error| error.to_string(), |_| String::new());
        assert_eq!(
            refused.contains("not valid for name"),
            !is_served,
            "{refused}"
        );
    }
}

/// Finds every name on this machine.
#[derive(Debug)]
struct AllHere(SystemNetwork);

impl Network for AllHere {
    fn connect<'a>(&'a self, addr: &'a Addr) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async move {
            let port = addr.to_string().rsplit(':').next().map(str::to_owned);
            let here = format!("{}:{}", HOSTS[0], port.expect("it has one"));
            self.0.connect(&here.parse().expect("an address")).await
        })
    }

    fn listen<'a>(&'a self, addr: &'a Addr) -> BoxFuture<'a, io::Result<Listener>> {
        self.0.listen(addr)
    }
}

#[tokio::test]
async fn a_certificate_needs_no_subject() {
    let (pair, _) = served_by(|it| it.distinguished_name = DistinguishedName::new()).await;
    let nameless = |it: &mut CertificateParams| it.distinguished_name = DistinguishedName::new();
    assert_served(&pair, &pair.ca.issue("nameless", nameless), "x");
}

#[tokio::test]
async fn old_tls_versions_and_other_alpn_protocols_are_refused() {
    let pair = Pair::alone().await;
    let identity = pair.ca.client("app");
    for (oddity, why) in [
        (Oddity::OldVersion, "does not support TLS 1.3"),
        (Oddity::OtherProtocol, "requested another protocol"),
    ] {
        let refused = greet(&client(&identity, oddity), &pair.addresses[0]).await;
        refused.expect_err("it is odd");
        pair.logs(0, why).await;
    }
}

#[tokio::test]
async fn the_error_names_a_mismatch_of_tls_and_plaintext() {
    let mut pair = Pair::alone().await;
    let plain = ["--timeout", "500ms", "lock", "x"];
    let output = pair.lockc(&plain).output().expect("lockc runs");
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(69), "{said}");
    assert!(said.contains("it accepts only TLS"), "{said}");

    pair.start_with(0, &["--alone"]).await;
    assert_refused(&pair, &pair.ca.client("app"), "the peer does not use TLS");
}

#[tokio::test]
async fn a_stalled_handshake_times_out_and_blocks_no_other_client() {
    let pair = Pair::alone().await;
    let mut stalled = TcpStream::connect(&pair.addresses[0]).await.expect("open");
    stalled.write_all(&[0x16, 3, 1]).await.expect("it is read");
    assert_served(&pair, &pair.ca.client("app"), "x");
    let ended = stalled.read(&mut [0]).await;
    assert_matches!(ended, Ok(0) | Err(_));
}

#[tokio::test]
async fn tls_sessions_are_never_resumed() {
    let pair = Pair::alone().await;
    let client = client(&pair.ca.client("app"), Oddity::Resumes);
    for _ in 0..3 {
        let stream = greet(&client, &pair.addresses[0]).await.expect("served");
        let kind = stream.get_ref().1.handshake_kind();
        assert_eq!(kind, Some(HandshakeKind::Full));
    }
}

#[tokio::test]
async fn a_key_that_others_can_read_is_refused() {
    let pair = Pair::alone().await;
    let open = pair.ca.client("open");
    fs::set_permissions(&open.key, Permissions::from_mode(0o640)).expect("it is ours");
    let (code, said) = pair.lock(&open, "x");
    assert_eq!(code, Some(2), "{said}");
    assert!(said.contains("run `chmod 600"), "{said}");
}

#[tokio::test]
async fn a_server_that_others_reach_needs_certificates_or_leave_to_do_without() {
    let mut pair = Pair::new();
    let open = ["--listen", "0.0.0.0:0", "--alone"];
    let (code, said) = pair.ends(0, &open).await;
    assert_eq!(code, Some(2), "{said}");
    assert!(said.contains("--tls off"), "{said}");
    pair.start_with(0, &[&open[..], &["--tls", "off"]].concat())
        .await;
}
