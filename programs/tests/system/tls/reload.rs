//! Certificates are replaced while the servers run.

use std::fs;
use std::os::unix::fs::symlink;

use lockservice::Clerk;
use lockservice::testkit::Proxy;
use rcgen::{CertificateParams, SerialNumber};

use super::certificates::{Ca, Identity, numbered, san};
use super::pair::{HOSTS, Pair};

/// What a server says when it uses other files.
pub(crate) const RELOADED: &str = "the certificates or the access policy have changed";
pub(crate) const KEPT: &str = "the certificates and the access policy stay as they were";

fn is_served(pair: &Pair, client: &Identity, lock: &str) -> bool {
    let (code, _) = pair.lock(client, lock);
    code == Some(0)
}

/// As Kubernetes does it: one link leads to all files, and is replaced at once.
#[tokio::test]
async fn a_certificate_is_reloaded_through_a_symlink() {
    let mut pair = Pair::new();
    let next = Ca::new(pair.path(), "next");
    let current = pair.path().join("current");
    symlink(pair.path().join("ca"), &current).expect("a link");
    let file = |name: &str| current.join(name);
    pair.ca.server(HOSTS[0]);
    next.server(HOSTS[0]);
    let linked = Identity {
        cert: file("127.0.0.1.pem"),
        key: file("127.0.0.1-key.pem"),
        ca: file("ca.pem"),
    };
    pair.start(0, &linked, &["--alone"]).await;
    let old = pair.ca.client("old");
    let new = next.client("new");
    assert!(is_served(&pair, &old, "a") && !is_served(&pair, &new, "b"));

    let beside = pair.path().join("beside");
    symlink(pair.path().join("next"), &beside).expect("a link");
    fs::rename(&beside, &current).expect("it is replaced");
    pair.reload(0, RELOADED).await;
    assert!(!is_served(&pair, &old, "b") && is_served(&pair, &new, "b"));
}

#[tokio::test]
async fn a_ca_is_added_and_a_certificate_revoked() {
    let mut pair = Pair::new();
    let next = Ca::new(pair.path(), "next");
    let server = pair.ca.server(HOSTS[0]);
    let crl = pair.ca.revoke(7);
    let option = format!("--tls-crl={}", crl.display());
    pair.start(0, &server, &["--alone", &option]).await;
    let number = |it: &mut CertificateParams| it.serial_number = Some(SerialNumber::from(8));
    let old = pair.ca.issue("old", number);
    let new = next.client("new").trusting(&pair.ca);
    assert!(is_served(&pair, &old, "a") && !is_served(&pair, &new, "b"));

    let both = [&pair.ca.pem, &next.pem].map(|ca| fs::read_to_string(ca).expect("text"));
    fs::write(&pair.ca.pem, both.concat()).expect("a file");
    pair.reload(0, RELOADED).await;
    assert!(is_served(&pair, &old, "b") && is_served(&pair, &new, "c"));

    let connected = Clerk::builder(pair.addresses.join(",").parse().expect("a pair"))
        .tls(old.tls())
        .connect()
        .await
        .expect("it is let in");
    pair.ca.revoke(8);
    pair.reload(0, RELOADED).await;
    pair.logs(0, "its certificate is not valid now").await;
    drop(connected);
    assert!(!is_served(&pair, &old, "d") && is_served(&pair, &new, "d"));
}

#[tokio::test]
async fn a_reload_applies_a_new_crl_and_never_turns_revocation_off() {
    let mut pair = Pair::new();
    let server = pair.ca.server(HOSTS[0]);
    let revoked = pair.ca.issue("revoked", numbered(8));
    let other = pair.ca.client("other");
    let crl = pair.ca.revoke(8);
    let config = pair.path().join("lockd.toml");
    let configure = |text: &str| fs::write(&config, text).expect("a file");
    configure("");
    let option = format!("--config={}", config.display());
    pair.start(0, &server, &["--alone", &option]).await;

    configure("tls-crl = '/nonexistent'");
    pair.reload(0, "stay as they were").await;
    configure("");
    pair.ca.server(HOSTS[0]).replace(&server);
    pair.reload(0, RELOADED).await;
    assert!(is_served(&pair, &revoked, "a"));

    configure(&format!("tls-crl = '{}'", crl.display()));
    pair.reload(0, RELOADED).await;
    assert!(!is_served(&pair, &revoked, "b") && is_served(&pair, &other, "b"));
    configure("");
    pair.reload(0, "the next start: tls-crl").await;
    assert!(!is_served(&pair, &revoked, "c"));
}

#[tokio::test]
async fn a_crl_that_is_copied_after_its_reload_applies_at_the_retry() {
    let mut pair = Pair::new();
    let server = pair.ca.server(HOSTS[0]);
    let revoked = pair.ca.issue("revoked", numbered(8));
    let crl = pair.ca.revoke(8);
    let config = pair.path().join("lockd.toml");
    fs::write(&config, "").expect("a file");
    let option = format!("--config={}", config.display());
    pair.start(0, &server, &["--alone", &option]).await;

    let copy = pair.path().join("late.crl");
    fs::write(&config, format!("tls-crl = '{}'", copy.display())).expect("a file");
    pair.reload(0, "stay as they were").await;
    assert!(is_served(&pair, &revoked, "a"));
    fs::copy(crl, copy).expect("a copy");
    pair.logs(0, RELOADED).await;
    assert!(!is_served(&pair, &revoked, "b"));
}

#[tokio::test]
async fn an_incomplete_rotation_keeps_the_old_certificate() {
    let mut pair = Pair::new();
    let server = pair.ca.server(HOSTS[0]);
    pair.start(0, &server, &["--alone"]).await;
    let client = pair.ca.client("app");
    let next = pair
        .ca
        .issue("next", |it| it.subject_alt_names = vec![san(HOSTS[0])]);
    fs::copy(&next.key, &server.key).expect("a copy");
    pair.reload(0, KEPT).await;
    assert!(is_served(&pair, &client, "a"));
    fs::write(&server.cert, "-----BEGIN CERT").expect("a file");
    pair.reload(0, KEPT).await;
    assert!(is_served(&pair, &client, "b"));
    fs::copy(&next.cert, &server.cert).expect("a copy");
    pair.reload(0, RELOADED).await;
    assert!(is_served(&pair, &client, "c"));
}

/// The certificate of the second server becomes one that the first does not accept, as when it
/// expires.
#[tokio::test]
async fn a_bad_certificate_blocks_new_connections_and_causes_no_failover() {
    let mut pair = Pair::new();
    let client = pair.ca.client("app");
    let other = Ca::new(pair.path(), "other");
    let [first, second] = HOSTS.map(|host| pair.ca.server(host));
    let servers = [first, second.also_trusting(&other)];
    let mut links = vec![];
    for (server, identity) in servers.iter().enumerate() {
        let other = pair.addresses[1 - server].parse().expect("an address");
        let link = Proxy::start(other).await.expect("a free port");
        let option = format!("--peer-addr={}", link.addr());
        pair.start(server, identity, &[&option]).await;
        links.push(link);
    }
    pair.wait_until_whole(Some(&client)).await;
    assert!(is_served(&pair, &client, "a"));

    let good = pair
        .ca
        .issue("good", |it| it.subject_alt_names = vec![san(HOSTS[1])]);
    other.server(HOSTS[1]).replace(&servers[1]);
    pair.reload(1, RELOADED).await;
    assert!(is_served(&pair, &client, "b"), "the link is as it was");

    for link in &links {
        link.reset();
    }
    pair.wait_until_apart(&client).await;
    assert!(
        !is_served(&pair, &client, "c"),
        "nobody knows about the other"
    );

    good.replace(&servers[1]);
    pair.reload(1, RELOADED).await;
    pair.wait_until_whole(Some(&client)).await;
    let (code, said) = pair.lock(&client, "a");
    assert_eq!(code, Some(1), "it is still held: {said}");
}
