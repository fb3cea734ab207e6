//! `lockd check` with certificates.

use std::fs;

use assert_cmd::Command;
use time::{Duration, OffsetDateTime};

use super::certificates::{Ca, Identity};
use super::pair::{HOSTS, Pair, TIMEOUT};

/// Checks the first server. Returns the exit code and what it says.
pub(super) fn check(pair: &Pair, identity: &Identity, options: &[&str]) -> (Option<i32>, String) {
    let mut lockd = Command::new(env!("CARGO_BIN_EXE_lockd"));
    lockd.timeout(TIMEOUT).env_clear();
    lockd.args(["check", "primary", "--servers", &pair.addresses.join(",")]);
    let output = lockd.args(identity.options()).args(options).output();
    let output = output.expect("lockd runs");
    let said = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8(said).expect("text"))
}

#[tokio::test]
async fn a_check_tells_whether_the_servers_accept_each_other() {
    let mut pair = Pair::new();
    let other = Ca::new(pair.path(), "other");
    let [first, second] = HOSTS.map(|host| pair.ca.server(host));
    // The second server listens on another address, but its certificate is for the listed one.
    let detour = pair.addresses[1].replace(HOSTS[1], "127.0.0.3");
    pair.start(1, &second, &["--listen", &detour]).await;
    let policy = pair.path().join("access.toml");
    fs::write(&policy, "[[identity]]\nname = 'other'\nsan = ['other']").expect("a file");
    let detour_option = ["--peer-addr", &detour];
    let policy_option = ["--access", policy.to_str().expect("text")];

    let (code, said) = check(&pair, &first, &detour_option);
    assert_eq!(said, format!("{detour} answers\nthe server would start\n"));
    assert_eq!(code, Some(0));
    let (_, said) = check(&pair, &first, &[detour_option, policy_option].concat());
    assert!(said.contains("another access policy"), "{said}");
    let (_, said) = check(&pair, &first, &[]);
    let unreachable = format!("{} is unreachable: ", pair.addresses[1]);
    assert!(said.starts_with(&unreachable), "{said}");
    for stranger in [
        other.server(HOSTS[0]),
        other.server(HOSTS[0]).also_trusting(&pair.ca),
    ] {
        let (code, said) = check(&pair, &stranger, &detour_option);
        assert!(said.contains("does not trust"), "{said}");
        assert_eq!(code, Some(0), "{said}");
    }
}

#[tokio::test]
async fn a_certificate_that_nobody_would_accept_is_refused() {
    let pair = Pair::new();
    let now = OffsetDateTime::now_utc();
    let valid_for = |name: &str, left: Duration| {
        pair.ca.issue(name, |params| {
            params.subject_alt_names = vec![super::certificates::san(HOSTS[0])];
            params.not_before = now - Duration::DAY;
            params.not_after = now + left;
        })
    };
    let (code, said) = check(&pair, &valid_for("old", -Duration::HOUR), &[]);
    assert!(code == Some(2) && said.contains("has expired"), "{said}");
    let (code, said) = check(&pair, &valid_for("ending", Duration::HOUR), &[]);
    assert!(
        code == Some(0) && said.contains("expires within 3 days"),
        "{said}"
    );
    let (code, said) = check(&pair, &pair.ca.server(HOSTS[1]), &[]);
    assert!(code == Some(2) && said.contains(HOSTS[0]), "{said}");
}

#[tokio::test]
async fn an_admin_address_of_another_host_is_refused() {
    let pair = Pair::new();
    let identity = pair.ca.server(HOSTS[0]);
    let (code, said) = check(&pair, &identity, &["--admin=192.0.2.1:5180"]);
    assert_eq!(code, Some(2), "{said}");
    assert!(
        said.contains("--admin: cannot listen on 192.0.2.1"),
        "{said}"
    );
    assert_eq!(check(&pair, &identity, &["--admin=0.0.0.0:0"]).0, Some(0));
}
