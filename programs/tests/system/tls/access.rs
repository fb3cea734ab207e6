//! What clients may do, by their certificates and users.

use std::fs;
use std::path::{Path, PathBuf};

use lockservice::Clerk;
use lockservice::clerk::{CallError, GuardState, InspectError, LossReason, Unavailable};
use lockservice::testkit::{Proxy, Reserved, wait_until};
use rcgen::SanType;
use serde_json::{Value, json};

use super::certificates::Identity;
use super::pair::{HOSTS, Pair, TIMEOUT};
use crate::support::lockc::LOCKC;

const POLICY: &str = r#"
[[identity]]
name = "billing"
san = ["spiffe://corp/billing"]
roles = ["billing"]

[[identity]]
name = "ops"
san = ["ops"]
roles = ["operator"]

[role.billing]
"billing/*" = ["lock", "look"]
"secret" = ["lock"]

[role.operator]
"*" = ["look", "break"]
admin = true
"#;

/// Clients of a pair with an access policy.
struct Clients {
    billing: Identity,
    ops: Identity,
    stranger: Identity,
}

/// Writes the policy, and returns the option that names it.
fn write(pair: &Pair, policy: &str) -> (PathBuf, String) {
    let path = pair.path().join("access.toml");
    fs::write(&path, policy).expect("a file");
    let option = format!("--access={}", path.display());
    (path, option)
}

fn clients(pair: &Pair) -> Clients {
    let billing = pair.ca.issue("app-17", |it| {
        let name = "spiffe://corp/billing".try_into().expect("a URI");
        it.subject_alt_names = vec![SanType::URI(name)];
    });
    Clients {
        billing,
        ops: pair.ca.client("ops"),
        stranger: pair.ca.client("stranger"),
    }
}

async fn start(policy: &str) -> (Pair, Clients) {
    let mut pair = Pair::new();
    let (_, option) = write(&pair, policy);
    for (server, host) in HOSTS.into_iter().enumerate() {
        let identity = pair.ca.server(host);
        pair.start(server, &identity, &[&option]).await;
    }
    let clients = clients(&pair);
    pair.wait_until_whole(Some(&clients.stranger)).await;
    (pair, clients)
}

/// Runs `lockc` as a client. Returns its exit code and outputs.
fn run(pair: &Pair, client: &Identity, args: &[&str]) -> (Option<i32>, String, String) {
    let output = pair.lockc(&[]).args(client.options()).args(args).output();
    let output = output.expect("lockc runs");
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("text").trim().to_owned();
    (
        output.status.code(),
        text(output.stdout),
        text(output.stderr),
    )
}

#[track_caller]
fn assert_denied(pair: &Pair, client: &Identity, args: &[&str], why: &str) {
    let (code, printed, said) = run(pair, client, args);
    assert_eq!(code, Some(77), "{args:?}: {printed} {said}");
    assert!(
        said.contains("access denied") && said.contains(why),
        "{said}"
    );
}

#[track_caller]
fn assert_answered(pair: &Pair, client: &Identity, args: &[&str], code: i32) -> String {
    let (ended, printed, said) = run(pair, client, args);
    assert_eq!(ended, Some(code), "{args:?}: {printed} {said}");
    printed
}

#[tokio::test]
async fn clients_do_what_the_policy_allows_at_every_server() {
    let (mut pair, clients) = start(POLICY).await;
    let Clients {
        billing,
        ops,
        stranger,
    } = &clients;
    // From here on, clients reach only the backup, which relays to the primary.
    let nobody = Reserved::tcp().expect("a port");
    pair.addresses[0] = nobody.addr().to_string();
    assert_answered(&pair, billing, &["lock", "billing/a"], 0);
    assert_answered(&pair, billing, &["run", "secret", "--", "true"], 0);
    assert_denied(&pair, billing, &["lock", "billing2"], "no right to `lock`");
    assert_denied(
        &pair,
        billing,
        &["run", "x", "--", "true"],
        "no right to `lock`",
    );
    for inspection in ["show", "why"] {
        let args = [inspection, "secret"];
        assert_denied(&pair, billing, &args, "no right to `look`");
    }
    assert_denied(&pair, ops, &["unlock", "billing/a"], "no right to `lock`");
    assert_answered(&pair, ops, &["show", "billing/a"], 0);
    assert_denied(
        &pair,
        stranger,
        &["show", "billing/a"],
        "knows no such client",
    );

    pair.terminate(0).await;
    assert_denied(&pair, billing, &["lock", "billing2"], "no right to `lock`");
    assert_answered(&pair, billing, &["unlock", "billing/a"], 0);
}

/// The nested `lockc run` may not read who holds the lock, but learns from its environment that its
/// parent does.
#[tokio::test]
async fn a_client_that_may_not_look_does_not_wait_for_itself() {
    let (pair, clients) = start(POLICY).await;
    let servers = format!("--servers={}", pair.addresses.join(","));
    let tls = clients.billing.options();
    let mut nested = vec!["run", "secret", "--", LOCKC, &servers];
    nested.extend(tls.iter().map(String::as_str));
    nested.extend(["run", "secret", "--", "true"]);
    let (code, _, said) = run(&pair, &clients.billing, &nested);
    assert_eq!(code, Some(2), "{said}");

    // A daemon may keep the environment of a `lockc run` that has ended, and must not be refused.
    let mut later = pair.lockc(&[]);
    later.args(tls).args(["run", "secret", "--", "true"]);
    later.env("LOCK_NAME", "secret").env("LOCK_SESSION", "1");
    later.assert().code(0);
}

#[tokio::test]
async fn load_is_refused_like_other_calls() {
    let (pair, clients) = start(POLICY).await;
    for load in ["torture", "bench"] {
        let args = [load, "--duration", "1s"];
        assert_denied(&pair, &clients.stranger, &args, "knows no such client");
    }
}

/// What is denied never depends on the state of the servers.
#[tokio::test]
async fn a_server_denies_the_same_requests_when_starting_standalone_or_full() {
    let mut pair = Pair::new();
    let (_, access) = write(&pair, POLICY);
    let identity = pair.ca.server(HOSTS[0]);
    let clients = clients(&pair);
    let stranger_is_denied = |pair: &Pair| {
        assert_denied(pair, &clients.stranger, &["ls"], "knows no such client");
    };
    pair.start(0, &identity, &[&access]).await;
    stranger_is_denied(&pair);
    pair.terminate(0).await;

    let options = ["--alone", "--max-locks=1", &access];
    pair.start(0, &identity, &options).await;
    stranger_is_denied(&pair);
    assert_answered(&pair, &clients.billing, &["lock", "billing/a"], 0);
    assert_answered(&pair, &clients.billing, &["lock", "billing/b"], 69);
    assert_denied(
        &pair,
        &clients.billing,
        &["lock", "b"],
        "no right to `lock`",
    );
    stranger_is_denied(&pair);
}

#[tokio::test]
async fn a_listing_hides_locks_without_the_look_right_at_both_servers() {
    let (mut pair, clients) = start(POLICY).await;
    assert_answered(&pair, &clients.billing, &["lock", "billing/a"], 0);
    assert_answered(&pair, &clients.billing, &["lock", "secret"], 0);
    let nobody = Reserved::tcp().expect("a port");
    for reached in pair.addresses.clone() {
        pair.addresses = vec![reached, nobody.addr().to_string()];
        let seen = assert_answered(&pair, &clients.billing, &["ls"], 0);
        assert!(
            seen.contains("billing/a") && !seen.contains("secret"),
            "{seen}"
        );
        let seen = assert_answered(&pair, &clients.ops, &["ls"], 0);
        assert!(
            seen.contains("billing/a") && seen.contains("secret"),
            "{seen}"
        );
    }
}

#[tokio::test]
async fn a_policy_is_replaced_while_clients_are_connected() {
    let (pair, clients) = start(POLICY).await;
    let clerk = Clerk::builder(pair.addresses.join(",").parse().expect("a pair"))
        .tls(clients.billing.tls())
        .connect()
        .await
        .expect("it is let in");
    assert_eq!(clerk.lock("billing/a").await, Ok(true));
    let reload = async |policy: &str, result: &str| {
        write(&pair, policy);
        for server in [0, 1] {
            pair.reload(server, result).await;
        }
    };

    reload("[role.", "the next start will fail").await;
    assert_eq!(clerk.lock("billing/b").await, Ok(true));

    reload(&POLICY.replace("billing/*", "other/*"), "have changed").await;
    // The test polls with a read, because a call on the connection that is being closed may have
    // been executed.
    let is_closed = async || {
        let look = clerk.show("billing/a").await;
        matches!(look, Err(InspectError::Unavailable(Unavailable::Denied(_))))
    };
    wait_until("the new policy applies", TIMEOUT, is_closed).await;
    let denied = clerk.lock("billing/c").await;
    let is_denied = matches!(
        &denied,
        Err(CallError::Unavailable {
            reason: Unavailable::Denied(_),
            may_have_happened: false
        })
    );
    assert!(is_denied, "{denied:?}");
    assert_eq!(clerk.lock("other/a").await, Ok(true));
    clerk.close().await;
}

/// The connection breaks, and the next one shows another certificate.
#[tokio::test]
async fn a_session_belongs_to_the_identity_that_opened_it() {
    let mut pair = Pair::new();
    let both = r#"
[[identity]]
name = "a"
san = ["a"]
roles = ["all"]

[[identity]]
name = "b"
san = ["b"]
roles = ["all"]

[role.all]
"*" = ["lock"]
"#;
    let (_, option) = write(&pair, both);
    let identity = pair.ca.server(HOSTS[0]);
    pair.start(0, &identity, &["--alone", &option]).await;
    let proxy = Proxy::start(pair.addresses[0].parse().expect("an address"));
    let proxy = proxy.await.expect("a free port");
    let servers = format!("{},127.0.0.1:1", proxy.addr());
    let one = pair.ca.client("a");
    let other = pair.ca.client("b");
    let tls = one.tls();
    let clerk = Clerk::builder(servers.parse().expect("a list"))
        .tls(tls.clone())
        .connect()
        .await
        .expect("it is let in");
    let guard = clerk.acquire("x").await.expect("it is free");
    proxy.reset();
    assert_eq!(clerk.lock("y").await, Ok(true));
    assert_eq!(guard.state(), GuardState::Held);

    other.replace(&one);
    assert_eq!(tls.reload().ok(), Some(true));
    proxy.reset();
    assert_eq!(guard.lost().await, LossReason::SessionLost);
    clerk.close().await;
}

#[tokio::test]
async fn status_reports_that_the_access_policies_differ() {
    let (pair, clients) = start(POLICY).await;
    let differ = "The access policies of the servers differ";
    let status = assert_answered(&pair, &clients.ops, &["status"], 0);
    assert!(!status.contains(differ), "{status}");
    write(&pair, &POLICY.replace("secret", "public"));
    pair.reload(0, "have changed").await;
    // The other server checks the policy file too, but only every 10 s.
    let status = assert_answered(&pair, &clients.ops, &["status"], 0);
    assert!(status.contains(differ), "{status}");
}

/// Nobody can prove who they are without TLS, except on a Unix socket.
#[tokio::test]
async fn a_policy_needs_tls_or_a_unix_socket() {
    let mut pair = Pair::new();
    let (_, option) = write(&pair, "[[identity]]\nname = 'other'\nsan = ['other']");
    let (code, said) = pair.ends(0, &["--alone", &option]).await;
    assert_eq!(code, Some(2), "{said}");
    assert!(said.contains("--access needs --tls require"), "{said}");

    let here = pair.path().display().to_string();
    pair.addresses = ["a", "b"].map(|name| format!("unix:{here}/{name}")).into();
    let me = rustix::process::geteuid().as_raw();
    for (uid, code) in [(me, 0), (me + 1, 77)] {
        let policy = format!(
            "[[identity]]\nname = 'me'\nuid = [{uid}]\nroles = ['all']\n[role.all]\n'*' = ['lock']"
        );
        write(&pair, &policy);
        for server in [0, 1] {
            pair.start_with(server, &[&option]).await;
        }
        // The servers run as the same user, so they still trust each other.
        pair.wait_until_whole(None).await;
        let output = pair.lockc(&["lock", "x"]).output().expect("lockc runs");
        assert_eq!(output.status.code(), Some(code), "{output:?}");
    }
}

#[tokio::test]
async fn a_client_learns_who_it_is() {
    let (pair, clients) = start(POLICY).await;
    let name = assert_answered(&pair, &clients.billing, &["whoami"], 0);
    assert_eq!(name, "billing");
    let nobody = assert_answered(&pair, &clients.stranger, &["whoami"], 1);
    assert!(nobody.starts_with("nobody"), "{nobody}");

    let path = pair.path().join("access.toml").display().to_string();
    let check = |args: &[&str]| {
        let args = [&["access", "check", "--access", &path], args].concat();
        run(&pair, &clients.stranger, &args)
    };
    let (code, allowed, _) = check(&["--as", "billing", "look", "billing/a"]);
    assert_eq!(code, Some(0));
    assert!(
        allowed.contains("access.toml:13: \"billing/*\" of role billing"),
        "{allowed}"
    );
    let (code, _, _) = check(&["--as", "billing", "look", "secret"]);
    assert_eq!(code, Some(1));
    let (code, _, said) = check(&["--as", "nobody", "look", "secret"]);
    assert_eq!(code, Some(2), "{said}");
}

/// The lines of an audit log with this text in their message.
fn audited(path: &Path, text: &str) -> Vec<Value> {
    let log = fs::read_to_string(path).expect("a log");
    let lines = log
        .lines()
        .map(|line| serde_json::from_str(line).expect("JSON"));
    let has_text = |line: &Value| line["message"].as_str().is_some_and(|it| it.contains(text));
    lines.filter(has_text).collect()
}

#[tokio::test]
async fn the_audit_log_has_each_denial_and_each_broken_lock_once() {
    let mut pair = Pair::new();
    let (_, access) = write(&pair, &POLICY.replace("\"*\" = [", "\"*\" = [\"lock\", "));
    let path = pair.path().join("audit.log");
    let audit = format!("--audit={}", path.display());
    let identity = pair.ca.server(HOSTS[0]);
    pair.start(0, &identity, &["--alone", &access, &audit])
        .await;
    let Clients {
        billing,
        ops,
        stranger,
    } = clients(&pair);
    let odd = "x\u{1b}[2J\n\"<b>";
    assert_denied(&pair, &billing, &["lock", odd], "no right to `lock`");
    assert_denied(&pair, &stranger, &["lock", "x"], "knows no such client");

    let tls = ops.tls();
    let clerk = Clerk::builder(pair.addresses.join(",").parse().expect("a pair"));
    let clerk = clerk.tls(tls).connect().await.expect("it is let in");
    let guard = clerk.acquire("job").await.expect("it is free");
    let token = guard.token().to_string();
    let moved = path.with_extension("1");
    fs::rename(&path, &moved).expect("it is moved");
    let args = ["break", "job", "--token", &token, "--reason", odd];
    assert_answered(&pair, &ops, &args, 0);
    clerk.close().await;

    let is_written = async || path.exists() && !audited(&path, "broken").is_empty();
    wait_until("the broken lock is in the new log", TIMEOUT, is_written).await;
    let denied = audited(&moved, "denied");
    let told = denied
        .iter()
        .map(|it| (&it["identity"], &it["credentials"], &it["lock"]));
    let told: Vec<_> = told.collect();
    let unknown = (&Value::Null, &json!("stranger"), &Value::Null);
    assert_eq!(
        told,
        [
            (
                &json!("billing"),
                &json!("spiffe://corp/billing"),
                &json!(odd)
            ),
            unknown
        ]
    );
    let broken: Vec<_> = audited(&path, "broken")
        .into_iter()
        .filter(|it| it["identity"] == "ops")
        .collect();
    let [broken] = &broken[..] else {
        panic!("{broken:?}");
    };
    assert_eq!(broken["reason"], odd);
    assert_eq!(broken["token"].to_string(), token);
}

/// `/dev/full` is a disk without room.
#[tokio::test]
async fn an_unwritable_audit_log_blocks_no_request() {
    let mut pair = Pair::new();
    let (_, access) = write(&pair, POLICY);
    let identity = pair.ca.server(HOSTS[0]);
    let options = ["--alone", &access, "--audit=/dev/full"];
    pair.start(0, &identity, &options).await;
    let Clients {
        billing, stranger, ..
    } = clients(&pair);
    for _ in 0..3 {
        assert_denied(&pair, &stranger, &["lock", "x"], "knows no such client");
    }
    assert_answered(&pair, &billing, &["lock", "billing/a"], 0);
    pair.logs(0, "the audit log loses lines: No space left")
        .await;

    let (code, said) = pair.ends(1, &["--audit=/nowhere/audit.log"]).await;
    assert_eq!(code, Some(2), "{said}");
    assert!(said.contains("audit log to /nowhere/audit.log"), "{said}");
}

#[tokio::test]
async fn observers_and_watchers_see_only_what_the_current_policy_lets_them_look_at() {
    let (pair, clients) = start(POLICY).await;
    // The backup is listed first, so it relays the calls.
    let servers = format!("{},{}", pair.addresses[1], pair.addresses[0]);
    let clerk = Clerk::builder(servers.parse().expect("a pair")).tls(clients.billing.tls());
    let clerk = clerk.connect().await.expect("it is let in");
    let is_denied = |item| {
        matches!(
            item,
            Some(Err(InspectError::Unavailable(Unavailable::Denied(_))))
        )
    };
    assert!(is_denied(clerk.observe("secret").next().await));

    assert_eq!(clerk.lock("secret").await, Ok(true));
    let mut watch = clerk.watch("");
    assert_eq!(watch.changes_now().await, Ok(vec![]));
    assert_eq!(clerk.unlock("secret").await, Ok(true));
    assert_eq!(clerk.lock("secret").await, Ok(true));
    assert_eq!(clerk.lock("billing/a").await, Ok(true));
    let mut next = async || {
        let change = tokio::time::timeout(TIMEOUT, watch.next()).await;
        let change = change.expect("in time").expect("an answer");
        format!("{} {}", change.name, change.event.name())
    };
    assert_eq!(next().await, "billing/a locked");

    let mut observation = clerk.observe("billing/a");
    assert_eq!(observation.next().await, Some(Ok(vec![])));
    let policy = POLICY.replace("billing/*", "secret*");
    write(&pair, &policy);
    for server in [0, 1] {
        pair.reload(server, "have changed").await;
    }
    assert!(is_denied(observation.next().await));
    // `billing/a` is still held. If the watch reported an event for that lock, it would come first.
    assert_eq!(next().await, "secret locked");
}
