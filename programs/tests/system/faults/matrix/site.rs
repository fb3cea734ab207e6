//! A pair or a cluster of processes, and the faults that can befall it.
//!
//! Addresses are relative paths, and each process has a working directory with links of these
//! names. So the path from any process to any server can lead through a proxy of its own.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Output;

use lockservice::testkit::{Process, Proxy, wait_until};
use lockservice_test_support::http::Request;
use lockservice_test_support::launch::Launch;
use lockservice_test_support::testbed::Testbed;
use serde_json::Value;
use tokio::process::Command;
use tokio::time::timeout;

use crate::support::group::TIMEOUT;
use crate::support::whole::wait_until_whole;

/// The socket of each server, and then those to which they move.
const SOCKETS: [&str; 6] = ["a", "b", "c", "x", "y", "z"];

/// The number of the directory in which clients run.
const CLIENT: usize = 3;

/// A server, by its role before the fault. A pair has the first two.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Who {
    Leader,
    Follower,
    Third,
}

/// What runs, and what it needs for the fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Setup {
    Pair,
    PairWithProxies,
    Cluster,
    ClusterWithProxies,
    ClusterWithFaultyDisks,
}

#[derive(Default, Clone)]
struct Server {
    is_hung: bool,
    /// Its id before the fault, if it is a member.
    id: String,
}

pub(super) struct Site {
    setup: Setup,
    testbed: Testbed,
    servers: Vec<Server>,
    /// The number of the leader.
    leader: usize,
    /// By who dials, and whom.
    proxies: BTreeMap<(usize, usize), Proxy>,
}

impl Site {
    /// Starts all servers, and waits until they are whole.
    pub(super) async fn start(setup: Setup) -> Self {
        let is_pair = matches!(setup, Setup::Pair | Setup::PairWithProxies);
        let addresses = &["unix:a", "unix:b", "unix:c"][..if is_pair { 2 } else { 3 }];
        let mut site = Self {
            setup,
            testbed: Testbed::at(addresses),
            servers: vec![Server::default(); addresses.len()],
            leader: 0,
            proxies: BTreeMap::new(),
        };
        site.wire().await;
        if setup == Setup::ClusterWithFaultyDisks {
            let source = include_str!("faulty_disk.c");
            fs::write(site.path("disk.c"), source).expect("it is written");
            site.run("cc -shared -fPIC -o ../disk.so ../disk.c").await;
        }
        site.start_all().await;
        if !is_pair {
            site.succeed("members init").await;
        }
        let status = wait_until_whole(TIMEOUT, async || site.status().await).await;
        for (number, server) in site.servers.iter_mut().enumerate() {
            let told = &status["servers"][number];
            let id = told["member"]["id"].as_str();
            server.id = id.map_or_default(str::to_owned);
            if told["role"] == "leader" || told["role"] == "primary" {
                site.leader = number;
            }
        }
        site
    }

    async fn wire(&mut self) {
        let has_proxies = [Setup::PairWithProxies, Setup::ClusterWithProxies].contains(&self.setup);
        for from in 0..=CLIENT {
            let home = self.path(from);
            fs::create_dir(&home).expect("a directory");
            for (to, socket) in SOCKETS.into_iter().enumerate() {
                let mut target = self.path(socket);
                if has_proxies && from != to && from.max(to) < self.servers.len() {
                    let upstream = format!("unix:{}", target.display());
                    let proxy = Proxy::start(upstream.parse().expect("an address")).await;
                    let proxy = proxy.expect("a proxy");
                    target = proxy.addr().to_string()["unix:".len()..].into();
                    self.proxies.insert((from, to), proxy);
                }
                symlink(target, home.join(socket)).expect("a link");
            }
        }
    }

    pub(super) fn path(&self, name: impl Display) -> PathBuf {
        self.testbed.path().join(name.to_string())
    }

    pub(super) fn everyone(&self) -> &'static [Who] {
        &[Who::Leader, Who::Follower, Who::Third][..self.servers.len()]
    }

    /// The place of a server in the list.
    pub(super) fn number(&self, who: Who) -> usize {
        (self.leader + who as usize) % self.servers.len()
    }

    fn server(&mut self, who: Who) -> &mut Server {
        let number = self.number(who);
        &mut self.servers[number]
    }

    pub(super) fn process(&mut self, who: Who) -> &mut Process {
        self.testbed.process_mut(self.number(who))
    }

    pub(super) fn address(&self, who: Who) -> String {
        self.testbed.addresses[self.number(who)].clone()
    }

    fn socket(&self, who: Who) -> &str {
        &self.testbed.addresses[self.number(who)]["unix:".len()..]
    }

    /// The value of `--servers`.
    pub(super) fn list(&self) -> String {
        self.testbed.list()
    }

    pub(super) fn data(&self, who: Who) -> PathBuf {
        self.path(self.number(who)).join("data")
    }

    /// What all processes of a server have logged.
    pub(super) fn log(&self, who: Who) -> String {
        let log = self.path(self.number(who)).join("log");
        fs::read_to_string(log).unwrap_or_default()
    }

    /// Starts a server, which may exit at once.
    pub(super) fn launch(&mut self, who: Who) {
        let lockd = self.lockd(who, self.socket(who), "");
        self.testbed.spawn(self.number(who), lockd);
    }

    /// Runs a second process on a copy of the data of a server, until it exits.
    pub(super) async fn run_copy(&self, who: Who) {
        self.copy_data(who, "data", "data2").await;
        let copy = self.lockd(who, SOCKETS[3], "2");
        assert_ne!(copy.run(self.testbed.path()).await.0, Some(0));
    }

    /// `suffix` ends the names of its data directory and its admin socket.
    fn lockd(&self, who: Who, socket: &str, suffix: &str) -> Launch {
        let number = self.number(who);
        let mut lockd = if self.servers.len() == 2 {
            self.testbed.lockd(number)
        } else {
            let line = format!("member --data-dir=data{suffix} --advertise=unix:{socket}");
            Launch::lockd(line.split(' '))
        };
        if self.setup == Setup::ClusterWithFaultyDisks {
            lockd = lockd.env("LD_PRELOAD", self.path("disk.so").display());
        }
        lockd
            .args(["--admin", &format!("unix:admin{suffix}")])
            .args(["--listen", &self.testbed.socket(socket)])
            .after(format!("cd {number}"))
            .log_to(self.path(number).join("log"))
    }

    pub(super) async fn restart(&mut self, who: Who) {
        self.launch(who);
        let listens = async || self.get(who, "/livez").await.is_some();
        wait_until("the server listens", TIMEOUT, listens).await;
    }

    pub(super) async fn start_all(&mut self) {
        for &who in self.everyone() {
            self.restart(who).await;
        }
    }

    pub(super) fn kill(&mut self, who: Who) {
        self.process(who).kill();
    }

    pub(super) fn kill_all(&mut self) {
        self.testbed.kill_all();
    }

    pub(super) async fn terminate(&mut self, who: Who) {
        self.testbed.terminate(self.number(who)).await;
    }

    /// Waits until a server has exited with an error.
    pub(super) async fn fails(&mut self, who: Who) {
        assert!(!self.process(who).wait(TIMEOUT).await.success());
    }

    pub(super) fn hang(&mut self, servers: &[Who]) {
        for &who in servers {
            self.process(who).stop();
            self.server(who).is_hung = true;
        }
    }

    pub(super) fn wake(&mut self, who: Who) {
        self.process(who).wake();
        self.server(who).is_hung = false;
    }

    /// Gives a server that does not run another address.
    pub(super) fn relocate(&mut self, who: Who) {
        let number = self.number(who);
        self.testbed.addresses[number] = format!("unix:{}", SOCKETS[3 + number]);
    }

    /// The proxy on the path of the connections that `from` dials.
    pub(super) fn path_between(&self, from: Who, to: Who) -> &Proxy {
        &self.proxies[&(self.number(from), self.number(to))]
    }

    /// The proxies on the paths to a server.
    pub(super) fn paths_to(&self, who: Who) -> impl Iterator<Item = &Proxy> {
        let paths = self.proxies.iter();
        paths.filter_map(move |((_, to), proxy)| (*to == self.number(who)).then_some(proxy))
    }

    /// The proxies on the paths to and from a server.
    pub(super) fn paths_of(&self, who: Who) -> impl Iterator<Item = &Proxy> {
        let paths = self.proxies.iter();
        let number = self.number(who);
        paths.filter_map(move |((from, to), it)| [*from, *to].contains(&number).then_some(it))
    }

    /// Lets clients reach a server, or no longer.
    pub(super) fn set_client_path(&self, who: Who, is_open: bool) {
        let socket = self.socket(who);
        let link = self.path(CLIENT).join(socket);
        let changed = if is_open {
            symlink(self.path(socket), link)
        } else {
            fs::remove_file(link)
        };
        changed.expect("the link is changed");
    }

    /// `fault` is the size that `faulty_disk.c` reads.
    pub(super) fn set_disk(&self, who: Who, fault: usize) {
        let home = self.path(self.number(who));
        let new = self.path("fault");
        fs::write(&new, vec![0; fault]).expect("it is written");
        fs::rename(new, home.join("fault")).expect("it is moved");
    }

    /// Ends all faults of processes, connections and disks, and starts the servers that are down.
    pub(super) async fn heal(&mut self) {
        self.proxies.values().for_each(Proxy::pass);
        for &who in self.everyone() {
            self.set_disk(who, 0);
            self.server(who).is_hung = false;
            if self.process(who).status().is_some() {
                self.restart(who).await;
            } else {
                self.process(who).wake();
            }
        }
    }

    pub(super) async fn copy_data(&self, who: Who, from: &str, to: &str) {
        let number = self.number(who);
        self.run(&format!("rm -rf ../{number}/{to}")).await;
        self.run(&format!("cp -a ../{number}/{from} ../{number}/{to}"))
            .await;
    }

    /// Starts a server with an empty data directory.
    pub(super) async fn wipe(&mut self, who: Who) {
        self.kill(who);
        fs::remove_dir_all(self.data(who)).expect("it is removed");
        self.restart(who).await;
    }

    pub(super) async fn remove(&self, who: Who) {
        let id = &self.servers[self.number(who)].id;
        self.succeed(&format!("members remove {id}")).await;
    }

    pub(super) async fn add(&self, who: Who) {
        let address = self.address(who);
        self.succeed(&format!("members add {address}")).await;
    }

    /// Replaces a member as the manual says.
    pub(super) async fn replace(&mut self, who: Who) {
        self.remove(who).await;
        self.wipe(who).await;
        self.add(who).await;
    }

    async fn run(&self, command: &str) {
        let mut words = command.split(' ');
        let mut command = Command::new(words.next().expect("a program"));
        let output = command.args(words).current_dir(self.path(CLIENT)).output();
        let output = output.await.expect("it runs");
        assert!(output.status.success(), "{output:?}");
    }

    /// Starts `lockc` with these words.
    pub(super) fn spawn_lockc(&self, args: &str) -> Process {
        let lockc = Launch::lockc(["--servers", &self.list()]).args(args.split(' '));
        lockc.spawn(&self.path(CLIENT))
    }

    /// Runs `lockc` with these words.
    pub(super) async fn lockc(&self, args: &str) -> Output {
        let mut lockc = Command::from(self.testbed.lockc_command(&[]));
        lockc.current_dir(self.path(CLIENT)).kill_on_drop(true);
        let output = timeout(TIMEOUT, lockc.args(args.split(' ')).output()).await;
        output.expect("it ends in time").expect("it runs")
    }

    pub(super) async fn succeed(&self, args: &str) {
        let output = self.lockc(&format!("--timeout=50s {args}")).await;
        assert!(output.status.success(), "{args}: {output:?}");
    }

    pub(super) async fn status(&self) -> Value {
        let output = self.lockc("--timeout=2s status --json").await;
        serde_json::from_slice(&output.stdout).expect("JSON")
    }

    /// Asks the admin listener of a server. None if the server is down or hangs.
    pub(super) async fn get(&self, who: Who, path: &str) -> Option<String> {
        let number = self.number(who);
        if self.servers[number].is_hung {
            return None;
        }
        let admin = self.testbed.socket(&format!("{number}/admin"));
        let answer = Request::new(&format!("GET {path}")).fetch(&admin).await;
        Some(answer.ok()?.body)
    }
}
