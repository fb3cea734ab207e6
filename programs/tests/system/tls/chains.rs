//! A server verifies its own chain as its peers would.

use std::fs;

use assert_cmd::Command;
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{BasicConstraints, CertificateParams, IsCa};
use serde_json::Value;
use time::{Duration, OffsetDateTime};

use super::certificates::{Ca, Identity, san, text};
use super::check::check;
use super::pair::{HOSTS, Pair, TIMEOUT};
use super::reload::KEPT;

fn expiring_in(hours: i64) -> impl Fn(&mut CertificateParams) {
    move |it| it.not_after = OffsetDateTime::now_utc() + Duration::hours(hours)
}

/// Certificates for the first server that no peer would accept, each with the reason.
fn unusable(pair: &Pair) -> [(Identity, &'static str); 8] {
    let leaf = |name, change: &dyn Fn(&mut CertificateParams)| {
        pair.ca.issue(name, |it| {
            it.subject_alt_names = vec![san(HOSTS[0])];
            change(it);
        })
    };
    let omitted = pair.ca.intermediate("omitted", |_| {});
    let incomplete = omitted.server(HOSTS[0]);
    let alone = text(&incomplete.cert).replace(&text(&omitted.pem), "");
    fs::write(&incomplete.cert, alone).expect("a file");
    let expired = pair.ca.intermediate("expired", expiring_in(-1));
    let other = Ca::new(pair.path(), "other");
    let tomorrow = OffsetDateTime::now_utc() + Duration::DAY;
    let web = leaf("web", &|it| it.extended_key_usages = vec![ServerAuth]);
    let app = leaf("user", &|it| it.extended_key_usages = vec![ClientAuth]);
    let ca = leaf("signer", &|it| {
        it.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    });
    let early = leaf("early", &|it| it.not_before = tomorrow);
    let all = [
        (incomplete, "missing intermediate"),
        (expired.server(HOSTS[0]), "intermediate certificate that"),
        (other.server(HOSTS[0]), "does not chain to a CA"),
        (web, "serverAuth and clientAuth"),
        (app, "serverAuth and clientAuth"),
        (ca, "CA:FALSE"),
        (leaf("old", &expiring_in(-1)), "old.pem has expired"),
        (early, "is not valid before"),
    ];
    all.map(|(identity, why)| (identity.trusting(&pair.ca), why))
}

#[test]
fn an_unusable_chain_is_refused_by_the_check_and_at_the_start_of_either_engine() {
    let pair = Pair::new();
    let member = ["member", "--data-dir=data", "--listen", &pair.addresses[0]];
    for (identity, why) in unusable(&pair) {
        for command in [&["check", "primary"][..], &["primary"], &member] {
            let mut lockd = Command::new(env!("CARGO_BIN_EXE_lockd"));
            lockd.timeout(TIMEOUT).env_clear().current_dir(pair.path());
            lockd.env("LOCK_SERVERS", pair.addresses.join(","));
            // A certificate that is not valid yet becomes valid by itself, so the exit code must
            // let a service manager restart the server.
            let passes = why == "is not valid before" && command[0] != "check";
            let refused = lockd
                .args(command)
                .args(identity.options())
                .assert()
                .code(if passes { 69 } else { 2 });
            let said = String::from_utf8_lossy(&refused.get_output().stderr);
            assert!(said.contains(why), "{why}: {said}");
        }
    }
}

#[tokio::test]
async fn an_unusable_chain_is_not_reloaded() {
    let mut pair = Pair::new();
    let server = pair.ca.server(HOSTS[0]);
    let client = pair.ca.client("app");
    let clients = Ca::new(pair.path(), "clients");
    let peer_ca = format!("--tls-peer-ca={}", pair.ca.pem.display());
    pair.start(0, &server.trusting(&clients), &[&peer_ca]).await;
    let of_clients = (clients.server(HOSTS[0]), "from the clients' CA");
    for (identity, why) in unusable(&pair).into_iter().chain([of_clients]) {
        identity.replace(&server);
        pair.reload(0, KEPT).await;
        assert_eq!(pair.connect(&client), Ok(()), "{why}");
    }
}

#[tokio::test]
async fn the_status_has_the_earliest_expiry_of_the_chain() {
    for [root, intermediate, leaf] in [[9, 9, 2], [9, 2, 9], [2, 9, 9]] {
        let mut pair = Pair::new();
        let root = Ca::create(pair.path(), "root", None, expiring_in(root));
        let intermediate = root.intermediate("intermediate", expiring_in(intermediate));
        let server = intermediate
            .issue(HOSTS[0], expiring_in(leaf))
            .trusting(&root);
        pair.start(0, &server, &["--alone"]).await;
        let output = pair
            .lockc(&["status", "--json"])
            .args(server.options())
            .output();
        let status: Value =
            serde_json::from_slice(&output.expect("lockc runs").stdout).expect("JSON");
        let left = status["servers"][0]["certificate_seconds"].as_u64();
        assert_eq!(left.map(|it| it.div_ceil(3_600)), Some(2), "{status}");
    }
}

#[test]
fn an_expired_certificate_that_the_chain_does_not_need_is_ignored() {
    let pair = Pair::new();
    let unused = pair.ca.intermediate("unused", expiring_in(-1));
    let server = pair.ca.server(HOSTS[0]).also_trusting(&unused);
    fs::write(&server.cert, text(&server.cert) + &text(&unused.pem)).expect("a file");
    let (code, said) = check(&pair, &server, &[]);
    assert!(code == Some(0) && !said.contains("expire"), "{said}");
}

#[tokio::test]
async fn each_server_may_have_a_ca_of_its_own() {
    let mut pair = Pair::new();
    let cas = ["a", "b"].map(|name| Ca::new(pair.path(), name));
    for (server, host) in HOSTS.into_iter().enumerate() {
        let other = format!("--tls-peer-ca={}", cas[1 - server].pem.display());
        pair.start(server, &cas[server].server(host), &[&other])
            .await;
        pair.logs(server, "is not from a peer CA").await;
    }
    let client = cas[0].client("app").also_trusting(&cas[1]);
    pair.wait_until_whole(Some(&client)).await;
}
