//! Servers on loopback addresses, and the shell of their operator.

use std::fs;
use std::process::Command;

use lockservice_test_support::launch::{Launch, TIMEOUT};
use lockservice_test_support::testbed::{Testbed, layer};
use serde_json::Value;

use crate::support::lockc::programs;
use crate::support::program::{Ended, Program};
use crate::support::whole::wait_until_whole;

pub(super) const PAIR: &[&str] = &["127.0.0.1", "127.0.0.2"];
pub(super) const CLUSTER: &[&str] = &["127.0.0.1", "127.0.0.2", "127.0.0.3"];

/// Makes the later commands of a script those of an identity that may use only `app/*`.
pub(super) const AS_APP: &str = "export LOCK_TLS_CERT=tls/app.pem LOCK_TLS_KEY=tls/app-key.pem";

const AS_OPERATOR: &str =
    "export LOCK_TLS_CA=tls/ca.pem LOCK_TLS_CERT=tls/client.pem LOCK_TLS_KEY=tls/client-key.pem";

const SECURE: &str =
    "--tls-ca tls/ca.pem --tls-cert tls/HOST.pem --tls-key tls/HOST-key.pem --access access.toml";

const POLICY: &str = "
identity = [
    { name = 'ops', san = ['client'], roles = ['ops'] },
    { name = 'app', san = ['app'], roles = ['app'] },
    { name = 'saver', san = ['saver'], roles = ['saver'] },
]
role.ops = { admin = true, '*' = ['lock', 'look', 'break'] }
role.app = { 'app/*' = ['lock', 'look'] }
role.saver = { '*' = ['look'] }
";

pub(super) struct Site {
    testbed: Testbed,
    /// Further options of each server, with `HOST` in place of its host.
    pub(super) options: String,
    /// Commands that each shell runs first.
    pub(super) profile: &'static str,
}

layer!(Site);

impl Site {
    fn new(hosts: &[&str]) -> Self {
        Self {
            testbed: Testbed::on_hosts(hosts),
            options: String::new(),
            profile: "",
        }
    }

    pub(super) async fn start(hosts: &[&str]) -> Self {
        let mut site = Self::new(hosts);
        site.start_all().await;
        site.initialize().await;
        site
    }

    /// Starts servers with TLS and an access policy. Scripts run as the operator.
    pub(super) async fn start_secure(hosts: &[&str]) -> Self {
        let mut site = Self::new(hosts);
        site.sh("lockc cert init tls; lockc cert client tls app; lockc cert client tls saver");
        fs::write(site.path().join("access.toml"), POLICY).expect("a file");
        SECURE.clone_into(&mut site.options);
        site.profile = AS_OPERATOR;
        site.start_all().await;
        site.initialize().await;
        site
    }

    pub(super) async fn initialize(&self) {
        if self.size() != 2 {
            self.sh("lockc members init");
        }
        self.until_whole().await;
    }

    pub(super) fn host(&self, server: usize) -> &str {
        self.addresses[server].split_once(':').expect("a port").0
    }

    /// The address of a server on a host that no server has at first.
    pub(super) fn elsewhere(&self, server: usize) -> String {
        self.addresses[server].replace("127.0.0.", "127.0.1.")
    }

    /// Lists further servers, so that there is one on each host of [`CLUSTER`].
    pub(super) fn list_three(&mut self) {
        for host in CLUSTER.iter().skip(self.addresses.len()) {
            let address = self.addresses[0].replace(CLUSTER[0], host);
            self.addresses.push(address);
        }
    }

    fn options_of(&self, server: usize) -> String {
        self.options.replace("HOST", self.host(server))
    }

    pub(super) fn launch(&self, server: usize) -> Launch {
        let options = self.options_of(server);
        self.lockd(server).args(options.split_whitespace())
    }

    /// The command line of `lockd restore`, with the data directory and the options of a server.
    pub(super) fn restore_line(&self, server: usize, arguments: &str) -> String {
        let (address, options) = (&self.addresses[server], self.options_of(server));
        format!("lockd restore {arguments} --data-dir data{server} --listen {address} {options}")
    }

    /// Starts a server with an empty data directory, and adds it to the cluster.
    pub(super) async fn join(&mut self, server: usize) {
        self.start_one(server).await;
        self.sh(&format!("lockc members add {}", self.addresses[server]));
    }

    pub(super) async fn start_one(&mut self, server: usize) {
        let lockd = self.launch(server);
        self.serve(server, lockd).await;
    }

    pub(super) async fn start_all(&mut self) {
        for server in 0..self.addresses.len() {
            self.start_one(server).await;
        }
    }

    pub(super) async fn stop_all(&mut self) {
        for server in 0..self.size() {
            self.terminate(server).await;
        }
    }

    pub(super) async fn rolling_restart(&mut self) {
        for server in (0..self.size()).rev() {
            self.terminate(server).await;
            self.start_one(server).await;
            self.until_whole().await;
        }
    }

    pub(super) async fn until_whole(&self) {
        let status = async || self.json("lockc status --json || true");
        wait_until_whole(TIMEOUT, status).await;
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "the scripts need the caller's tools"
    )]
    pub(super) fn shell(&self, script: &str) -> Command {
        let path = std::env::var("PATH").unwrap_or_default();
        let mut shell = Command::new("sh");
        shell.current_dir(self.path()).env_clear();
        shell.env("PATH", format!("{}:{path}", programs().display()));
        shell.env("LOCK_SERVERS", self.addresses.join(","));
        shell.env("LOCK_TIMEOUT", "30s");
        shell.args(["-ec", &format!("{}\n{script}", self.profile)]);
        shell
    }

    /// Runs a script that must succeed, and returns its output.
    pub(super) fn sh(&self, script: &str) -> String {
        let mut shell = assert_cmd::Command::from_std(self.shell(script));
        let ran = shell.timeout(TIMEOUT).assert().success();
        String::from_utf8_lossy(&ran.get_output().stdout)
            .trim()
            .to_owned()
    }

    /// Starts a script in the background. Its last command should begin with `exec`.
    pub(super) fn background(&self, script: &str) -> Program {
        Program::start(self.shell(script).into())
    }

    /// Runs a script that must exit with `code`, and have each of `texts` on stderr.
    pub(super) async fn exits(&self, script: &str, code: i32, texts: &[&str]) -> Ended {
        let ended = self.background(script).ended().await;
        let has_texts = texts.iter().all(|it| ended.stderr.contains(it));
        assert!(
            ended.code == Some(code) && has_texts,
            "{script}: expected {code} and {texts:?}, found {ended:?}"
        );
        ended
    }

    /// A checksum of the names, modes, times and bytes of these files and directories.
    pub(super) fn checksum(&self, paths: &str) -> String {
        self.sh(&format!("ls -d {paths}; tar -cf - {paths} | cksum"))
    }

    pub(super) fn json(&self, script: &str) -> Value {
        serde_json::from_str(&self.sh(script)).expect("JSON")
    }
}
