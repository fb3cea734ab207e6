//! The first commands of `lockc`, with servers and without: their output and exit codes.

use std::process::Stdio;

use serde_json::Value;

use super::test_dir::TestDir;
use crate::support::lockc::Lockc;

#[tokio::test]
async fn lock_and_unlock_print_their_answer_and_exit_with_it() {
    let place = TestDir::new();
    let _dev = place.listening(&["dev"]).await;
    for (verb, answer, code) in [
        ("unlock", "false\n", 1),
        ("lock", "true\n", 0),
        ("lock", "false\n", 1),
        ("unlock", "true\n", 0),
    ] {
        let assert = place.lockc(&[verb, "jobs/nightly"]).assert();
        assert.code(code).stdout(answer).stderr("");
    }
}

#[tokio::test]
async fn the_shell_answers_every_line_in_order() {
    let place = TestDir::new();
    let _dev = place.listening(&["dev"]).await;
    place
        .lockc(&["shell"])
        .write_stdin("lock a\nlock a\nlock b c\n\nsteal a\nunlock a\nunlock b c\nunlock x")
        .assert()
        .code(0)
        .stdout(
            "true\nfalse\ntrue\nerror: unknown command `steal`; `help` names those there \
             are\ntrue\ntrue\nfalse\n",
        )
        .stderr("");
}

#[tokio::test]
async fn status_shows_a_whole_pair() {
    let place = TestDir::new();
    let _dev = place.listening(&["dev"]).await;
    place.lockc(&["lock", "x"]).assert().code(0);
    place.wait_until_whole();
    let status = place.status();
    let servers = status["servers"].as_array().expect("a list");
    assert_eq!(servers.len(), 2);
    for (server, role) in servers.iter().zip(["primary", "backup"]) {
        assert_eq!(server["reachable"], true);
        assert_eq!(server["role"], role);
        assert_eq!(server["locks"], 1);
    }
    assert_eq!(servers[0]["op"], servers[1]["op"]);
    let table = place.lockc(&["status"]).assert().code(0);
    let table = String::from_utf8_lossy(&table.get_output().stdout).into_owned();
    assert!(table.contains("The pair is whole"), "{table}");
}

#[tokio::test]
async fn health_tells_a_server_that_waits_from_one_that_serves() {
    let place = TestDir::new();
    let address = place.addresses[0].clone();
    let health = |code, answer: &str| {
        let assert = place.lockc(&["health", &address]).assert();
        assert.code(code).stdout(answer.to_owned());
    };
    health(69, "");
    let _primary = place.listening(&["primary"]).await;
    health(1, "starting\n");
    let _backup = place.listening(&["backup"]).await;
    place.wait_until_whole();
    health(0, "primary\n");
}

#[tokio::test]
async fn top_shows_the_busiest_locks_again_and_again_until_its_reader_has_gone() {
    let place = TestDir::new();
    let _dev = place.listening(&["dev"]).await;
    place.lockc(&["lock", "jobs/nightly"]).assert().code(0);
    let mut top = Lockc::new()
        .into_std()
        .args(["--servers", &place.list(), "top", "--every", "10ms"])
        .stdout(Stdio::piped())
        .spawn()
        .expect("lockc starts");
    let shown = std::io::BufReader::new(top.stdout.take().expect("a pipe"));
    let lines = std::io::BufRead::lines(shown).map(|line| line.expect("text"));
    let mut found = lines.filter(|line| line.starts_with("jobs/nightly  nobody"));
    assert!(found.nth(1).is_some(), "it ended");
    drop(found);
    assert!(top.wait().expect("it ends").success());
}

#[test]
fn without_a_server_lockc_says_in_one_line_what_it_tried_and_for_how_long() {
    let place = TestDir::new();
    for command in [&["lock", "x"][..], &["status"]] {
        let mut args = vec!["--timeout", "200ms"];
        args.extend(command);
        let assert = place
            .lockc(&args)
            .env("RUST_LOG", "trace")
            .assert()
            .code(69);
        let stderr = String::from_utf8_lossy(&assert.get_output().stderr).into_owned();
        assert_eq!(stderr.lines().count(), 1, "{stderr}");
        assert!(stderr.contains("200ms"), "{stderr}");
        assert!(stderr.contains("try `lockd dev`"), "{stderr}");
        for server in place.list().split(',') {
            assert!(stderr.contains(server), "{stderr}");
        }
    }
    place
        .lockc(&["--timeout", "200ms", "lock", "x"])
        .assert()
        .stdout("");
    let status: Value = place.status();
    assert_eq!(status["whole"], false);
}

#[test]
fn a_shell_without_a_server_answers_with_errors() {
    let place = TestDir::new();
    let assert = place
        .lockc(&["--timeout", "100ms", "shell"])
        .write_stdin("help\nlock a\nlock b\n")
        .assert()
        .code(69);
    let stdout = String::from_utf8_lossy(&assert.get_output().stdout).into_owned();
    assert_eq!(stdout.lines().count(), 3, "{stdout}");
    let mut unanswered = stdout.lines().skip(1);
    assert!(unanswered.all(|line| line.starts_with("error: no server answered")));
}
