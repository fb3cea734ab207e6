//! Servers on loopback addresses, and the shell of their operator.

use std::process::Command;

use lockservice_test_support::launch::{Launch, TIMEOUT};
use lockservice_test_support::testbed::{Testbed, layer};
use serde_json::Value;

use crate::support::lockc::programs;
use crate::support::whole::wait_until_whole;

pub(super) const PAIR: &[&str] = &["127.0.0.1", "127.0.0.2"];
pub(super) const CLUSTER: &[&str] = &["127.0.0.1", "127.0.0.2", "127.0.0.3"];

pub(super) struct Site {
    testbed: Testbed,
    /// Further options of each server, with `HOST` in place of its host.
    pub(super) options: String,
    /// Commands that each shell runs first.
    pub(super) profile: &'static str,
}

layer!(Site);

impl Site {
    pub(super) async fn start(hosts: &[&str]) -> Self {
        let mut site = Self {
            testbed: Testbed::on_hosts(hosts),
            options: String::new(),
            profile: "",
        };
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

    pub(super) fn launch(&self, server: usize) -> Launch {
        let options = self.options.replace("HOST", self.host(server));
        self.lockd(server).args(options.split_whitespace())
    }

    pub(super) async fn start_one(&mut self, server: usize) {
        let lockd = self.launch(server);
        self.serve(server, lockd).await;
    }

    pub(super) async fn start_all(&mut self) {
        for server in 0..self.size() {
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
        shell.env("LOCK_SERVERS", self.list());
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

    pub(super) fn json(&self, script: &str) -> Value {
        serde_json::from_str(&self.sh(script)).expect("JSON")
    }
}
