//! The first steps that `docs/access.md` describes, word by word.

use std::fs;
use std::path::Path;

use lockservice::testkit::{Reserved, wait_until};
use lockservice_test_support::launch::Launch;
use tempfile::TempDir;

use super::certificates::Identity;
use super::pair::{HOSTS, Pair, TIMEOUT};
use super::reload::RELOADED;
use crate::support::lockc::Lockc;

/// A directory with the policy that the page shows.
fn place() -> TempDir {
    let place = tempfile::tempdir().expect("a directory");
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/access.md");
    let page = fs::read_to_string(page).expect("text");
    let (_, policy) = page.split_once("```toml\n").expect("a policy");
    let (policy, _) = policy.split_once("```").expect("its end");
    fs::write(place.path().join("access.toml"), policy).expect("a file");
    place
}

async fn try_with(options: &[&str], servers: usize) {
    let place = place();
    let ports: Vec<_> = (0..servers)
        .map(|_| Reserved::tcp().expect("a port"))
        .collect();
    let addresses: Vec<_> = ports.iter().map(|port| port.addr().to_string()).collect();
    let addresses = format!("--servers={}", addresses.join(","));
    let dev = Launch::lockd(["dev", "--tls", "--access", "access.toml", &addresses]);
    let process = dev.args(options).spawn(place.path());
    let listens = async || process.log().matches("listens on").count() == servers;
    wait_until("the servers listen", TIMEOUT, listens).await;
    let ignored = fs::read_to_string(place.path().join("lockd-tls/.gitignore"));
    assert_eq!(ignored.expect("git ignores the keys"), "*-key.pem\n");

    let lockc = |args: &[&str]| {
        let mut lockc = Lockc::new().into_assert();
        lockc.current_dir(place.path());
        lockc.arg(&addresses).args(args);
        lockc
    };
    let exports = lockc(&["cert", "client", "lockd-tls", "app-1.example"]).output();
    let exports = String::from_utf8(exports.expect("lockc runs").stdout).expect("text");
    let variables = exports.trim().strip_prefix("export ").expect("exports");
    for (lock, code) in [("jobs/a", 0), ("other", 77)] {
        let mut lockc = lockc(&["lock", lock]);
        lockc.envs(variables.split(' ').filter_map(|it| it.split_once('=')));
        lockc.assert().code(code);
    }
}

#[tokio::test]
async fn a_pair_with_tls_and_a_policy_takes_one_command() {
    try_with(&[], 2).await;
}

#[tokio::test]
async fn so_does_a_cluster() {
    try_with(&["--quorum=3", "--ephemeral"], 3).await;
}

#[tokio::test]
async fn a_certificate_of_lockc_is_revoked() {
    let mut pair = Pair::new();
    let place = pair.path().join("made");
    let dir = place.display().to_string();
    let cert = |pair: &Pair, args: &[&str]| {
        let output = pair
            .lockc(&["cert"])
            .args(args)
            .output()
            .expect("lockc runs");
        assert!(output.status.success(), "{output:?}");
    };
    cert(&pair, &["init", &dir]);
    for client in ["one", "other"] {
        cert(&pair, &["client", &dir, client]);
    }
    let identity = |name: &str| Identity {
        cert: place.join(format!("{name}.pem")),
        key: place.join(format!("{name}-key.pem")),
        ca: place.join("ca.pem"),
    };
    let copy = identity("copy");
    for (from, to) in [
        (identity("one").cert, &copy.cert),
        (identity("one").key, &copy.key),
    ] {
        fs::copy(from, to).expect("a copy");
    }
    cert(&pair, &["revoke", &dir, "one"]);
    assert!(!identity("one").key.exists());
    for reserved in ["ca", "revoked"] {
        let refused = pair.lockc(&["cert", "revoke", &dir, reserved]).output();
        assert!(!refused.expect("lockc runs").status.success());
    }
    fs::write(identity("damaged").cert, "").expect("a file");
    pair.lockc(&["cert", "revoke", &dir, "damaged"])
        .assert()
        .code(1);
    // The key of this certificate is gone, as if it had been moved to its client.
    cert(&pair, &["client", &dir, "moved"]);
    fs::remove_file(identity("moved").key).expect("it is there");
    let again = pair.lockc(&["cert", "client", &dir, "moved"]).output();
    assert!(!again.expect("lockc runs").status.success());
    assert!(!identity("moved").key.exists(), "no certificate has it");
    cert(&pair, &["revoke", &dir, "moved"]);
    cert(&pair, &["client", &dir, "one"]);

    let crl = format!("--tls-crl={dir}/revoked.crl");
    pair.start(0, &identity(HOSTS[0]), &["--alone", &crl]).await;
    assert_eq!(pair.lock(&copy, "a").0, Some(69));
    assert_eq!(pair.lock(&identity("one"), "a").0, Some(0));
    assert_eq!(pair.lock(&identity("other"), "b").0, Some(0));
    let other = identity("other");
    for (from, to) in [(&other.cert, &copy.cert), (&other.key, &copy.key)] {
        fs::copy(from, to).expect("a copy");
    }
    cert(&pair, &["revoke", &dir, "other"]);
    pair.reload(0, RELOADED).await;
    assert_eq!(pair.lock(&copy, "c").0, Some(69));
    assert_eq!(pair.lock(&identity("one"), "c").0, Some(0));
}
