//! The fixture for `lockd` processes: starts, signals and restarts them, and reads their logs.
//!
//! A suite adds what is special to it, such as certificates or proxies, in a [`layer`].

use std::collections::BTreeMap;
use std::path::{self, Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use lockservice::clerk::{self, ServerReport};
use lockservice::testkit::{Process, Reserved};
use lockservice::{Clerk, Network, Servers, SystemNetwork};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::launch::{Launch, TIMEOUT, programs, succeed, wait_for_log};
use super::wait::Verdict;

/// The servers of a pair or a cluster, by their index, and a working directory for all programs.
pub struct Testbed {
    /// Two are a pair. Otherwise the first three are a cluster, and the others are spare.
    pub addresses: Vec<String>,
    /// The latest process of each server, which may have exited. Dropped before the directory.
    processes: BTreeMap<usize, Process>,
    /// How each of these was started.
    launches: BTreeMap<usize, Launch>,
    /// The directory of `lockd` and `lockc`.
    programs: PathBuf,
    dir: Box<dyn AsRef<Path> + Send + Sync>,
    port: Option<Reserved>,
}

/// Gives a suite's fixture the methods of its field `testbed`.
#[macro_export]
macro_rules! layer {
    ($fixture:ty) => {
        impl std::ops::Deref for $fixture {
            type Target = Testbed;

            fn deref(&self) -> &Testbed {
                &self.testbed
            }
        }

        impl std::ops::DerefMut for $fixture {
            fn deref_mut(&mut self) -> &mut Testbed {
                &mut self.testbed
            }
        }
    };
}
pub use layer;

impl Testbed {
    /// Prepares servers at these addresses. None runs yet.
    pub fn at(addresses: &[&str]) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let mut testbed = Self::new(&programs(), dir);
        testbed.addresses = addresses.iter().map(|&it| it.to_owned()).collect();
        testbed
    }

    /// Prepares to run the programs of any build in `dir`, which may be temporary or outlive the
    /// testbed. It has no addresses yet.
    pub fn new(programs: &Path, dir: impl AsRef<Path> + Send + Sync + 'static) -> Self {
        Self {
            addresses: Vec::new(),
            processes: BTreeMap::new(),
            launches: BTreeMap::new(),
            programs: path::absolute(programs).expect("a path"),
            dir: Box::new(dir),
            port: None,
        }
    }

    /// Prepares servers on Unix sockets with these names.
    pub fn on_sockets(names: &[&str]) -> Self {
        let mut testbed = Self::at(&[]);
        testbed.addresses = names.iter().map(|name| testbed.socket(name)).collect();
        testbed
    }

    /// Prepares servers on one port of these loopback addresses.
    pub fn on_hosts(hosts: &[&str]) -> Self {
        let mut testbed = Self::at(&[]);
        let port = Reserved::tcp().expect("a free port");
        let address = |host: &&str| port.addr().to_string().replace("127.0.0.1", host);
        testbed.addresses = hosts.iter().map(address).collect();
        testbed.port = Some(port);
        testbed
    }

    pub fn path(&self) -> &Path {
        (*self.dir).as_ref()
    }

    /// The address of a Unix socket in the directory.
    pub fn socket(&self, name: &str) -> String {
        format!("unix:{}/{name}", self.path().display())
    }

    pub fn data_dir(&self, server: usize) -> PathBuf {
        self.path().join(format!("data{server}"))
    }

    /// The number of servers, without the spare ones.
    pub fn size(&self) -> usize {
        self.addresses.len().min(3)
    }

    /// The value of `--servers`.
    pub fn list(&self) -> String {
        self.addresses[..self.size()].join(",")
    }

    pub fn servers(&self) -> Servers {
        self.list().parse().expect("a list")
    }

    /// The usual command line of a server.
    pub fn lockd(&self, server: usize) -> Launch {
        if self.size() == 2 {
            let role = ["primary", "backup"][server];
            Launch::new(&self.programs.join("lockd")).args([role, "--servers", &self.list()])
        } else {
            self.member(server, &self.addresses[server])
        }
    }

    /// The command line of a member with the data of `server`, at any address.
    pub fn member(&self, server: usize, address: &str) -> Launch {
        let data_dir = self.data_dir(server).display().to_string();
        let lockd = Launch::new(&self.programs.join("lockd"));
        lockd.args(["member", "--data-dir", &data_dir, "--listen", address])
    }

    /// The command line of a server that needs no `lockc members init`.
    pub fn bootstrapping(&self, server: usize) -> Launch {
        match self.size() {
            2 => self.lockd(server),
            _ => self
                .lockd(server)
                .args(["--bootstrap", "--servers", &self.list()]),
        }
    }

    /// A log that all processes of a server can share, for [`Launch::log_to`].
    pub fn log_file(&self, server: usize) -> PathBuf {
        self.path().join(format!("lockd-{server}.log"))
    }

    /// Creates a CA in `tls/`, and certificates for each server's host and for `client`.
    pub async fn init_tls(&self) -> Verdict {
        succeed(self.lockc_command(&["cert", "init", "tls"])).await
    }

    /// The options of `lockd` or `lockc` for a certificate of [`Self::init_tls`].
    pub fn tls_options(&self, name: &str) -> [String; 3] {
        let dir = self.path().display();
        [
            format!("--tls-cert={dir}/tls/{name}.pem"),
            format!("--tls-key={dir}/tls/{name}-key.pem"),
            format!("--tls-ca={dir}/tls/ca.pem"),
        ]
    }

    /// Kills the previous process of a server, if any, and starts a new one.
    pub fn spawn(&mut self, server: usize, launch: Launch) {
        self.processes.remove(&server);
        self.launches.insert(server, launch.clone());
        self.processes.insert(server, launch.spawn(self.path()));
    }

    /// Spawns a server again, with its latest command line.
    pub fn respawn(&mut self, server: usize) {
        self.spawn(server, self.launches[&server].clone());
    }

    /// Spawns a server, and waits until it listens.
    pub async fn serve(&mut self, server: usize, launch: Launch) {
        self.spawn(server, launch);
        self.logs(server, "listens on").await;
    }

    pub fn process(&self, server: usize) -> &Process {
        self.processes.get(&server).expect("it was started")
    }

    pub fn process_mut(&mut self, server: usize) -> &mut Process {
        self.processes.get_mut(&server).expect("it was started")
    }

    pub fn is_running(&mut self, server: usize) -> bool {
        let process = self.processes.get_mut(&server);
        process.is_some_and(|process| process.status().is_none())
    }

    /// Checks that no server has exited or panicked.
    pub fn assert_alive(&mut self) {
        for (server, process) in &mut self.processes {
            assert_eq!(process.status(), None, "server {server} has exited");
            assert!(!process.log().contains("panicked"), "server {server}");
        }
    }

    pub fn log(&self, server: usize) -> String {
        self.process(server).log()
    }

    /// Waits until a server has logged `text`.
    pub async fn logs(&self, server: usize, text: &str) {
        wait_for_log(self.process(server), text).await;
    }

    pub fn signal(&self, server: usize, signal: Signal) {
        let pid = Pid::from_raw(self.process(server).id().cast_signed());
        kill_process(pid.expect("not zero"), signal).expect("the server runs");
    }

    pub fn kill(&mut self, server: usize) {
        self.process_mut(server).kill();
    }

    /// Pauses all servers before it kills any, so that none sees another one fail.
    pub fn kill_all(&mut self) {
        for process in self.processes.values_mut() {
            if process.status().is_none() {
                process.stop();
            }
        }
        for process in self.processes.values_mut() {
            process.kill();
        }
    }

    /// Shuts a server down by `SIGTERM`, and checks that it exits with 0.
    pub async fn terminate(&mut self, server: usize) {
        let process = self.process_mut(server);
        process.terminate();
        assert_eq!(process.wait(TIMEOUT).await.code(), Some(0));
    }

    /// `lockc` for these servers, for a test that runs it in the background.
    pub fn lockc_command(&self, args: &[&str]) -> Command {
        let mut lockc = Command::new(self.programs.join("lockc"));
        lockc.env_clear().env("LOCK_SERVERS", self.list());
        lockc.current_dir(self.path()).args(args);
        lockc
    }

    /// `lockc` for these servers, with a timeout.
    pub fn lockc(&self, args: &[&str]) -> assert_cmd::Command {
        let mut lockc = assert_cmd::Command::from_std(self.lockc_command(args));
        lockc.timeout(TIMEOUT);
        lockc
    }

    /// Runs `lockc`, and parses its output.
    pub fn lockc_json(&self, args: &[&str]) -> Value {
        let output = self.lockc(args).output().expect("lockc runs");
        serde_json::from_slice(&output.stdout).expect("lockc prints JSON")
    }

    pub fn status(&self) -> Value {
        self.lockc_json(&["--timeout", "500ms", "status", "--json"])
    }

    pub fn wait_for_status(&self, what: &str, condition: impl Fn(&Value) -> bool) -> Value {
        poll(what, || self.status(), condition)
    }

    pub fn wait_until_whole(&self) {
        self.wait_for_status("the servers are whole", |status| status["whole"] == true);
    }

    pub async fn clerk(&self) -> Clerk {
        let clerk = Clerk::connect(self.servers()).await;
        clerk.expect("a server replies")
    }

    /// Asks each server for its status, without blocking the runtime.
    pub async fn reports(&self, timeout: Duration) -> Vec<ServerReport> {
        let network: Arc<dyn Network> = Arc::new(SystemNetwork::default());
        clerk::status(&network, &self.servers(), timeout).await
    }
}

/// Repeats `fetch` until its result meets the condition, and returns that result.
pub fn poll(what: &str, fetch: impl Fn() -> Value, condition: impl Fn(&Value) -> bool) -> Value {
    let start = Instant::now();
    loop {
        let value = fetch();
        if condition(&value) {
            return value;
        }
        assert!(start.elapsed() < TIMEOUT, "waiting until {what}: {value}");
        // Each fetch starts a process, so without a pause the loop would use a whole core.
        std::thread::park_timeout((start.elapsed() / 4).min(Duration::from_millis(200)));
    }
}
