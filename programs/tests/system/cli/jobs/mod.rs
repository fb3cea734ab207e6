//! `lockc` for scheduled jobs and pipelines, beyond what the table in `tests/contract` covers. Each
//! test runs on a pair and on a cluster at the same time.

mod any;
mod crashes;
mod entrypoint;
mod help;
mod once;
mod outcomes;
mod pauses;
mod records;
#[cfg(target_os = "linux")]
mod remember;
mod schedulers;
mod schedules;
#[cfg(target_os = "linux")]
mod stopped;
mod tickets;

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use futures::future::join;
use lockservice::testkit::wait_until;
use serde_json::Value;
use tokio::process::Command;

use crate::support::group::{Group, TIMEOUT};
use crate::support::lockc::programs;
use crate::support::program::Program;
use crate::support::whole::wait_until_whole;

/// Returns the first block of code below a heading of the recipes.
fn recipe(heading: &str) -> &'static str {
    block(heading, 0)
}

fn block(heading: &str, index: usize) -> &'static str {
    let pages = concat!(
        include_str!("../../../../../docs/jobs.md"),
        include_str!("../../../../../docs/recipes.md")
    );
    let (_, below) = pages
        .split_once(&format!("\n## {heading}\n"))
        .expect(heading);
    let block = below
        .split("```")
        .nth(2 * index + 1)
        .expect("a block of code");
    block.split_once('\n').expect("a language").1
}

async fn on_both_engines(test: impl AsyncFn(Group)) {
    let run = async |mut group: Group| {
        group.start_all().await;
        test(group).await;
    };
    join(run(Group::pair()), run(Group::cluster())).await;
}

async fn output(group: &Group, script: &str) -> String {
    group.script(script).await.expect(0, "")
}

async fn json_of(group: &Group, script: &str) -> Value {
    serde_json::from_str(&output(group, script).await).expect("JSON")
}

/// How a script ended.
#[derive(Debug)]
struct Ended {
    code: Option<i32>,
    out: String,
    err: String,
}

impl Ended {
    async fn of(mut program: Program) -> Self {
        program.close_stdin();
        let (out, err) = program.rest().await;
        let code = program.exited().await.code();
        Self { code, out, err }
    }

    /// Checks the exit code, and that stderr has `said`, or nothing if that is empty.
    #[track_caller]
    fn expect(self, code: i32, said: &str) -> String {
        assert_eq!(self.code, Some(code), "{self:?}");
        let has_said = self.err.contains(said) && self.err.is_empty() == said.is_empty();
        assert!(has_said, "{self:?}");
        self.out
    }
}

impl Group {
    /// Starts a script in the group's directory, with `lockc` on its path.
    fn start_script(&self, script: &str) -> Program {
        let path = format!("{}:/usr/bin:/bin", programs().display());
        let mut shell = Command::new("sh");
        shell.args(["-c", script]).current_dir(self.path());
        shell.env_clear().env("PATH", path);
        shell.env("LOCK_SERVERS", self.servers().to_string());
        shell.env("LOCK_TIMEOUT", TIMEOUT.as_secs().to_string());
        Program::start(shell)
    }

    async fn script(&self, script: &str) -> Ended {
        Ended::of(self.start_script(script)).await
    }

    /// Creates a program that a recipe names. A child writes it, because a descriptor of this
    /// process could reach another test's child, and the file would be busy.
    async fn install(&self, name: &str, script: &str) {
        let mut writer = self.start_script(&format!("cat > {name}"));
        writer.tell(&format!("#!/bin/sh\n{script}")).await;
        Ended::of(writer).await.expect(0, "");
        let executable = fs::Permissions::from_mode(0o755);
        fs::set_permissions(self.path().join(name), executable).expect("it is ours");
    }

    /// Waits until any server can be lost: a busy machine may have caused a failover by itself.
    async fn leader(&self) -> usize {
        let status: Value = wait_until_whole(TIMEOUT, async || {
            let printed = self.script("lockc status --json").await.out;
            serde_json::from_str(&printed).expect("JSON")
        })
        .await;
        let mut servers = status["servers"].as_array().expect("servers").iter();
        let leads = |it: &Value| it["role"] == "primary" || it["role"] == "leader";
        servers.position(leads).expect("one leads")
    }

    async fn kill_leader(&self) {
        self.signal(self.leader().await, rustix::process::Signal::KILL);
    }

    async fn wait_until_held(&self, name: &str) {
        let clerk = self.clerk().await;
        let is_held = async || clerk.show(name).await.expect("an answer").is_held();
        wait_until("the lock is held", TIMEOUT, is_held).await;
    }

    async fn has_waiters(&self, name: &str, count: u64) {
        let clerk = self.clerk().await;
        let has = async || clerk.show(name).await.expect("an answer").waiters == count;
        wait_until("the queue has that length", TIMEOUT, has).await;
    }
}
