//! `lockc cert`: the names that a certificate can have, and its renewal.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use lockservice::internals::transport::serial_number;
use lockservice_test_support::launch::Launch;
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, Issuer, KeyPair};
use serde_json::Value;

use super::certificates::{Identity, text};
use super::pair::{HOSTS, Pair};
use super::reload::RELOADED;

const OPS: &str = "spiffe://corp/ops";

/// The directory of a CA that `lockc cert init` has made.
struct Directory(PathBuf);

impl Directory {
    fn new(pair: &Pair, name: &str) -> Self {
        let directory = Self(pair.path().join(name));
        directory.run(pair, "init", "--san=localhost,::1");
        directory
    }

    /// Returns what `lockc cert` prints, or its error.
    fn try_run(&self, pair: &Pair, command: &str, argument: &str) -> Result<String, String> {
        let mut lockc = pair.lockc(&["cert", command]);
        let output = lockc.arg(&self.0).arg(argument).output();
        let output = output.expect("lockc runs");
        let text = |bytes| String::from_utf8(bytes).expect("text");
        match output.status.code() {
            Some(0) => Ok(text(output.stdout)),
            Some(1) => Err(text(output.stderr)),
            _ => panic!("{output:?}"),
        }
    }

    fn run(&self, pair: &Pair, command: &str, argument: &str) -> String {
        self.try_run(pair, command, argument).expect("it succeeds")
    }

    fn refuses(&self, pair: &Pair, command: &str, argument: &str, why: &str) {
        let error = self.try_run(pair, command, argument).expect_err(why);
        assert!(error.contains(why), "{error}");
    }

    fn identity(&self, stem: &str) -> Identity {
        Identity {
            cert: self.0.join(format!("{stem}.pem")),
            key: self.0.join(format!("{stem}-key.pem")),
            ca: self.0.join("ca.pem"),
        }
    }

    fn copy(&self, from: &str, to: &str) -> Identity {
        let from = self.identity(from);
        let to = self.identity(to);
        fs::copy(from.cert, &to.cert).expect("a copy");
        fs::copy(from.key, &to.key).expect("a copy");
        to
    }
}

#[tokio::test]
async fn a_client_is_named_by_a_uri_also_after_a_renewal() {
    let mut pair = Pair::new();
    let made = Directory::new(&pair, "made");
    let policy = pair.path().join("access.toml");
    let rules = format!(
        "[[identity]]\nname = 'ops'\nsan = ['{OPS}', 'urn:corp:ops']\nroles = ['all']\n\
         [role.all]\n'*' = ['lock']\n"
    );
    fs::write(&policy, rules).expect("a file");
    let access = format!("--access={}", policy.display());
    pair.start(0, &made.identity(HOSTS[0]), &["--alone", &access])
        .await;
    let lock = |stem: &str, name: &str| {
        let mut lockc = pair.lockc(&["lock", name]);
        lockc.args(made.identity(stem).options()).assert()
    };
    lock("client", "a").code(77);
    for (name, stem) in [(OPS, "spiffe_corp_ops"), ("urn:corp:ops", "urn:corp:ops")] {
        for command in ["client", "renew"] {
            made.run(&pair, command, name);
            lock(stem, &format!("{stem}/{command}")).success();
        }
    }
}

#[test]
fn uris_with_the_same_file_name_are_not_confused() {
    let pair = Pair::new();
    let made = Directory::new(&pair, "made");
    made.run(&pair, "client", OPS);
    let other = "spiffe://corp_ops";
    made.refuses(&pair, "client", other, "already exists");
    for command in ["renew", "revoke"] {
        made.refuses(&pair, command, other, "is not the certificate of");
    }
    made.run(&pair, "revoke", OPS);
}

#[test]
fn an_invalid_name_is_explained() {
    let pair = Pair::new();
    let made = Directory::new(&pair, "made");
    for (command, name) in [
        ("client", "corp/ops"),
        ("server", OPS),
        ("server", "a:5100"),
    ] {
        made.refuses(&pair, command, name, "invalid name");
    }
    made.run(&pair, "server", "fd00::1");
}

#[test]
fn a_shell_takes_the_printed_paths_as_they_are() {
    let pair = Pair::new();
    let made = Directory::new(&pair, "Ann's $files");
    let script = made.run(&pair, "client", "urn:a;b") + "printf %s \"$LOCK_TLS_KEY\"";
    let output = Command::new("sh").args(["-c", &script]).output();
    let path = String::from_utf8(output.expect("sh runs").stdout).expect("text");
    assert_eq!(PathBuf::from(path), made.identity("urn:a;b").key);
}

#[tokio::test]
async fn a_running_server_takes_a_renewed_certificate_with_all_its_names() {
    let mut pair = Pair::new();
    let made = Directory::new(&pair, "made");
    let server = made.identity(HOSTS[0]);
    let client = made.identity("client");

    // The server starts with a certificate that has the same CA and key, but expires in a day.
    let key = |identity: &Identity| KeyPair::from_pem(&text(&identity.key)).expect("a key");
    let ca_key = key(&made.identity("ca"));
    let mut ca = CertificateParams::default();
    let id = ca.key_identifier(&ca_key);
    let id = u32::from_be_bytes(*id.first_chunk().expect("an id"));
    (ca.distinguished_name).push(
        rcgen::DnType::CommonName,
        format!("lockservice CA {id:08x}"),
    );
    let names = [HOSTS[0], "localhost", "::1"].map(str::to_owned);
    let mut old = CertificateParams::new(names).expect("names");
    old.extended_key_usages = vec![
        ExtendedKeyUsagePurpose::ServerAuth,
        ExtendedKeyUsagePurpose::ClientAuth,
    ];
    old.not_after = time::OffsetDateTime::now_utc() + time::Duration::DAY;
    let old = old.signed_by(&key(&server), &Issuer::new(ca, ca_key));
    fs::write(&server.cert, old.expect("a certificate").pem()).expect("a file");

    pair.start(0, &server, &["--alone"]).await;
    let days_left = |pair: &Pair| {
        let mut lockc = pair.lockc(&["status", "--json"]);
        let output = lockc.args(client.options()).output().expect("lockc runs");
        let status: Value = serde_json::from_slice(&output.stdout).expect("JSON");
        let seconds = status["servers"][0]["certificate_seconds"].as_u64();
        seconds
            .unwrap_or_else(|| panic!("{status}"))
            .div_ceil(86_400)
    };
    assert_eq!(days_left(&pair), 1);
    made.run(&pair, "renew", HOSTS[0]);
    pair.reload(0, RELOADED).await;
    assert_eq!(days_left(&pair), 730);
    pair.addresses[0] = pair.addresses[0].replace(HOSTS[0], "localhost");
    assert_eq!(pair.connect(&client), Ok(()));
}

#[tokio::test]
async fn revoking_a_certificate_revokes_those_that_it_superseded() {
    let mut pair = Pair::new();
    let made = Directory::new(&pair, "made");
    let generations = ["first", "second"].map(|name| {
        let copy = made.copy("client", name);
        made.run(&pair, "renew", "client");
        copy
    });
    let last = made.copy("client", "third");
    let serial = |it: &Identity| serial_number(text(&it.cert).as_bytes()).expect("a number");
    assert_ne!(serial(&generations[1]), serial(&last));
    made.run(&pair, "revoke", "client");
    made.refuses(&pair, "renew", "first", "was revoked");

    // The key of the next certificate is gone, as if it had been moved to its client.
    made.run(&pair, "client", "client");
    let moved = made.copy("client", "moved");
    fs::remove_file(made.identity("client").key).expect("it is there");
    made.run(&pair, "renew", "client");
    fs::copy(made.identity("client").cert, &moved.cert).expect("a copy");

    let crl = format!("--tls-crl={}", made.0.join("revoked.crl").display());
    pair.start(0, &made.identity(HOSTS[0]), &["--alone", &crl])
        .await;
    assert_eq!(pair.connect(&moved), Ok(()));
    for revoked in generations.iter().chain([&last]) {
        let error = pair.connect(revoked).expect_err("it is revoked");
        assert!(error.contains("revoked"), "{error}");
    }
}

#[test]
fn only_a_certificate_of_the_same_ca_is_renewed() {
    let pair = Pair::new();
    let made = Directory::new(&pair, "made");
    let other = Directory::new(&pair, "other");
    let foreign = made.identity("foreign").cert;
    for source in [other.identity("client").cert, made.identity("ca").cert] {
        fs::copy(&source, &foreign).expect("a copy");
        made.refuses(&pair, "renew", "foreign", "was not issued by this CA");
        assert_eq!(text(&foreign), text(&source));
    }
    made.refuses(&pair, "renew", "ca", "reserved");
    made.refuses(&pair, "renew", "missing", "missing.pem");
    made.refuses(&pair, "renew", "client-key", "client-key.pem");
}

#[test]
fn a_ca_that_expires_before_the_new_certificate_causes_a_warning() {
    let pair = Pair::new();
    let made = Directory::new(&pair, "made");
    let ca = made.identity("ca");
    let key = KeyPair::from_pem(&text(&ca.key)).expect("a key");
    // During a CA rotation, `ca.pem` contains the next CA too.
    let next = text(&Directory::new(&pair, "next").identity("ca").cert);
    for (days_left, warning) in [
        (-1, "ca.pem expired at"),
        (729, "ca.pem expires at"),
        (731, ""),
    ] {
        let mut params = CertificateParams::default();
        params.not_after = time::OffsetDateTime::now_utc() + time::Duration::days(days_left);
        let cert = params.self_signed(&key).expect("a certificate").pem();
        fs::write(&ca.cert, format!("{next}{cert}")).expect("a file");
        let client = format!("client{days_left}");
        let host = format!("host{days_left}");
        for (command, name) in [("client", &client), ("server", &host), ("renew", &client)] {
            let ended = pair
                .lockc(&["cert", command, "made", name])
                .assert()
                .success();
            let output = ended.get_output();
            assert!(output.stdout.starts_with(b"export "), "{output:?}");
            let stderr = String::from_utf8_lossy(&output.stderr);
            assert!(stderr.contains(warning), "{command}: {stderr}");
            assert_eq!(stderr.is_empty(), warning.is_empty(), "{stderr}");
        }
    }
}

#[tokio::test]
async fn a_host_may_be_spelled_as_in_an_address() {
    let pair = Pair::new();
    let made = Directory::new(&pair, "made");
    for host in ["lock-a.example.", "Lock-B.Example", "[2001:db8::1]"] {
        made.run(&pair, "server", host);
        let address = format!("{host}:5100");
        let check = ["check", "member", "--listen=127.0.0.1:1", "--data-dir=data"];
        let check = Launch::lockd(check).args(["--advertise", &address]);
        let check = check.args(["--servers=127.0.0.1:1"]);
        let check = check.args(made.identity(host).options());
        let (code, said) = check.run(pair.path()).await;
        assert_eq!(code, Some(0), "{host}: {said}");
        made.run(&pair, "renew", host);
    }
    let mut lockc = pair.lockc(&["cert", "server", "--san=locks.example."]);
    let output = lockc.arg(&made.0).arg("lock-d.example").output();
    assert!(output.expect("lockc runs").status.success());
}
