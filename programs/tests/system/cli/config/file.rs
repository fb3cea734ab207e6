//! What a configuration file says, and what takes precedence.

use super::place::{TestDir, log_until};
use crate::support::program::Program;

const MANUAL: &str = include_str!("../../../../../docs/deploy.md");

#[tokio::test]
async fn an_option_goes_before_a_variable_before_the_file_before_the_default() {
    for sources in 0..8 {
        let has = |source: u8| sources & 1 << source != 0;
        let in_file = has(0);
        let in_environment = has(1);
        let in_options = has(2);
        let listen = if in_file { "listen = 'unix:file'" } else { "" };
        let place = TestDir::new(&format!("role = 'primary'\n{listen}"));
        let mut lockd = place.lockd(&["--config", "lockd.toml"]);
        let mut expected = if in_file { "unix:file" } else { "unix:a" };
        if in_environment {
            lockd.env("LOCK_LISTEN", "unix:variable");
            expected = "unix:variable";
        }
        if in_options {
            lockd.args(["--listen", "unix:option"]);
            expected = "unix:option";
        }
        let mut lockd = Program::start(lockd);
        log_until(&mut lockd, &format!("listens on {expected} ")).await;
    }
}

#[tokio::test]
async fn the_command_line_or_the_file_says_which_server_it_is() {
    let place = TestDir::new("role = 'backup'");
    let mut from_file = place.lockd(&[]);
    from_file.env("LOCK_CONFIG", place.config());
    log_until(&mut Program::start(from_file), "listens on unix:b ").await;
    let from_line = place.lockd(&["primary", "--config", "lockd.toml"]);
    log_until(&mut Program::start(from_line), "listens on unix:a ").await;
}

#[tokio::test]
async fn a_wrong_file_is_refused_with_its_line() {
    for (config, expected) in [
        (
            "role = 'primary'\nmax-lock = 5",
            "lockd.toml:2: unknown option `max-lock`; did you",
        ),
        (
            "role = 'backup'\ndata-dir = 'a'",
            "lockd.toml:2: `data-dir` is an option of a member",
        ),
        (
            "role = 'primary'\n\nmax-locks = 0",
            "lockd.toml:3: invalid value '0' for 'max-locks'",
        ),
        (
            "role = 'primary'\nalone = true",
            "lockd.toml:2: `alone` belongs on the command line",
        ),
        ("role: primary", "lockd.toml:1: "),
        ("max-locks = 5", "lockd.toml has no role: set `role`"),
    ] {
        let place = TestDir::new(config);
        let (code, _, said) = place.ends(&["--config", "lockd.toml"]).await;
        assert_eq!(code, Some(2), "{config}: {said}");
        assert!(
            said.starts_with(&format!("error: {expected}")),
            "{config}: {said}"
        );
    }
    let place = TestDir::new("");
    for (line, expected) in [
        ("--config none.toml", "cannot read none.toml: No such file"),
        (
            "dev --config lockd.toml",
            "`lockd dev` has no configuration file",
        ),
        (
            "--config lockd.toml --max-lock 5",
            "unexpected argument '--max-lock'",
        ),
    ] {
        let (code, _, said) = place.ends(&line.split(' ').collect::<Vec<_>>()).await;
        assert_eq!(code, Some(2), "{line}: {said}");
        assert!(said.contains(expected), "{line}: {said}");
    }
}

#[tokio::test]
async fn the_example_of_the_manual_only_lacks_its_certificates() {
    let (_, manual) = MANUAL.split_once("```toml\n").expect("an example");
    let (example, _) = manual.split_once("```").expect("its end");
    // The package creates the directory of the logs.
    let (_, _, said) = TestDir::new(&example.replace("/var/log/lockd/", ""))
        .ends(&["--config", "lockd.toml"])
        .await;
    let missing = "lockd: cannot read /etc/lockd/";
    assert!(said.starts_with(missing), "{said}");
}
