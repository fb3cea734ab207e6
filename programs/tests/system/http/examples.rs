//! The examples for other languages.

use std::path::Path;
use std::process::{self, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};

use super::api::Api;
use crate::support::group::Group;
use crate::support::say_skipped;

/// Whether an example can run here. Otherwise it says so.
fn has(program: &str) -> bool {
    let mut command = process::Command::new(program);
    let is_there = command.arg("--version").output().is_ok();
    if !is_there {
        say_skipped(format!("there is no {program}"));
    }
    is_there
}

/// A command that runs an example.
fn example(api: &Api, program: &str, file: &str) -> Command {
    let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples/http");
    let mut command = Command::new(program);
    // The first server is gone.
    let urls = format!("http://127.0.0.1:1 {}", api.urls());
    command.arg(examples.join(file)).env("LOCK_URLS", urls);
    command.kill_on_drop(true).stdout(Stdio::piped());
    command
}

/// Starts the shell script, with a command that prints its token and never ends.
async fn start_endless(api: &Api) -> (Child, String) {
    let mut script = example(api, "sh", "lock.sh");
    let command = "echo $LOCK_TOKEN; exec sleep 1000";
    let script = script.args(["job", "sh", "-c", command]).spawn();
    let mut script = script.expect("there is a shell");
    let output = script.stdout.as_mut().expect("it is a pipe");
    let token = BufReader::new(output).lines().next_line().await;
    let token = token.expect("it reads").expect("the command runs");
    (script, token)
}

async fn assert_nothing_held(api: &Api) {
    let (_, locks) = api.ask(0, "GET /v1/locks", "", "").await;
    assert_eq!(locks["locks"], serde_json::json!([]));
}

#[tokio::test]
async fn the_shell_script_runs_a_command_under_a_lock() {
    if !has("curl") {
        return;
    }
    let api = Api::start(Group::pair()).await;
    let mut script = example(&api, "sh", "lock.sh");
    script.args(["a b/%", "sh", "-c", "echo $LOCK_TOKEN; exit 3"]);
    let output = script.output().await.expect("there is a shell");
    assert_eq!(output.status.code(), Some(3), "{output:?}");
    let token = String::from_utf8_lossy(&output.stdout);
    assert!(token.trim().parse::<u64>().is_ok(), "{output:?}");
    assert_nothing_held(&api).await;
}

#[tokio::test]
async fn the_shell_script_ends_its_command_if_the_lock_is_lost_or_it_is_asked_to() {
    if !has("curl") {
        return;
    }
    let api = Api::start(Group::pair()).await;
    let (script, token) = start_endless(&api).await;
    let mut breaking = api.group.lockc();
    breaking
        .args(["break", "job", "--token", &token, "--reason=test"])
        .assert()
        .success();
    let output = script.wait_with_output().await.expect("it ends");
    assert_eq!(output.status.code(), Some(128 + 15), "{output:?}");

    let (script, _) = start_endless(&api).await;
    let pid = script.id().and_then(|pid| Pid::from_raw(pid.cast_signed()));
    kill_process(pid.expect("it runs"), Signal::TERM).expect("it runs");
    let output = script.wait_with_output().await.expect("it ends");
    assert_eq!(output.status.code(), Some(128 + 15), "{output:?}");
    assert_nothing_held(&api).await;
}

#[tokio::test]
async fn the_python_example_holds_a_lock() {
    if !has("python3") {
        return;
    }
    let api = Api::start(Group::pair()).await;
    let output = example(&api, "python3", "lock.py").output().await;
    let output = output.expect("there is Python");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{output:?}");
    assert!(text.contains("held by token"), "{text}");
    assert_nothing_held(&api).await;
}
