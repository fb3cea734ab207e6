//! Locks over HTTP at an address that other machines reach.

use std::fs;
use std::path::Path;
use std::process::Command;

use lockservice::testkit::Reserved;
use lockservice_test_support::skip::skip;
use rustls::HandshakeKind;
use rustls::crypto::SupportedKxGroup;
use rustls::crypto::ring::kx_group::{SECP256R1, SECP384R1, X25519};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::certificates::Identity;
use super::pair::{HOSTS, Pair};
use super::raw::{Oddity, client, greet, offering};
use crate::support::succeeds;

const POLICY: &str = r#"
[[identity]]
name = "app"
san = ["app"]
roles = ["all"]

[[identity]]
name = "ci"
# `printf 0123456789abcdef | sha256sum`
token-sha256 = ["9f9f5111f7b27a781f1f1ddde5ebc2dd2b796bfc7365c9c28b548e564176929f"]
roles = ["all"]

[role.all]
"*" = ["lock"]
"#;

/// Opens a session with curl. Returns the status, which is 000 without an answer.
fn open(pair: &Pair, url: &str, identity: Option<&Identity>, options: &[&str]) -> String {
    let mut curl = Command::new("curl");
    // The user's `.curlrc` and proxy must not apply.
    curl.args(["--disable", "--noproxy", "*"]);
    curl.args(["-s", "-X", "POST", "-o", "/dev/null", "-w", "%{http_code}"]);
    curl.arg("--cacert").arg(&pair.ca.pem).args(options);
    if let Some(Identity { cert, key, .. }) = identity {
        curl.arg("--cert").arg(cert).arg("--key").arg(key);
    }
    let output = curl.arg(format!("{url}/v1/sessions")).output();
    String::from_utf8(output.expect("there is curl").stdout).expect("a number")
}

#[tokio::test]
async fn http_clients_prove_who_they_are_like_all_others() {
    if !succeeds(&["curl", "--version"]) {
        return skip("it needs curl");
    }
    let mut pair = Pair::new();
    let port = Reserved::tcp().expect("a free port");
    let address = port.addr().to_string();
    let http = format!("--http={}", address.replace(HOSTS[0], "0.0.0.0"));
    let secure = format!("https://{address}");
    let open_text = format!("http://{address}");
    let [app, stranger] = ["app", "stranger"].map(|name| pair.ca.client(name));
    let identity = pair.ca.server(HOSTS[0]);
    let token = ["-H", "Authorization: Bearer 0123456789abcdef"];

    let (code, log) = pair.ends(0, &[&http]).await;
    assert_eq!(code, Some(2), "{log}");
    assert!(log.contains("other machines reach"), "{log}");

    pair.start(0, &identity, &["--alone", &http]).await;
    pair.logs(0, "alone").await;
    assert_eq!(open(&pair, &secure, Some(&app), &[]), "201");
    assert_eq!(open(&pair, &secure, None, &token), "000", "nobody knows it");
    pair.logs(0, "refused a connection").await;
    assert_eq!(open(&pair, &open_text, None, &[]), "403");

    let policy = pair.path().join("access.toml");
    fs::write(&policy, POLICY).expect("a file");
    let access = format!("--access={}", policy.display());
    pair.start(0, &identity, &["--alone", &http, &access]).await;
    pair.logs(0, "alone").await;
    assert_eq!(open(&pair, &secure, Some(&app), &[]), "201");
    assert_eq!(open(&pair, &secure, None, &token), "201");
    assert_eq!(open(&pair, &secure, Some(&stranger), &[]), "401");
    assert_eq!(open(&pair, &secure, None, &[]), "401");
    assert_eq!(open(&pair, &open_text, None, &token), "403");
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn the_examples_use_the_certificates_of_lockc_or_name_what_fails() {
    let mut pair = Pair::new();
    let port = Reserved::tcp().expect("a free port");
    let identity = pair.ca.server(HOSTS[0]);
    let app = pair.ca.client("app");
    let http = format!("--http={}", port.addr());
    pair.start(0, &identity, &["--alone", &http]).await;
    pair.logs(0, "alone").await;
    let run = async |script: &str, files: &[(&str, &Path)]| {
        let mut command = tokio::process::Command::new("sh");
        command.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/http"));
        command.env("LOCK_URLS", format!("https://{}", port.addr()));
        command.env("no_proxy", "*").envs(files.iter().copied());
        let output = command
            .args(["-c", script])
            .output()
            .await
            .expect("sh runs");
        (
            output.status.success(),
            String::from_utf8_lossy(&output.stderr).into_owned(),
        )
    };
    let files = [
        ("LOCK_TLS_CA", &*app.ca),
        ("LOCK_TLS_CERT", &app.cert),
        ("LOCK_TLS_KEY", &app.key),
    ];
    let case = async |script| {
        assert_eq!(run(script, &files).await, (true, String::new()), "{script}");
        let (is_success, said) = run(script, &files[1..]).await;
        assert!(!is_success && said.contains("certificate"), "{said}");
        let (is_success, said) = run(script, &[("LOCK_TLS_CA", Path::new("/missing"))]).await;
        assert!(!is_success && said.contains("LOCK_TLS_CA"), "{said}");
    };
    tokio::join!(case("sh lock.sh a true"), case("python3 lock.py"));
}

/// Starts a server, and returns its port for HTTP.
async fn serve_http(pair: &mut Pair) -> Reserved {
    let port = Reserved::tcp().expect("a free port");
    let identity = pair.ca.server(HOSTS[0]);
    let http = format!("--http={}", port.addr());
    pair.start(0, &identity, &["--alone", &http]).await;
    pair.logs(0, "over HTTP at").await;
    port
}

#[tokio::test]
async fn a_client_gets_its_first_choice_of_a_group_without_a_second_hello() {
    let mut pair = Pair::new();
    let port = serve_http(&mut pair).await;
    let app = pair.ca.client("app");
    for groups in [
        &[X25519, SECP256R1, SECP384R1][..],
        &[SECP256R1, SECP384R1],
        &[SECP384R1, X25519],
        &[SECP384R1],
    ] {
        let stream = TcpStream::connect(port.addr().to_string()).await;
        let name = HOSTS[0].try_into().expect("an address");
        let connecting = offering(groups, &app, Oddity::Http).connect(name, stream.expect("open"));
        let stream = connecting.await.expect("a handshake");
        let (_, tls) = stream.get_ref();
        let group = tls
            .negotiated_key_exchange_group()
            .map(SupportedKxGroup::name);
        assert_eq!(group, Some(groups[0].name()));
        assert_eq!(tls.handshake_kind(), Some(HandshakeKind::Full));
    }
}

#[tokio::test]
async fn a_bad_hello_gets_an_alert_and_its_cause_is_logged() {
    let mut pair = Pair::new();
    let address = serve_http(&mut pair).await.addr().to_string();
    let app = pair.ca.client("app");
    for (oddity, cause) in [
        (Oddity::OldVersion, "the peer does not support TLS 1.3"),
        (Oddity::OtherProtocol, "the peer requested another protocol"),
    ] {
        let error = greet(&client(&app, oddity), &address).await;
        let error = error.expect_err("it is refused").to_string();
        assert!(error.contains("received fatal alert"), "{error}");
        pair.logs(0, cause).await;
    }
    let mut stream = TcpStream::connect(&address).await.expect("it listens");
    stream
        .write_all(b"\x16 is no hello")
        .await
        .expect("it reads");
    assert_eq!(stream.read_u8().await.expect("an alert"), 0x15);
    drop(stream);
    pair.logs(0, "the peer does not use TLS").await;
}
