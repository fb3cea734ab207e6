//! Credentials that are withdrawn execute nothing, also on a connection that is already open.

use std::assert_matches;
use std::fs;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use lockservice::internals::rpc::{Purpose, dial};
use lockservice::testkit::{Reserved, wait_until};
use lockservice::{Addr, Network, SystemNetwork};
use lockservice_test_support::http::{Connection, Request};
use rcgen::CertificateParams;
use rustix::process::Signal;
use time::OffsetDateTime;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, copy_bidirectional, duplex};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_rustls::client::TlsStream;

use super::certificates::{Ca, Identity, numbered, text};
use super::cluster::Cluster;
use super::pair::{HOSTS, Pair, TIMEOUT};
use super::raw::{Oddity, client};
use super::reload::RELOADED;

/// The token of `app` is `0123456789abcdef`.
const POLICY: &str = r#"
[[identity]]
name = "judge"
san = ["judge"]
roles = ["all"]

[[identity]]
name = "app"
san = ["app"]
token-sha256 = ["9f9f5111f7b27a781f1f1ddde5ebc2dd2b796bfc7365c9c28b548e564176929f"]
roles = ["all"] # of app

[role.all]
"*" = ["lock", "look"]
admin = true
"#;

/// How long a certificate lasts that is to expire: long enough to connect on a busy machine.
const LIFETIME: Duration = Duration::from_secs(15);

/// The serial number of the certificate that is to be revoked.
const SERIAL: u64 = 7;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Withdrawal {
    Revocation,
    Expiry,
    RemovalOfCa,
    RemovalOfRights,
    RemovalOfToken,
}

/// A server with all its listeners, and the client `app`, whose credentials are to be withdrawn.
struct Site {
    pair: Pair,
    withdrawal: Withdrawal,
    http: Reserved,
    admin: Reserved,
    ca: Ca,
    server: Identity,
    judge: Identity,
    app: Identity,
}

impl Site {
    async fn start(withdrawal: Withdrawal) -> Self {
        let mut pair = Pair::new();
        let [http, admin] = [(); 2].map(|()| Reserved::tcp().expect("a free port"));
        let ca = Ca::new(pair.path(), "apps");
        let judge = pair.ca.client("judge");
        let server = pair.ca.server(HOSTS[0]).also_trusting(&ca);
        fs::write(pair.path().join("access.toml"), POLICY).expect("a file");
        let options = [
            "--alone",
            "--access=access.toml",
            &format!("--tls-crl={}", ca.revoke(SERIAL + 1).display()),
            &format!("--http={}", http.addr()),
            // On loopback, the admin listener would not ask for a certificate.
            &format!("--admin={}", admin.addr()).replace(HOSTS[0], "0.0.0.0"),
        ];
        pair.start(0, &server, &options).await;
        pair.logs(0, "alone").await;
        let app = ca.issue("app", |it| {
            numbered(SERIAL)(it);
            if withdrawal == Withdrawal::Expiry {
                expire_soon(it);
            }
        });
        Self {
            app: app.trusting(&pair.ca),
            pair,
            withdrawal,
            http,
            admin,
            ca,
            server,
            judge,
        }
    }

    /// Returns once the server knows of it.
    async fn withdraw(&self) {
        let edit_policy = |from, to| {
            let path = self.pair.path().join("access.toml");
            fs::write(path, POLICY.replace(from, to)).expect("a file");
        };
        match self.withdrawal {
            Withdrawal::Expiry => return expiry().await,
            Withdrawal::Revocation => drop(self.ca.revoke(SERIAL)),
            Withdrawal::RemovalOfCa => {
                fs::write(&self.server.ca, text(&self.pair.ca.pem)).expect("a file");
            }
            Withdrawal::RemovalOfRights => edit_policy(r#"["all"] # of app"#, "[]"),
            Withdrawal::RemovalOfToken => edit_policy("token-sha256", "#"),
        }
        self.pair.signal(0, Signal::HUP);
        self.pair.logs(0, RELOADED).await;
    }

    fn judge(&self, args: &[&str]) -> String {
        let mut lockc = self.pair.lockc(args);
        let output = lockc.args(self.judge.options()).output().expect("it runs");
        String::from_utf8(output.stdout).expect("text")
    }

    async fn connect(&self, port: &Reserved, has_token: bool) -> Http {
        let stream = TcpStream::connect(port.addr().to_string()).await;
        let name = HOSTS[0].try_into().expect("an address");
        let connecting = client(&self.app, Oddity::Http).connect(name, stream.expect("it listens"));
        Http {
            connection: Connection::over(connecting.await.expect("a handshake")),
            token: ["", "Authorization: Bearer 0123456789abcdef\r\n"][usize::from(has_token)],
        }
    }

    fn network(&self) -> (Arc<dyn Network>, Addr) {
        let network = self.app.tls().over(Arc::new(SystemNetwork::default()));
        (network, self.pair.addresses[0].parse().expect("an address"))
    }
}

fn expire_soon(certificate: &mut CertificateParams) {
    certificate.not_after = OffsetDateTime::now_utc() + LIFETIME;
}

/// Waits until such a certificate has expired. It is valid throughout its last second.
async fn expiry() {
    sleep(LIFETIME + Duration::from_secs(1)).await;
}

/// An HTTP connection that is kept alive.
struct Http {
    connection: Connection,
    token: &'static str,
}

impl Http {
    async fn send(&mut self, line: &str) {
        let request = Request::new(line).headers(self.token);
        // The server may have closed the connection, which `status` detects.
        let _ = self.connection.send(request).await;
    }

    /// Reads a response, and returns its status, or `None` if the connection is closed.
    async fn status(&mut self) -> Option<u16> {
        let response = timeout(TIMEOUT, self.connection.receive()).await;
        Some(response.expect("it ends in time").ok()?.status)
    }

    async fn ask(&mut self, line: &str) -> Option<u16> {
        self.send(line).await;
        self.status().await
    }
}

fn acquire(name: &str) -> String {
    format!("POST /v1/locks/acquire?lease=1h&wait=1h&name={name}")
}

/// `has_token`: whether the requests have a token, as if the certificate were that of a proxy.
async fn assert_http_ends(withdrawal: Withdrawal, has_token: bool) {
    let site = Site::start(withdrawal).await;
    let case = (withdrawal, has_token);
    let mut idle = site.connect(&site.http, has_token).await;
    let mut waiting = site.connect(&site.http, has_token).await;
    assert_eq!(idle.ask(&acquire("held")).await, Some(200), "{case:?}");
    waiting.send(&acquire("held")).await;
    // The server reads this pipelined request at once, but would execute it only later.
    waiting.send(&acquire("pipelined")).await;
    let has_waiters = |count: u8| {
        let shown = site.judge(&["show", "--json", "held"]);
        shown.contains(&format!("\"waiters\": {count}"))
    };
    wait_until("it waits", TIMEOUT, async || has_waiters(1)).await;

    site.withdraw().await;
    let (refusal, next) = match withdrawal {
        Withdrawal::RemovalOfRights => (403, Some(403)),
        Withdrawal::RemovalOfToken => (401, Some(401)),
        _ => (503, None),
    };
    assert_eq!(idle.ask(&acquire("later")).await, Some(refusal), "{case:?}");
    assert_eq!(idle.ask(&acquire("later")).await, next, "{case:?}");
    assert_eq!(waiting.status().await, Some(503), "{case:?}");
    assert_eq!(waiting.status().await, None, "{case:?}");
    wait_until("it has left", TIMEOUT, async || has_waiters(0)).await;
    let locks = site.judge(&["ls"]);
    let is_listed = ["held", "later", "pipelined"].map(|name| locks.contains(name));
    assert_eq!(is_listed, [true, false, false], "{case:?}: {locks}");
}

#[tokio::test]
async fn an_open_http_connection_executes_nothing_more() {
    let cases = [
        (Withdrawal::Revocation, false),
        (Withdrawal::Revocation, true),
        (Withdrawal::Expiry, false),
        (Withdrawal::RemovalOfCa, false),
        (Withdrawal::RemovalOfRights, false),
        (Withdrawal::RemovalOfToken, true),
    ];
    for (withdrawal, has_token) in cases {
        assert_http_ends(withdrawal, has_token).await;
    }
}

const OF_CERTIFICATE_HOLDERS: [Withdrawal; 4] = [
    Withdrawal::Revocation,
    Withdrawal::Expiry,
    Withdrawal::RemovalOfCa,
    Withdrawal::RemovalOfRights,
];

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn an_open_connection_to_the_admin_listener_shows_nothing_more() {
    join_all(OF_CERTIFICATE_HOLDERS.map(async |withdrawal| {
        let site = Site::start(withdrawal).await;
        let mut admin = site.connect(&site.admin, false).await;
        assert_eq!(admin.ask("GET /metrics").await, Some(200));
        site.withdraw().await;
        assert_eq!(admin.ask("GET /metrics").await, Some(403), "{withdrawal:?}");
    }))
    .await;
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn the_connection_of_a_clerk_is_closed() {
    join_all(OF_CERTIFICATE_HOLDERS.map(async |withdrawal| {
        let site = Site::start(withdrawal).await;
        let (network, address) = site.network();
        let stream = dial(&*network, &address, Purpose::Client).await;
        let mut stream = stream.expect("it is admitted");
        site.withdraw().await;
        let closed = timeout(TIMEOUT, stream.read_u8()).await;
        assert_matches!(closed, Ok(Err(_)), "{withdrawal:?}: {closed:?}");
    }))
    .await;
}

/// Lets the server begin a handshake with its old files, and finish it after the withdrawal.
async fn connect_during_withdrawal(
    site: &Site,
    address: &str,
    oddity: Oddity,
) -> TlsStream<DuplexStream> {
    let (near, mut far) = duplex(1 << 16);
    let name = HOSTS[0].try_into().expect("an address");
    let relay = async {
        let mut server = TcpStream::connect(address).await.expect("it listens");
        let mut hello = Vec::with_capacity(1 << 16);
        far.read_buf(&mut hello).await.expect("a hello");
        server.write_all(&hello).await.expect("it is sent");
        server.peek(&mut [0]).await.expect("a reply");
        site.withdraw().await;
        tokio::spawn(async move { copy_bidirectional(&mut far, &mut server).await });
    };
    let (stream, ()) = tokio::join!(client(&site.app, oddity).connect(name, near), relay);
    stream.expect("a handshake")
}

#[tokio::test]
async fn a_reload_during_the_handshake_is_noticed() {
    for withdrawal in [Withdrawal::Revocation, Withdrawal::RemovalOfCa] {
        let site = Site::start(withdrawal).await;
        let address = &site.pair.addresses[0];
        // Apart from that offer, this client is like ours.
        let mut stream = connect_during_withdrawal(&site, address, Oddity::Resumes).await;
        let _ = stream.write_all(&preface()).await;
        site.pair.logs(0, "its certificate is not valid now").await;
        let closed = timeout(TIMEOUT, stream.read_to_end(&mut Vec::new()))
            .await
            .is_ok();
        assert!(closed, "{withdrawal:?}");

        let site = Site::start(withdrawal).await;
        let address = site.http.addr().to_string();
        let stream = connect_during_withdrawal(&site, &address, Oddity::Http).await;
        let line = acquire("late");
        let response = Connection::over(stream)
            .ask(Request::new(&line).host(&address))
            .await;
        assert_eq!(response.expect("a response").status, 503, "{withdrawal:?}");
    }
}

/// The bytes with which a client opens a connection.
fn preface() -> Vec<u8> {
    let preface = include_str!("../compatibility/0.17.0/preface.txt").trim();
    let byte = |at| u8::from_str_radix(&preface[2 * at..][..2], 16).expect("hexadecimal");
    (0..preface.len() / 2).map(byte).collect()
}

/// The task that closes connections checks certificates on another thread, which takes a moment.
#[tokio::test]
async fn a_request_that_follows_a_late_preface_is_not_executed() {
    let site = Site::start(Withdrawal::Revocation).await;
    let (network, address) = site.network();
    let mut stream = network.connect(&address).await.expect("a handshake");
    // Once this second connection is established, the server has verified the first one too.
    assert_eq!(site.pair.connect(&site.app), Ok(()));
    site.withdraw().await;
    let _ = stream.write_all(&preface()).await;
    let _ = stream.flush().await;
    let welcome = timeout(TIMEOUT, stream.read_u8()).await;
    assert_matches!(welcome, Ok(Err(_)));
}

/// Starts both servers. The first reads a CRL, and the second has a certificate with `change`.
async fn whole_pair(change: impl FnOnce(&mut CertificateParams)) -> (Pair, Identity) {
    let mut pair = Pair::new();
    let crl = format!("--tls-crl={}", pair.ca.revoke(SERIAL + 1).display());
    pair.start(0, &pair.ca.server(HOSTS[0]), &[&crl]).await;
    pair.start(1, &pair.ca.issue(HOSTS[1], change), &[]).await;
    let app = pair.ca.client("app");
    pair.wait_until_whole(Some(&app)).await;
    (pair, app)
}

#[tokio::test]
async fn a_pair_stops_replicating_with_a_revoked_server_until_it_has_a_new_certificate() {
    let (pair, app) = whole_pair(numbered(SERIAL)).await;
    let lock = || pair.lockc(&["lock", "a"]).args(app.options()).assert();
    lock().code(0);
    pair.ca.revoke(SERIAL);
    pair.reload(0, RELOADED).await;
    let mut lockc = pair.lockc(&["--timeout", "3s", "lock", "b"]);
    lockc.args(app.options()).assert().code(69);
    pair.ca.server(HOSTS[1]);
    pair.signal(1, Signal::HUP);
    pair.wait_until_whole(Some(&app)).await;
    lock().code(1);
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn replication_outlives_an_expired_certificate_and_the_revocation_of_others() {
    let (pair, app) = whole_pair(expire_soon).await;
    expiry().await;
    pair.ca.revoke(SERIAL);
    pair.reload(0, RELOADED).await;
    let mut lockc = pair.lockc(&["lock", "a"]);
    lockc.args(app.options()).assert().code(0);
    assert_eq!(pair.status(Some(&app))["servers"][0]["in_sync"], true);
}

#[tokio::test]
async fn the_connection_of_an_administrator_is_closed() {
    let mut cluster = Cluster::new();
    let crl = cluster.ca.revoke(SERIAL + 1);
    let [access] = cluster.write_policy(POLICY);
    let options = [access, format!("--tls-crl={}", crl.display())];
    cluster.start(0, &options).await;
    let address = cluster.addresses[0].parse().expect("an address");
    let mut streams = vec![];
    for (name, serial) in [("judge", SERIAL), ("app", SERIAL + 2)] {
        let tls = cluster.ca.issue(name, numbered(serial)).tls();
        let network = tls.over(Arc::new(SystemNetwork::default()));
        let stream = dial(&*network, &address, Purpose::Administration).await;
        streams.push(stream.expect("it is admitted"));
    }
    cluster.ca.revoke(SERIAL);
    cluster.write_policy(&POLICY.replace(r#"["all"] # of app"#, "[]"));
    cluster.signal(0, Signal::HUP);
    for mut stream in streams {
        let closed = timeout(TIMEOUT, stream.read_u8()).await;
        assert_matches!(closed, Ok(Err(_)));
    }
}

#[tokio::test]
async fn a_cluster_carries_on_without_a_revoked_member() {
    let mut cluster = Cluster::new();
    let crl = [format!(
        "--tls-crl={}",
        cluster.ca.revoke(SERIAL + 1).display()
    )];
    let revoked = cluster.ca.issue(HOSTS[0], numbered(SERIAL));
    cluster.start_as(0, &revoked, &[]).await;
    for member in [1, 2] {
        cluster.start(member, &crl).await;
    }
    let app = cluster.ca.client("app");
    cluster
        .lockc_as(&app, &["members", "init"])
        .assert()
        .code(0);
    cluster.wait_until_whole(Some(&app)).await;
    cluster.ca.revoke(SERIAL);
    for member in [1, 2] {
        cluster.signal(member, Signal::HUP);
        cluster.logs(member, RELOADED).await;
    }
    let lock_at = |servers: &[String], limit| {
        let mut lockc = cluster.lockc_as(&app, &["--no-discovery", "lock", "a"]);
        lockc.env("LOCK_SERVERS", servers.join(","));
        lockc.env("LOCK_TIMEOUT", limit).assert()
    };
    lock_at(&cluster.addresses[..1], "2s").code(69);
    lock_at(&cluster.addresses[1..3], "50s").code(0);
}
