//! A watch whose client's rights change.

use std::fs;

use lockservice::Clerk;
use lockservice::clerk::{InspectError, Unavailable, Watch};
use lockservice::testkit::wait_until;
use lockservice_test_support::testbed::Testbed;
use rustix::process::Signal;

use super::certificates::Identity;
use super::cluster::Cluster;
use super::pair::{HOSTS, Pair, TIMEOUT};

fn policy(visible: &str) -> String {
    format!(
        "[[identity]]\nname = 'app'\nsan = ['app']\nroles = ['app']\n\
         [role.app]\n'*' = ['lock']\n'kept/*' = ['look']\n'{visible}/*' = ['look']\n"
    )
}

async fn changes(watch: &mut Watch) -> Vec<String> {
    let changes = watch.changes_now().await.expect("an answer").into_iter();
    changes
        .map(|it| format!("{} {}", it.name, it.event.name()))
        .collect()
}

async fn reports_only_what_happened(testbed: &Testbed, app: &Identity, withdraw: impl Fn()) {
    let builder = Clerk::builder(testbed.addresses[0].parse().expect("an address"));
    let builder = builder.discovery(false).timeout(TIMEOUT).tls(app.tls());
    let clerk = builder.connect().await.expect("it is let in");
    for name in ["hidden/a", "kept/a", "kept/b"] {
        assert_eq!(clerk.lock(name).await, Ok(true));
    }
    let _held = clerk.acquire("hidden/b").await.expect("it is free");
    let mut watch = clerk.watch("");
    assert_eq!(changes(&mut watch).await.len(), 4);
    assert_eq!(clerk.unlock("kept/a").await, Ok(true));
    withdraw();
    testbed.signal(0, Signal::HUP);
    let is_denied = async || {
        let shown = clerk.show("hidden/a").await;
        matches!(
            shown,
            Err(InspectError::Unavailable(Unavailable::Denied(_)))
        )
    };
    wait_until("the new policy applies", TIMEOUT, is_denied).await;
    assert_eq!(changes(&mut watch).await, ["kept/a unlocked"]);
    assert_eq!(watch.gaps(), 1);
    assert_eq!(clerk.unlock("kept/b").await, Ok(true));
    assert_eq!(changes(&mut watch).await, ["kept/b unlocked"]);
}

#[tokio::test]
async fn a_lock_that_a_pair_hides_is_not_reported_as_free() {
    let mut pair = Pair::new();
    let path = pair.path().join("access.toml");
    let write = |visible| fs::write(&path, policy(visible)).expect("a file");
    write("hidden");
    let access = format!("--access={}", path.display());
    let server = pair.ca.server(HOSTS[0]);
    let app = pair.ca.client("app");
    pair.start(0, &server, &["--alone", &access]).await;
    reports_only_what_happened(&pair, &app, || write("other")).await;
}

#[tokio::test]
async fn a_lock_that_a_cluster_hides_is_not_reported_as_free() {
    let mut cluster = Cluster::new();
    let [access] = cluster.write_policy(&policy("hidden"));
    let servers = format!("--servers={}", cluster.list());
    let options = [access, servers, "--bootstrap".to_owned()];
    cluster.start_three(&options).await;
    let app = cluster.ca.client("app");
    cluster.wait_until_whole(Some(&app)).await;
    let withdraw = || drop(cluster.write_policy(&policy("other")));
    reports_only_what_happened(&cluster, &app, withdraw).await;
}
