//! Three `lockd member` processes.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use assert_cmd::Command;
use lockservice::testkit::{Process, wait_until};
use lockservice::{Clerk, Servers};
use serde_json::Value;
use tempfile::TempDir;

use super::small_disk::SmallDisk;

/// Far longer than anything here takes, even on a busy machine.
pub(super) const TIMEOUT: Duration = Duration::from_mins(1);

/// The first three form a cluster; others can be started beside them.
const MOST: usize = 5;

pub(super) struct Cluster {
    place: TempDir,
    members: [Option<Process>; MOST],
    /// How many processes were started: each has a log of its own.
    started: usize,
    small_disk: Option<SmallDisk>,
}

impl Cluster {
    /// A place for members. None runs yet.
    pub(super) fn new() -> Self {
        Self {
            place: tempfile::tempdir().expect("a directory"),
            members: [const { None }; MOST],
            started: 0,
            small_disk: None,
        }
    }

    /// Three members that form a cluster.
    pub(super) async fn begun() -> Self {
        let mut cluster = Self::new();
        cluster.start_all().await;
        cluster.lockc(&["members", "init"]).assert().code(0);
        cluster.wait_until_whole();
        cluster
    }

    pub(super) fn data_dir(&self, member: usize) -> PathBuf {
        self.place.path().join(format!("data{member}"))
    }

    pub(super) fn address(&self, member: usize) -> String {
        format!("unix:{}/{member}", self.place.path().display())
    }

    fn servers(&self) -> String {
        self.servers_of(&[0, 1, 2])
    }

    pub(super) fn servers_of(&self, members: &[usize]) -> String {
        let addresses = members.iter().map(|&member| self.address(member));
        addresses.collect::<Vec<_>>().join(",")
    }

    fn run(&mut self, member: usize, address: &str, options: &[&str]) -> Process {
        let data_dir = self.data_dir(member).display().to_string();
        let args = ["member", "--data-dir", &data_dir, "--listen", address];
        self.run_lockd(member, &[&args, options].concat())
    }

    fn run_lockd(&mut self, member: usize, args: &[&str]) -> Process {
        self.started += 1;
        let log = self.place.path().join(format!("{}.log", self.started));
        let disk = self.small_disk.as_ref().filter(|it| it.member == member);
        let mut command = disk.map(SmallDisk::enter).unwrap_or_default();
        command.push(env!("CARGO_BIN_EXE_lockd").to_owned());
        command.extend(args.iter().map(|&arg| arg.to_owned()));
        let (program, args) = command.split_first().expect("it has a program");
        Process::start(format!("server {member}"), program.as_ref(), args, log)
            .expect("lockd starts")
    }

    /// Gives a member that does not run a disk of `kilobytes` for its data.
    pub(super) async fn give_small_disk(&mut self, member: usize, kilobytes: u32) {
        let data_dir = self.data_dir(member);
        fs::create_dir(&data_dir).expect("a directory");
        let log = self.place.path().join("disk.log");
        let disk = SmallDisk::mount(member, data_dir, kilobytes, log).await;
        self.small_disk = Some(disk);
    }

    /// Gives the small disk another size.
    pub(super) fn resize_disk(&self, kilobytes: u32) {
        let disk = self.small_disk.as_ref().expect("there is one");
        disk.resize(kilobytes);
    }

    /// Starts a server of a pair, whose other one does not run.
    pub(super) async fn start_primary(&mut self, server: usize) {
        let (address, other) = (self.address(server), format!("{}-", self.address(server)));
        let servers = format!("{address},{other}");
        let process = self.run_lockd(server, &["--servers", &servers, "primary"]);
        self.serve(server, process).await;
    }

    pub(super) async fn start(&mut self, member: usize) {
        self.start_as(member, &[]).await;
    }

    /// Starts a server with more options.
    pub(super) async fn start_as(&mut self, member: usize, options: &[&str]) {
        let process = self.run(member, &self.address(member), options);
        self.serve(member, process).await;
    }

    /// Starts a server at another address than its own.
    pub(super) async fn start_at(&mut self, member: usize, address: &str) {
        let process = self.run(member, address, &[]);
        self.serve(member, process).await;
    }

    async fn serve(&mut self, member: usize, process: Process) {
        let listens = async || process.log().contains("listens on");
        wait_until("the server listens", TIMEOUT, listens).await;
        self.members[member] = Some(process);
    }

    pub(super) async fn start_all(&mut self) {
        for member in 0..3 {
            self.start(member).await;
        }
    }

    /// Starts a server that ends by itself, and returns its exit code and what it says.
    pub(super) async fn try_start(
        &mut self,
        member: usize,
        address: &str,
    ) -> (Option<i32>, String) {
        let mut process = self.run(member, address, &[]);
        let status = process.wait(TIMEOUT).await;
        (status.code(), process.log())
    }

    /// What a server has logged since it started.
    pub(super) fn log(&self, member: usize) -> String {
        self.members[member].as_ref().expect("it runs").log()
    }

    pub(super) fn process(&mut self, member: usize) -> &mut Process {
        self.members[member].as_mut().expect("it runs")
    }

    pub(super) fn kill(&mut self, member: usize) {
        self.process(member).kill();
        self.members[member] = None;
    }

    /// Kills all at once: none sees another one go.
    pub(super) fn kill_all(&mut self) {
        self.members.iter().flatten().for_each(Process::stop);
        self.members.fill_with(|| None);
    }

    /// Asks a server to end, and waits until it has.
    pub(super) async fn end(&mut self, member: usize) {
        let process = self.process(member);
        process.terminate();
        assert_eq!(process.wait(TIMEOUT).await.code(), Some(0));
        self.members[member] = None;
    }

    pub(super) fn remove_data(&self, member: usize) {
        fs::remove_dir_all(self.data_dir(member)).expect("it is removed");
    }

    pub(super) fn lockc(&self, args: &[&str]) -> Command {
        let mut lockc = Command::new(env!("CARGO_BIN_EXE_lockc"));
        lockc.timeout(TIMEOUT).env_clear();
        lockc.env("LOCK_SERVERS", self.servers()).args(args);
        lockc
    }

    /// Runs a command that must fail with this exit code, and say this.
    pub(super) fn refused(&self, args: &[&str], code: i32, why: &str) {
        let output = self.lockc(args).output().expect("lockc runs");
        let told = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(code), "{args:?}: {told}");
        assert!(told.contains(why), "{args:?}: {told}");
    }

    pub(super) fn lockc_async(&self, args: &[&str]) -> tokio::process::Command {
        let mut lockc = tokio::process::Command::new(env!("CARGO_BIN_EXE_lockc"));
        lockc.env_clear().current_dir(self.place.path());
        lockc.env("LOCK_SERVERS", self.servers()).args(args);
        lockc
    }

    /// Asks one server alone: the other of the list does not exist.
    pub(super) fn lockc_at(&self, member: usize, args: &[&str]) -> Command {
        let mut lockc = self.lockc(args);
        lockc.env("LOCK_NO_DISCOVERY", "1");
        let nowhere = format!("unix:{}/nowhere", self.place.path().display());
        lockc.env(
            "LOCK_SERVERS",
            format!("{},{nowhere}", self.address(member)),
        );
        lockc
    }

    pub(super) async fn clerk(&self) -> Clerk {
        self.clerk_from(0).await
    }

    /// A clerk that asks this server first.
    pub(super) async fn clerk_from(&self, first: usize) -> Clerk {
        let addresses = (0..3).map(|place| self.address((first + place) % 3));
        let addresses: Vec<_> = addresses.collect();
        let servers: Servers = addresses.join(",").parse().expect("a list");
        Clerk::connect(servers).await.expect("it is connected")
    }

    fn status(&self) -> Value {
        let status = self
            .lockc(&["--timeout", "500ms", "status", "--json"])
            .output();
        serde_json::from_slice(&status.expect("lockc runs").stdout).expect("it prints JSON")
    }

    pub(super) fn wait_for_status(&self, what: &str, condition: impl Fn(&Value) -> bool) -> Value {
        let begun = Instant::now();
        loop {
            let status = self.status();
            if condition(&status) {
                return status;
            }
            assert!(begun.elapsed() < TIMEOUT, "waiting until {what}: {status}");
        }
    }

    pub(super) fn wait_until_whole(&self) {
        self.wait_for_status("it is whole", |status| status["whole"] == true);
    }

    /// The server that leads.
    pub(super) fn leader(&self) -> usize {
        let leads = |server: &Value| server["role"] == "leader";
        let place = |status: &Value| status["servers"].as_array()?.iter().position(leads);
        let status = self.wait_for_status("one leads", |status| place(status).is_some());
        place(&status).expect("one leads")
    }

    /// The id of the member that a server is.
    pub(super) fn member_at(&self, member: usize) -> String {
        let status = self.status();
        let id = status["servers"][member]["member"]["id"].as_str();
        id.unwrap_or_else(|| panic!("no member: {status}"))
            .to_owned()
    }

    /// Waits until the leader has noticed that a server does not answer.
    pub(super) fn wait_until_missed(&self, member: usize) {
        self.wait_until_listed(&self.address(member), false);
    }

    /// The members, as the leader lists them.
    pub(super) fn members(&self) -> Vec<Value> {
        let list = self.lockc(&["members", "list", "--json"]).output();
        let listed: Value =
            serde_json::from_slice(&list.expect("lockc runs").stdout).expect("it prints JSON");
        listed["members"].as_array().expect("a list").clone()
    }

    /// Waits until the leader lists a member at an address that answers, or does not.
    pub(super) fn wait_until_listed(&self, address: &str, answers: bool) {
        let is_meant = |it: &Value| it["address"] == address && it["answers"] == answers;
        self.wait_for_members(|members| members.iter().any(is_meant));
    }

    /// Waits until the leader knows that each member has its whole log.
    pub(super) fn wait_until_caught_up(&self) {
        self.wait_for_members(|members| members.iter().all(|it| it["lag"] == 0));
    }

    pub(super) fn wait_for_members(&self, condition: impl Fn(&[Value]) -> bool) {
        let begun = Instant::now();
        loop {
            let members = self.members();
            if condition(&members) {
                return;
            }
            assert!(begun.elapsed() < TIMEOUT, "{members:?}");
        }
    }

    pub(super) fn wait_for_waiters(&self, lock: &str, waiters: u64) {
        let begun = Instant::now();
        loop {
            let shown = self
                .lockc(&["show", "--json", lock])
                .output()
                .expect("lockc runs");
            let shown: Value = serde_json::from_slice(&shown.stdout).expect("it prints JSON");
            if shown["waiters"] == waiters {
                return;
            }
            assert!(begun.elapsed() < TIMEOUT, "{shown}");
        }
    }
}
