//! Three `lockd member` processes.

use std::fs;

use assert_cmd::Command;
use lockservice_test_support::launch::Launch;
use lockservice_test_support::testbed::{Testbed, layer, poll};
use serde_json::Value;

use super::small_disk::SmallDisk;
pub(super) use lockservice_test_support::launch::TIMEOUT;

pub(super) struct Cluster {
    testbed: Testbed,
    small_disk: Option<SmallDisk>,
}

layer!(Cluster);

impl Cluster {
    /// Prepares three members. None runs yet, and others can be started beside them.
    pub(super) fn new() -> Self {
        Self {
            testbed: Testbed::on_sockets(&["0", "1", "2"]),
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

    pub(super) fn address(&self, member: usize) -> String {
        self.socket(&member.to_string())
    }

    pub(super) fn servers_of(&self, members: &[usize]) -> String {
        let addresses = members.iter().map(|&member| self.address(member));
        addresses.collect::<Vec<_>>().join(",")
    }

    /// The command line of a member, which sees its small disk if it has one.
    fn launch(&self, member: usize, address: &str) -> Launch {
        let disk = self.small_disk.as_ref().filter(|it| it.member == member);
        let wrapper = disk.map_or_default(SmallDisk::enter);
        self.member(member, address).under(wrapper)
    }

    /// Gives a member that does not run a disk of `kilobytes` for its data.
    pub(super) async fn give_small_disk(&mut self, member: usize, kilobytes: u32) {
        let data_dir = self.data_dir(member);
        fs::create_dir(&data_dir).expect("a directory");
        let log = self.path().join("disk.log");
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
        let servers = format!("{0},{0}-", self.address(server));
        let lockd = Launch::lockd(["--servers", &servers, "primary"]);
        self.serve(server, lockd).await;
    }

    pub(super) async fn start(&mut self, member: usize) {
        self.start_as(member, &[]).await;
    }

    /// Starts a server with more options.
    pub(super) async fn start_as(&mut self, member: usize, options: &[&str]) {
        let lockd = self.launch(member, &self.address(member)).args(options);
        self.serve(member, lockd).await;
    }

    /// Starts a server at another address than its own.
    pub(super) async fn start_at(&mut self, member: usize, address: &str) {
        let lockd = self.launch(member, address);
        self.serve(member, lockd).await;
    }

    pub(super) async fn start_all(&mut self) {
        for member in 0..3 {
            self.start(member).await;
        }
    }

    /// Starts a server that ends by itself, and returns its exit code and what it says.
    pub(super) async fn try_start(&self, member: usize, address: &str) -> (Option<i32>, String) {
        self.launch(member, address).run(self.path()).await
    }

    pub(super) fn remove_data(&self, member: usize) {
        fs::remove_dir_all(self.data_dir(member)).expect("it is removed");
    }

    /// Runs a command that must fail with this exit code, and say this.
    pub(super) fn refused(&self, args: &[&str], code: i32, why: &str) {
        let output = self.lockc(args).output().expect("lockc runs");
        let told = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(code), "{args:?}: {told}");
        assert!(told.contains(why), "{args:?}: {told}");
    }

    pub(super) fn lockc_async(&self, args: &[&str]) -> tokio::process::Command {
        self.lockc_command(args).into()
    }

    /// Asks one server alone: the other of the list does not exist.
    pub(super) fn lockc_at(&self, member: usize, args: &[&str]) -> Command {
        let mut lockc = self.lockc(args);
        lockc.env("LOCK_NO_DISCOVERY", "1");
        let servers = [self.address(member), self.socket("nowhere")];
        lockc.env("LOCK_SERVERS", servers.join(","));
        lockc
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
        let listed = self.lockc_json(&["members", "list", "--json"]);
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
        let holds = |members: &Value| condition(members.as_array().expect("a list"));
        poll(
            "the members are as expected",
            || self.members().into(),
            holds,
        );
    }

    pub(super) fn wait_for_waiters(&self, lock: &str, waiters: u64) {
        let show = || self.lockc_json(&["show", "--json", lock]);
        poll("the queue has that length", show, |it| {
            it["waiters"] == waiters
        });
    }
}
