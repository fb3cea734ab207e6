//! Command lines and variables of both programs: usage errors and completions.

use assert_cmd::Command;

use super::test_dir::TestDir;
use crate::support::lockc::{LOCKC, Lockc};

#[test]
fn a_wrong_command_line_is_told_and_exits_with_2() {
    let long = "x".repeat(1_025);
    for args in [
        &[][..],
        &["lock"],
        &["steal", "x"],
        &["lock", ""],
        &["lock", &long],
    ] {
        let place = TestDir::new();
        let assert = place.lockc(args).assert().code(2).stdout("");
        assert!(!assert.get_output().stderr.is_empty());
    }
    let mut lockd = Command::new(env!("CARGO_BIN_EXE_lockd"));
    lockd
        .args(["primary", "--peer-timeout", "soon"])
        .assert()
        .code(2);
}

/// A unit file or a shell sets a variable to the empty string when its value is missing.
#[test]
fn an_empty_variable_counts_as_unset() {
    let empty = [
        "LOCK_SERVERS",
        "LOCK_TIMEOUT",
        "LOCK_LISTEN",
        "LOCK_PEER_ADDR",
    ];
    let tuning = [
        "LOCK_PEER_TIMEOUT",
        "LOCK_SESSION_TTL",
        "LOCK_BUSY_POLL",
        "LOCK_LOG",
        "RUST_LOG",
        "LOCK_TLS",
        "LOCK_TLS_CERT",
    ];
    let limits = ["MAX_CONNECTIONS", "MAX_CALLS", "MAX_CLIENTS", "MAX_LOCKS"];
    let limits = limits.map(|limit| format!("LOCK_{limit}"));
    let all: Vec<_> = empty
        .into_iter()
        .chain(tuning)
        .chain(limits.iter().map(|limit| &limit[..]))
        .collect();
    // If an empty variable counted as set, its error would be reported before the invalid port.
    for (program, args) in [
        (
            env!("CARGO_BIN_EXE_lockd"),
            &["primary", "--servers", "127.0.0.1:0,127.0.0.1:1"][..],
        ),
        (
            LOCKC,
            &["lock", "--servers", "127.0.0.1:0,127.0.0.1:1", "x"][..],
        ),
    ] {
        let mut command = Command::new(program);
        command
            .env_clear()
            .envs(all.iter().map(|name| (name, "")))
            .args(args);
        let output = command.output().expect("it runs");
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{said}");
        assert!(said.contains("`127.0.0.1:0` has port 0"), "{said}");
        assert!(
            !said.contains("''"),
            "a variable was taken for a value: {said}"
        );
    }
    let mut completions = Lockc::new().into_assert();
    completions.envs(all.iter().map(|name| (name, "")));
    let output = completions
        .args(["completions", "bash"])
        .output()
        .expect("it runs");
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(0), "{said}");
    let mut server = Command::new(env!("CARGO_BIN_EXE_lockd"));
    server.env_clear().envs(all.iter().map(|name| (name, "")));
    // The directory is missing, so the server fails when it binds.
    let args = ["primary", "--listen", "unix:/nowhere/a"];
    let output = server.args(args).output().expect("it runs");
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(69), "{said}");
}

#[test]
fn usage_names_what_is_missing_and_not_what_the_environment_has_set() {
    let place = TestDir::new();
    for (args, usage) in [
        (&["unlock"][..], "Usage: lockc unlock <NAME>\n"),
        (&[], "subcommands: run, lock"),
    ] {
        let mut lockc = Lockc::at(place.list()).into_assert();
        let output = lockc.args(args).output().expect("it runs");
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{said}");
        assert!(said.contains(usage) && !said.contains("__"), "{said}");
    }
}

#[tokio::test]
async fn a_server_of_a_pair_that_is_listed_with_other_than_two_says_so_and_exits_with_2() {
    let place = TestDir::new();
    for (count, listed) in [(1, "unix:/a"), (3, "unix:/a,unix:/b,unix:/c")] {
        for command in ["primary", "backup", "dev"] {
            let mut lockd = place.start(&[command, "--servers", listed]);
            let line = lockd.line_with("a pair must have two servers").await;
            assert!(line.contains(&format!("has {count}: {listed}")), "{line}");
            assert_eq!(lockd.exit_code().await, Some(2));
        }
    }
}

#[test]
fn completions_are_printed() {
    for (program, name) in [(env!("CARGO_BIN_EXE_lockd"), "lockd"), (LOCKC, "lockc")] {
        let assert = Command::new(program)
            .args(["completions", "bash"])
            .assert()
            .code(0);
        let script = String::from_utf8_lossy(&assert.get_output().stdout).into_owned();
        assert!(script.contains(&format!("_{name}")), "{script}");
    }
}
