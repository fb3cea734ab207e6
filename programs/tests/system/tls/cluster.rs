//! A cluster of three with certificates.

use std::fs;
use std::path::{Path, PathBuf};

use assert_cmd::Command;
use lockservice::testkit::{Process, Reserved, wait_until};
use serde_json::Value;
use tempfile::TempDir;

use super::certificates::{Ca, Identity};
use super::pair::TIMEOUT;
use super::torture::Torture;

/// The first three begin the cluster.
pub(super) const HOSTS: [&str; 5] = [
    "127.0.0.1",
    "127.0.0.2",
    "127.0.0.3",
    "127.0.0.4",
    "127.0.0.5",
];

pub(super) struct Cluster {
    place: TempDir,
    pub(super) ca: Ca,
    pub(super) addresses: [String; 5],
    _port: Reserved,
}

impl Cluster {
    pub(super) fn new() -> Self {
        let place = tempfile::tempdir().expect("a directory");
        let port = Reserved::tcp().expect("a free port");
        let first = port.addr().to_string();
        Self {
            ca: Ca::new(place.path(), "ca"),
            place,
            addresses: HOSTS.map(|host| first.replace(HOSTS[0], host)),
            _port: port,
        }
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.place.path().join(name)
    }

    async fn start(&self, member: usize, identity: &Identity) -> Process {
        self.start_with(member, identity, &[]).await
    }

    /// Starts those that begin the cluster, each with a certificate of its own.
    pub(super) async fn start_three(&self, options: &[String]) -> Vec<Process> {
        let mut members = vec![];
        for (member, host) in HOSTS.into_iter().take(3).enumerate() {
            let identity = self.ca.server(host);
            members.push(self.start_with(member, &identity, options).await);
        }
        members
    }

    /// Writes an access policy, and returns the option that names it.
    pub(super) fn write_policy(&self, text: &str) -> [String; 1] {
        let policy = self.path("access.toml");
        fs::write(&policy, text).expect("a file");
        [format!("--access={}", policy.display())]
    }

    /// Ends a member, which hands over first, and starts it again.
    async fn restart(&self, member: usize, process: &mut Process, options: &[String]) {
        process.terminate();
        process.wait(TIMEOUT).await;
        *process = self.run(member, options).await;
    }

    pub(super) async fn start_with(
        &self,
        member: usize,
        identity: &Identity,
        options: &[String],
    ) -> Process {
        let options = [&identity.options(), options].concat();
        self.run(member, &options).await
    }

    async fn run(&self, member: usize, options: &[String]) -> Process {
        let data = self.path(&format!("data{member}")).display().to_string();
        let log = self.path(&format!("{member}.log"));
        let lockd = Path::new(env!("CARGO_BIN_EXE_lockd"));
        let args = [
            "member",
            "--data-dir",
            &data,
            "--listen",
            &self.addresses[member],
        ];
        let args = args
            .map(str::to_owned)
            .into_iter()
            .chain(options.iter().cloned());
        let process = Process::start(HOSTS[member], lockd, args, log).expect("lockd starts");
        let listens = async || process.log().contains("listens on");
        wait_until("the member listens", TIMEOUT, listens).await;
        process
    }

    pub(super) fn lockc(&self, client: &Identity, args: &[&str]) -> Command {
        let mut lockc = self.lockc_without_tls(args);
        lockc.args(client.options());
        lockc
    }

    fn lockc_without_tls(&self, args: &[&str]) -> Command {
        let mut lockc = Command::new(env!("CARGO_BIN_EXE_lockc"));
        lockc.timeout(TIMEOUT).env_clear();
        lockc.env("LOCK_SERVERS", self.addresses[..3].join(","));
        lockc.args(args);
        lockc
    }

    /// Waits until all three serve. `client`: none for one without TLS.
    pub(super) async fn wait_until_whole(&self, client: Option<&Identity>) {
        let args = ["status", "--json"];
        let is_whole = async || {
            let mut lockc = match client {
                Some(client) => self.lockc(client, &args),
                None => self.lockc_without_tls(&args),
            };
            let output = lockc.output().expect("lockc runs").stdout;
            let status: Value = serde_json::from_slice(&output).expect("JSON");
            status["whole"] == true
        };
        wait_until("the cluster is whole", TIMEOUT, is_whole).await;
    }
}

#[tokio::test]
async fn a_cluster_serves_and_elects_with_certificates() {
    let cluster = Cluster::new();
    let client = cluster.ca.client("app");
    let mut members = cluster.start_three(&[]).await;
    cluster
        .lockc(&client, &["members", "init"])
        .assert()
        .code(0);
    cluster.lockc(&client, &["lock", "x"]).assert().code(0);
    // One of the others leads, or soon does.
    drop(members.remove(0));
    cluster.lockc(&client, &["lock", "x"]).assert().code(1);

    // Two cannot go on when one of them is an impostor.
    drop(members.remove(0));
    let stranger = Ca::new(cluster.place.path(), "other").server(HOSTS[1]);
    let impostor = cluster.start(1, &stranger.trusting(&cluster.ca)).await;
    let tries = ["--timeout", "3s", "lock", "y"];
    cluster.lockc(&client, &tries).assert().code(69);
    drop(impostor);
    members.push(cluster.start(1, &cluster.ca.server(HOSTS[1])).await);
    cluster.lockc(&client, &["lock", "x"]).assert().code(1);
}

/// The members themselves need no entry in the policy, also when one adds another.
#[tokio::test]
async fn only_an_administrator_changes_the_members() {
    let cluster = Cluster::new();
    let policy = "[[identity]]\nname = 'ops'\nsan = ['ops']\nroles = ['ops']\n\
                [role.ops]\nadmin = true\n'*' = ['lock']";
    let access = cluster.write_policy(policy);
    let mut members = cluster.start_three(&access).await;
    let (ops, app) = (cluster.ca.client("ops"), cluster.ca.client("app"));
    cluster.lockc(&app, &["members", "init"]).assert().code(77);
    cluster.lockc(&ops, &["members", "init"]).assert().code(0);
    cluster.lockc(&app, &["members", "list"]).assert().code(77);
    cluster.lockc(&ops, &["lock", "x"]).assert().code(0);

    let fourth = cluster.ca.server(HOSTS[3]);
    members.push(cluster.start_with(3, &fourth, &access).await);
    let add = ["members", "add", &cluster.addresses[3]];
    cluster.lockc(&app, &add).assert().code(77);
    cluster.lockc(&ops, &add).assert().code(0);
}

#[tokio::test]
async fn a_cluster_changes_to_tls_under_torture() {
    let cluster = Cluster::new();
    let client = cluster.ca.client("app");
    let identities: Vec<_> = HOSTS[..3]
        .iter()
        .map(|host| cluster.ca.server(host))
        .collect();
    let mut members = vec![];
    for member in 0..3 {
        members.push(cluster.run(member, &["--tls=off".to_owned()]).await);
    }
    let servers = &cluster.addresses[..3];
    cluster
        .lockc_without_tls(&["members", "init"])
        .assert()
        .code(0);
    let place = cluster.place.path();
    let mut tortures = vec![Torture::start(servers, place, None).await];
    for mode in ["allow", "prefer", "require"] {
        if mode == "require" {
            // Nobody without TLS is left.
            tortures.remove(0).end().await;
        }
        for (member, process) in members.iter_mut().enumerate() {
            let options = [identities[member].options(), vec![format!("--tls={mode}")]].concat();
            cluster.restart(member, process, &options).await;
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
async fn case_44_quotas_hold_across_a_change_of_the_leader() {
    let cluster = Cluster::new();
    let policy = "[[identity]]\nname = 'app'\nsan = ['app']\nroles = ['all']\n\
                [role.all]\nadmin = true\n'*' = ['lock']\n[quota.app]\nlocks = 1";
    let access = cluster.write_policy(policy);
    let mut members = cluster.start_three(&access).await;
    let app = cluster.ca.client("app");
    cluster.lockc(&app, &["members", "init"]).assert().code(0);
    cluster.lockc(&app, &["lock", "x"]).assert().code(0);
    cluster.lockc(&app, &["lock", "y"]).assert().code(69);
    // The one that has led from the beginning.
    drop(members.remove(0));
    cluster.lockc(&app, &["lock", "y"]).assert().code(69);
    cluster.lockc(&app, &["unlock", "x"]).assert().code(0);
    cluster.lockc(&app, &["lock", "y"]).assert().code(0);
}

#[tokio::test]
async fn a_bootstrap_that_tls_blocks_names_the_error_and_advises_no_init() {
    let cluster = Cluster::new();
    let servers = format!("--servers={}", cluster.addresses[..3].join(","));
    let options = [servers, "--bootstrap".to_owned()];
    let foreign = Ca::new(cluster.place.path(), "other").server(HOSTS[2]);
    let identities = [
        cluster.ca.server(HOSTS[0]),
        cluster.ca.server(HOSTS[1]),
        foreign,
    ];
    let mut members = vec![];
    for (member, identity) in identities.iter().enumerate() {
        members.push(cluster.start_with(member, identity, &options).await);
    }
    let is_named = async || members[0].log().contains("does not trust");
    wait_until("the error is named", TIMEOUT, is_named).await;
    // A member without the option starts later, so its advice is due later.
    let plain = cluster.start(3, &cluster.ca.server(HOSTS[3])).await;
    let advises = async || plain.log().contains("members init");
    wait_until("the advice is due", TIMEOUT, advises).await;
    let log = members[0].log();
    assert!(!log.contains("members init"), "{log}");
}
