//! A cluster of three with certificates.

use std::fs;

use assert_cmd::Command;
use lockservice_test_support::testbed::{Testbed, layer};
use serde_json::Value;

use super::certificates::{Ca, Identity};
use super::pair::TIMEOUT;
use super::torture::Torture;
use crate::support::whole::wait_until_whole;

/// The first three begin the cluster.
pub(super) const HOSTS: [&str; 5] = [
    "127.0.0.1",
    "127.0.0.2",
    "127.0.0.3",
    "127.0.0.4",
    "127.0.0.5",
];

pub(super) struct Cluster {
    testbed: Testbed,
    pub(super) ca: Ca,
}

layer!(Cluster);

impl Cluster {
    pub(super) fn new() -> Self {
        let testbed = Testbed::on_hosts(&HOSTS);
        let ca = Ca::new(testbed.path(), "ca");
        Self { testbed, ca }
    }

    /// Starts a member with the certificate of its host.
    pub(super) async fn start(&mut self, member: usize, options: &[String]) {
        let identity = self.ca.server(HOSTS[member]);
        self.start_as(member, &identity, options).await;
    }

    pub(super) async fn start_as(
        &mut self,
        member: usize,
        identity: &Identity,
        options: &[String],
    ) {
        let lockd = self.lockd(member).args(identity.options()).args(options);
        self.serve(member, lockd).await;
    }

    pub(super) async fn start_three(&mut self, options: &[String]) {
        for member in 0..3 {
            self.start(member, options).await;
        }
    }

    /// Writes an access policy, and returns the option that names it.
    pub(super) fn write_policy(&self, text: &str) -> [String; 1] {
        let policy = self.path().join("access.toml");
        fs::write(&policy, text).expect("a file");
        [format!("--access={}", policy.display())]
    }

    pub(super) fn lockc_as(&self, client: &Identity, args: &[&str]) -> Command {
        let mut lockc = self.lockc(args);
        lockc.args(client.options());
        lockc
    }

    /// Waits until all three serve. `client`: none for one without TLS.
    pub(super) async fn wait_until_whole(&self, client: Option<&Identity>) {
        let status = async || {
            let mut lockc = self.lockc(&["status", "--json"]);
            lockc.args(client.map_or_default(Identity::options));
            let output = lockc.output().expect("lockc runs").stdout;
            serde_json::from_slice::<Value>(&output).expect("JSON")
        };
        wait_until_whole(TIMEOUT, status).await;
    }
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_cluster_serves_and_elects_with_certificates() {
    let mut cluster = Cluster::new();
    let client = cluster.ca.client("app");
    cluster.start_three(&[]).await;
    cluster
        .lockc_as(&client, &["members", "init"])
        .assert()
        .code(0);
    cluster.lockc_as(&client, &["lock", "x"]).assert().code(0);
    // After this kill, one of the other members leads, or soon will.
    cluster.kill(0);
    cluster.lockc_as(&client, &["lock", "x"]).assert().code(1);

    // The two remaining members are no majority if one of them has an untrusted certificate.
    cluster.kill(1);
    let stranger = Ca::new(cluster.path(), "other").server(HOSTS[1]);
    let impostor = stranger.also_trusting(&cluster.ca);
    cluster.start_as(1, &impostor, &[]).await;
    let tries = ["--timeout", "3s", "lock", "y"];
    cluster.lockc_as(&client, &tries).assert().code(69);
    cluster.start(1, &[]).await;
    cluster.lockc_as(&client, &["lock", "x"]).assert().code(1);
}

/// The members themselves need no entry in the policy, also when one adds another.
#[tokio::test]
async fn only_an_administrator_changes_the_members() {
    let mut cluster = Cluster::new();
    let policy = "[[identity]]\nname = 'ops'\nsan = ['ops']\nroles = ['ops']\n\
                [role.ops]\nadmin = true\n'*' = ['lock']";
    let access = cluster.write_policy(policy);
    cluster.start_three(&access).await;
    let ops = cluster.ca.client("ops");
    let app = cluster.ca.client("app");
    cluster
        .lockc_as(&app, &["members", "init"])
        .assert()
        .code(77);
    cluster
        .lockc_as(&ops, &["members", "init"])
        .assert()
        .code(0);
    cluster
        .lockc_as(&app, &["members", "list"])
        .assert()
        .code(77);
    cluster.lockc_as(&ops, &["lock", "x"]).assert().code(0);

    cluster.start(3, &access).await;
    let add = ["members", "add", &cluster.addresses[3]];
    cluster.lockc_as(&app, &add).assert().code(77);
    cluster.lockc_as(&ops, &add).assert().code(0);
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_cluster_changes_to_tls_under_torture() {
    let mut cluster = Cluster::new();
    let client = cluster.ca.client("app");
    let identities: Vec<_> = HOSTS[..3]
        .iter()
        .map(|host| cluster.ca.server(host))
        .collect();
    for member in 0..3 {
        let lockd = cluster.lockd(member).args(["--tls=off"]);
        cluster.serve(member, lockd).await;
    }
    let servers = &cluster.addresses[..3].to_vec();
    cluster.lockc(&["members", "init"]).assert().code(0);
    let place = &cluster.path().to_owned();
    let mut tortures = vec![Torture::start(servers, place, None).await];
    for mode in ["allow", "prefer", "require"] {
        if mode == "require" {
            // The client without TLS ends before the servers require TLS.
            tortures.remove(0).end().await;
        }
        let options = [format!("--tls={mode}")];
        for (member, identity) in identities.iter().enumerate() {
            cluster.terminate(member).await;
            cluster.start_as(member, identity, &options).await;
            let with_tls = (mode != "allow").then_some(&client);
            cluster.wait_until_whole(with_tls).await;
        }
        if mode == "allow" {
            tortures.push(Torture::start(servers, place, Some(&client)).await);
        }
        tortures[0].is_served().await;
    }
    tortures.remove(0).end().await;
}

#[tokio::test]
async fn quotas_hold_across_a_change_of_the_leader() {
    let mut cluster = Cluster::new();
    let policy = "[[identity]]\nname = 'app'\nsan = ['app']\nroles = ['all']\n\
                [role.all]\nadmin = true\n'*' = ['lock']\n[quota.app]\nlocks = 1";
    let access = cluster.write_policy(policy);
    cluster.start_three(&access).await;
    let app = cluster.ca.client("app");
    cluster
        .lockc_as(&app, &["members", "init"])
        .assert()
        .code(0);
    cluster.lockc_as(&app, &["lock", "x"]).assert().code(0);
    cluster.lockc_as(&app, &["lock", "y"]).assert().code(69);
    // Member 0 has been the leader since the init.
    cluster.kill(0);
    cluster.lockc_as(&app, &["lock", "y"]).assert().code(69);
    cluster.lockc_as(&app, &["unlock", "x"]).assert().code(0);
    cluster.lockc_as(&app, &["lock", "y"]).assert().code(0);
}

#[tokio::test]
async fn a_bootstrap_that_tls_blocks_names_the_error_and_advises_no_init() {
    let mut cluster = Cluster::new();
    let servers = format!("--servers={}", cluster.list());
    let options = [servers, "--bootstrap".to_owned()];
    let foreign = Ca::new(cluster.path(), "other").server(HOSTS[2]);
    let identities = [
        cluster.ca.server(HOSTS[0]),
        cluster.ca.server(HOSTS[1]),
        foreign,
    ];
    for (member, identity) in identities.iter().enumerate() {
        cluster.start_as(member, identity, &options).await;
    }
    cluster.logs(0, "does not trust").await;
    // A member without `--bootstrap` starts later. Once that member has advised `members init`, the
    // same advice from member 0 would be overdue.
    cluster.start(3, &[]).await;
    cluster.logs(3, "members init").await;
    let log = cluster.log(0);
    assert!(!log.contains("members init"), "{log}");
}
