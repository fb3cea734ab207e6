//! Clients that show an access token instead of a certificate.

use std::fs;

use assert_cmd::Command;

use super::pair::{HOSTS, Pair};

/// Returns the line for the policy. Makes the token if there is none.
fn hash(pair: &Pair, token: &str) -> String {
    let path = pair.path().join(token);
    let output = pair.lockc(&["access", "token"]).arg(path).output();
    let output = output.expect("lockc runs");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("text")
}

fn lockc(pair: &Pair, token: &str, args: &[&str]) -> Command {
    let mut lockc = pair.lockc(&["--timeout", "3s"]);
    let token = pair.path().join(token);
    let ca = &pair.ca.pem;
    lockc.arg("--access-token").arg(token);
    lockc.arg("--tls-ca").arg(ca).args(args);
    lockc
}

#[tokio::test]
async fn a_client_is_known_by_its_access_token() {
    let mut pair = Pair::new();
    let known = hash(&pair, "known");
    assert_eq!(hash(&pair, "known"), known, "it is made once");
    let unknown = hash(&pair, "unknown");
    assert_ne!(unknown, known);
    let policy =
        format!("[[identity]]\nname = 'ci'\n{known}roles = ['ci']\n[role.ci]\n'ci/*' = ['lock']");
    let path = pair.path().join("access.toml");
    fs::write(&path, &policy).expect("a file");
    let option = format!("--access={}", path.display());
    let identity = pair.ca.server(HOSTS[0]);
    pair.start(0, &identity, &["--alone", &option]).await;

    lockc(&pair, "known", &["lock", "ci/a"]).assert().code(0);
    lockc(&pair, "known", &["lock", "b"]).assert().code(77);
    let whoami = lockc(&pair, "known", &["whoami"]).assert().code(0);
    whoami.stdout("ci\n");
    lockc(&pair, "unknown", &["lock", "ci/b"]).assert().code(77);
    let whoami = lockc(&pair, "unknown", &["whoami"]).assert().code(1);
    whoami.stdout("nobody: the access policy does not know this client\n");
    // The client is neither an administrator nor a server.
    lockc(&pair, "known", &["members", "list"])
        .assert()
        .code(77);

    let log = pair.log(0);
    let secret = fs::read_to_string(pair.path().join("known")).expect("a token");
    assert!(!log.contains(secret.trim()), "{log}");
    fs::write(&path, policy.replace(&known, &unknown)).expect("a file");
    pair.reload(0, "have changed").await;
    lockc(&pair, "known", &["lock", "ci/c"]).assert().code(77);
    lockc(&pair, "unknown", &["lock", "ci/c"]).assert().code(0);
}

/// Nobody could say whose token it is.
#[tokio::test]
async fn without_a_policy_a_client_needs_a_certificate() {
    let pair = Pair::alone().await;
    hash(&pair, "token");
    let refused = lockc(&pair, "token", &["lock", "a"]).assert().code(69);
    let said = String::from_utf8_lossy(&refused.get_output().stderr).into_owned();
    assert!(said.contains("certificate"), "{said}");
}
