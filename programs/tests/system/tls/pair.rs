//! A pair whose servers have certificates of their own.

use std::collections::BTreeMap;
use std::sync::Mutex;

use lockservice::testkit::wait_until;
use lockservice_test_support::testbed::{Testbed, layer};
use rustix::process::Signal;
use serde_json::Value;

use super::certificates::{Ca, Identity};
use crate::support::whole::wait_until_whole;
pub(crate) use lockservice_test_support::launch::TIMEOUT;

/// Each server has a host of its own.
pub(crate) const HOSTS: [&str; 2] = ["127.0.0.1", "127.0.0.2"];

pub(crate) struct Pair {
    testbed: Testbed,
    pub(crate) ca: Ca,
    /// The length of each log after the last `reload`, by process id.
    reloaded_at: Mutex<BTreeMap<u32, usize>>,
}

layer!(Pair);

impl Pair {
    /// None of them runs yet.
    pub(crate) fn new() -> Self {
        let testbed = Testbed::on_hosts(&HOSTS);
        let ca = Ca::new(testbed.path(), "ca");
        Self {
            testbed,
            ca,
            reloaded_at: Mutex::default(),
        }
    }

    /// The primary runs without its backup.
    pub(crate) async fn alone() -> Self {
        let mut pair = Self::new();
        let identity = pair.ca.server(HOSTS[0]);
        pair.start(0, &identity, &["--alone"]).await;
        pair
    }

    /// Both run.
    pub(crate) async fn whole() -> Self {
        let mut pair = Self::new();
        for (server, host) in HOSTS.into_iter().enumerate() {
            let identity = pair.ca.server(host);
            pair.start(server, &identity, &[]).await;
        }
        let client = pair.ca.client("status");
        pair.wait_until_whole(Some(&client)).await;
        pair
    }

    /// Starts a server again, with a certificate.
    pub(crate) async fn start(&mut self, server: usize, identity: &Identity, options: &[&str]) {
        let lockd = self.lockd(server).args(identity.options()).args(options);
        self.serve(server, lockd).await;
    }

    /// Starts a server again, with these options alone.
    pub(crate) async fn start_with(&mut self, server: usize, options: &[&str]) {
        let lockd = self.lockd(server).args(options);
        self.serve(server, lockd).await;
    }

    /// Runs a server that exits by itself. Returns its exit code and its log.
    pub(crate) async fn ends(&self, server: usize, options: &[&str]) -> (Option<i32>, String) {
        self.lockd(server).args(options).run(self.path()).await
    }

    /// Sends SIGHUP, and waits until the server has obeyed it. It must have said `result` since the
    /// last call, but perhaps before the signal, as it also reads its files at intervals.
    pub(crate) async fn reload(&self, server: usize, result: &str) {
        let id = self.process(server).id();
        let reloaded_at = || self.reloaded_at.lock().expect("no test panicked with it");
        let from = reloaded_at().get(&id).copied().unwrap_or(0);
        self.signal(server, Signal::HUP);
        wait_until(result, TIMEOUT, async || {
            let said = &self.log(server)[from..];
            said.contains("SIGHUP: the files") && said.contains(result)
        })
        .await;
        reloaded_at().insert(id, self.log(server).len());
    }

    /// Locks `name` as a client with this certificate. Returns the exit code and what it says.
    pub(crate) fn lock(&self, client: &Identity, name: &str) -> (Option<i32>, String) {
        let output = self
            .lockc(&["--timeout", "500ms", "lock", name])
            .args(client.options())
            .output()
            .expect("lockc runs");
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        (output.status.code(), said)
    }

    /// Connects to the first server once. Returns what the client prints if that fails.
    pub(crate) fn connect(&self, client: &Identity) -> Result<(), String> {
        let mut lockc = self.lockc(&["health", &self.addresses[0]]);
        let output = lockc.args(client.options()).output().expect("lockc runs");
        match output.status.code() {
            Some(0 | 1) => Ok(()),
            _ => Err(String::from_utf8_lossy(&output.stderr).into_owned()),
        }
    }

    /// Waits until both serve. `client`: none for one without TLS.
    pub(crate) async fn wait_until_whole(&self, client: Option<&Identity>) {
        wait_until_whole(TIMEOUT, async || self.status(client)).await;
    }

    /// Waits until TLS keeps the first server from the second.
    pub(crate) async fn wait_until_apart(&self, client: &Identity) {
        let is_apart = async || {
            let status = self.status(Some(client));
            let obstacle = status["servers"][0]["obstacle"].as_str();
            obstacle.is_some_and(|why| why.starts_with("the TLS handshake failed"))
        };
        wait_until("TLS fails between the two", TIMEOUT, is_apart).await;
    }

    /// What `lockc status` says. `client`: none for one without TLS.
    pub(crate) fn status(&self, client: Option<&Identity>) -> Value {
        let options = client.map_or_default(Identity::options);
        let args = ["--timeout", "300ms", "status", "--json"];
        let output = self.lockc(&args).args(&options).output();
        serde_json::from_slice(&output.expect("lockc runs").stdout).expect("JSON")
    }
}
