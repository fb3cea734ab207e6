//! A pair whose servers have certificates of their own.

use std::path::Path;
use std::time::Duration;

use assert_cmd::Command;
use lockservice::testkit::{Process, Reserved, wait_until};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;

use super::certificates::{Ca, Identity};

/// Far longer than anything here takes, even on a busy machine.
pub(crate) const TIMEOUT: Duration = Duration::from_mins(1);

/// Each server has a host of its own.
pub(crate) const HOSTS: [&str; 2] = ["127.0.0.1", "127.0.0.2"];

pub(crate) struct Pair {
    place: TempDir,
    pub(crate) ca: Ca,
    pub(crate) addresses: [String; 2],
    servers: [Option<Process>; 2],
    started: usize,
    _port: Reserved,
}

impl Pair {
    /// None of them runs yet.
    pub(crate) fn new() -> Self {
        let place = tempfile::tempdir().expect("a directory");
        let ca = Ca::new(place.path(), "ca");
        let port = Reserved::tcp().expect("a free port");
        let first = port.addr().to_string();
        let second = first.replace(HOSTS[0], HOSTS[1]);
        Self {
            place,
            ca,
            addresses: [first, second],
            servers: [None, None],
            started: 0,
            _port: port,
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

    pub(crate) fn path(&self) -> &Path {
        self.place.path()
    }

    /// Starts a server again, with a certificate.
    pub(crate) async fn start(&mut self, server: usize, identity: &Identity, options: &[&str]) {
        let identity = identity.options();
        let identity: Vec<_> = identity.iter().map(String::as_str).collect();
        self.start_with(server, &[&identity, options].concat())
            .await;
    }

    /// Starts a server again, with these options alone.
    pub(crate) async fn start_with(&mut self, server: usize, options: &[&str]) {
        self.servers[server] = None;
        let process = self.run(server, options);
        let listens = async || process.log().contains("listens on");
        wait_until("the server listens", TIMEOUT, listens).await;
        self.servers[server] = Some(process);
    }

    pub(crate) const fn is_running(&self, server: usize) -> bool {
        self.servers[server].is_some()
    }

    /// Stops a server, which hands over to the other.
    pub(crate) async fn terminate(&mut self, server: usize) {
        let mut process = self.servers[server].take().expect("it runs");
        process.terminate();
        let status = process.wait(TIMEOUT).await;
        assert!(status.success(), "{status}");
    }

    /// Starts a server that ends by itself. Returns its exit code and what it says.
    pub(crate) async fn try_start(
        &mut self,
        server: usize,
        identity: &Identity,
    ) -> (Option<i32>, String) {
        let options = identity.options();
        let options: Vec<_> = options.iter().map(String::as_str).collect();
        self.ends(server, &options).await
    }

    /// The same, with these options alone.
    pub(crate) async fn ends(&mut self, server: usize, options: &[&str]) -> (Option<i32>, String) {
        let mut process = self.run(server, options);
        let status = process.wait(TIMEOUT).await;
        (status.code(), process.log())
    }

    fn run(&mut self, server: usize, options: &[&str]) -> Process {
        self.started += 1;
        let log = self.path().join(format!("{}.log", self.started));
        let role = ["primary", "backup"][server];
        let servers = self.addresses.join(",");
        let args = [&["--servers", &servers, role], options].concat();
        let lockd = Path::new(env!("CARGO_BIN_EXE_lockd"));
        Process::start(role, lockd, args, log).expect("lockd starts")
    }

    pub(crate) fn server(&self, server: usize) -> &Process {
        self.servers[server].as_ref().expect("it runs")
    }

    /// Waits until a server has logged `text`.
    pub(crate) async fn logs(&self, server: usize, text: &str) {
        let has_logged = async || self.server(server).log().contains(text);
        wait_until(&format!("a log of `{text}`"), TIMEOUT, has_logged).await;
    }

    /// Has a server read its files again, and waits until it has said `result` once more.
    pub(crate) async fn reload(&self, server: usize, result: &str) {
        let process = self.server(server);
        let count = || process.log().matches(result).count();
        let before = count();
        let pid = Pid::from_raw(process.id().try_into().expect("a process id"));
        kill_process(pid.expect("not zero"), Signal::HUP).expect("it runs");
        wait_until(result, TIMEOUT, async || count() > before).await;
    }

    pub(crate) fn lockc(&self, args: &[&str]) -> Command {
        let mut lockc = Command::new(env!("CARGO_BIN_EXE_lockc"));
        lockc.timeout(TIMEOUT).env_clear();
        lockc.args(["--servers", &self.addresses.join(",")]);
        lockc.args(args);
        lockc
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
        let is_whole = |status: &Value| status["whole"] == true;
        self.wait_for("the pair is whole", client, is_whole).await;
    }

    /// Waits until TLS keeps the first server from the second.
    pub(crate) async fn wait_until_apart(&self, client: &Identity) {
        let is_apart = |status: &Value| {
            let obstacle = status["servers"][0]["obstacle"].as_str();
            obstacle.is_some_and(|why| why.starts_with("the TLS handshake failed"))
        };
        self.wait_for("TLS fails between the two", Some(client), is_apart)
            .await;
    }

    async fn wait_for(
        &self,
        what: &str,
        client: Option<&Identity>,
        is_so: impl Fn(&Value) -> bool,
    ) {
        wait_until(what, TIMEOUT, async || is_so(&self.status(client))).await;
    }

    /// What `lockc status` says. `client`: none for one without TLS.
    pub(crate) fn status(&self, client: Option<&Identity>) -> Value {
        let options = client.map(Identity::options).unwrap_or_default();
        let args = ["--timeout", "300ms", "status", "--json"];
        let output = self.lockc(&args).args(&options).output();
        serde_json::from_slice(&output.expect("lockc runs").stdout).expect("JSON")
    }
}
