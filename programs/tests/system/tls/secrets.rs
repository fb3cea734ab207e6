//! Private keys and access tokens stay where they are.

use std::fs;
use std::os::unix::process::ExitStatusExt as _;

use assert_cmd::Command;
use rustix::process::Signal;

use super::certificates::text;
use super::pair::{HOSTS, Pair, TIMEOUT};

#[tokio::test]
async fn no_secret_is_in_arguments_logs_or_core_dumps() {
    let mut pair = Pair::new();
    let identity = pair.ca.server(HOSTS[0]);
    let client = pair.ca.client("app");
    let policy = pair.path().join("access.toml");
    let path = pair.path().join("token");
    let hash = pair.lockc(&["access", "token"]).arg(&path).output();
    let hash = String::from_utf8(hash.expect("lockc runs").stdout).expect("text");
    let text = format!("[[identity]]\nname = 'ci'\n{hash}roles = ['ci']\n[role.ci]\nci = ['lock']");
    fs::write(&policy, text).expect("a file");
    // The server logs everything, and its resource limit would allow a core dump.
    let server = pair
        .lockd(0)
        .args(identity.options())
        .args(["--alone", "--access=access.toml"])
        .args(["--log-filter=trace", "--audit=audit.log"])
        .after("ulimit -c $(ulimit -Hc)");
    pair.serve(0, server).await;

    let with_token = |lock: &str| {
        let mut lockc = pair.lockc(&["lock", lock, "--access-token"]);
        lockc.arg(&path).arg("--tls-ca").arg(&pair.ca.pem);
        lockc.output().expect("lockc runs")
    };
    assert_eq!(with_token("ci").status.code(), Some(0));
    assert_eq!(with_token("other").status.code(), Some(77));
    assert_eq!(pair.lock(&client, "ci").0, Some(77));

    let arguments = fs::read(format!("/proc/{}/cmdline", pair.process(0).id())).expect("it runs");
    pair.signal(0, Signal::ABORT);
    let status = pair.process_mut(0).wait(TIMEOUT).await;
    assert!(!status.core_dumped(), "{status}");

    let audit = fs::read_to_string(pair.path().join("audit.log")).expect("text");
    let told = [
        pair.log(0),
        audit,
        String::from_utf8_lossy(&arguments).into_owned(),
    ]
    .concat();
    let secrets = [&path, &identity.key, &client.key];
    let secrets = secrets.map(|path| fs::read_to_string(path).expect("text"));
    let lines = secrets.iter().flat_map(|secret| secret.lines());
    for line in lines.filter(|line| !line.starts_with("-----")) {
        assert!(!told.contains(line), "{line}");
    }
}

#[test]
fn a_secret_in_place_of_its_path_is_not_printed() {
    let pair = Pair::new();
    let server = pair.ca.server(HOSTS[0]);
    let key = text(&server.key);
    let token = "q83vEjRWeJ/rze8SNFZ4kA==";
    let assert_hidden = |command: &mut Command, expected: &str| {
        let output = command.output().expect("it runs");
        let said = String::from_utf8([output.stdout, output.stderr].concat()).expect("text");
        assert!(said.contains(expected), "{said}");
        let mut secrets = key.lines().chain([token]);
        assert!(secrets.all(|line| !said.contains(&line[..12])), "{said}");
    };
    let hint = "expected the path of a file";
    for name in [
        "TLS_KEY",
        "TLS_CERT",
        "TLS_CA",
        "TLS_PEER_CA",
        "TLS_CRL",
        "ACCESS",
        "CONFIG",
    ] {
        let mut lockd = Command::new(env!("CARGO_BIN_EXE_lockd"));
        lockd
            .env_clear()
            .env("LOCK_SERVERS", pair.addresses.join(","));
        lockd
            .env("LOCK_TLS_CERT", &server.cert)
            .env("LOCK_TLS_KEY", &server.key);
        lockd
            .env("LOCK_TLS_CA", &server.ca)
            .env(format!("LOCK_{name}"), &key);
        assert_hidden(lockd.args(["check", "primary"]), hint);
        assert_hidden(lockd.arg("--help"), name);
    }
    let mut lockc = pair.lockc(&["ls"]);
    lockc.env("LOCK_ACCESS_TOKEN", token);
    assert_hidden(lockc.env("LOCK_TLS_CA", &server.ca), hint);
    assert_hidden(lockc.arg("--help"), "LOCK_ACCESS_TOKEN");
    assert_hidden(&mut pair.lockc(&["ls", "--tls-key", &key]), hint);
}
