//! The configuration file changes while the server runs.

use std::fs;

use lockservice::testkit::wait_until;
use lockservice_test_support::launch::TIMEOUT;
use rustix::process::Signal;

use super::place::{TestDir, log_until};
use crate::support::program::Program;

#[tokio::test]
async fn a_log_filter_applies_on_sighup_and_the_rest_is_named() {
    let place = TestDir::new("role = 'primary'");
    let mut lockd = Program::start(place.lockd(&["--config", "lockd.toml"]));
    log_until(&mut lockd, "listens on").await;

    place.configure("role = 'primary'\nmax-locks = 5\nlisten = 'unix:c'\nlog-filter = 'error'");
    lockd.send(Signal::HUP);
    let pending = "take effect at the next start: listen, max-locks";
    let log = log_until(&mut lockd, pending).await;
    assert!(log.contains("until `lockc status` says whole"), "{log}");

    place.configure("role = 'primary'\nmax-locks = 0\nlog-filter = 'info'");
    lockd.send(Signal::HUP);
    let kept = "the configuration was not reloaded: lockd.toml:2: invalid value '0'";
    let log = log_until(&mut lockd, kept).await;
    assert_eq!(log.lines().count(), 1, "only errors are logged now: {log}");

    place.configure("role = 'primary'\nlog-filter = 'info'");
    lockd.send(Signal::HUP);
    let log = log_until(&mut lockd, "the log filter is now info").await;
    assert!(!log.contains("next start"), "all is as it was: {log}");
}

#[tokio::test]
async fn a_log_filter_of_the_command_line_stays_on_sighup() {
    let place = TestDir::new("role = 'primary'");
    let line = ["--config", "lockd.toml", "--log-filter", "info"];
    let mut lockd = Program::start(place.lockd(&line));
    log_until(&mut lockd, "listens on").await;
    place.configure("role = 'backup'\nlog-filter = 'debug'");
    lockd.send(Signal::HUP);
    let log = log_until(&mut lockd, "take effect at the next start: role").await;
    assert!(log.contains("--log-filter overrides it"), "{log}");
    lockd.send(Signal::TERM);
    let (_, log) = lockd.rest().await;
    assert!(!log.contains("log filter"), "{log}");
}

#[tokio::test]
async fn a_server_with_nothing_to_read_again_lives_on_after_sighup() {
    let place = TestDir::new("");
    let mut lockd = Program::start(place.lockd(&["primary"]));
    log_until(&mut lockd, "listens on").await;
    lockd.send(Signal::HUP);
    lockd.send(Signal::TERM);
    log_until(&mut lockd, "SIGTERM: stopping").await;
}

/// Runs `lockd reload`. Returns its exit code and what it says.
async fn reload(place: &TestDir) -> (Option<i32>, String) {
    let (code, _, said) = place.ends(&["reload", "--reload-socket=reload"]).await;
    (code, said)
}

#[tokio::test]
async fn a_reload_succeeds_only_if_the_files_are_in_effect() {
    const POLICY: &str = "[[identity]]\nname = 'ops'\nuid = [0]\nroles = []\n";
    const CONFIG: &str = "role = 'primary'\naccess = 'access.toml'\nreload-socket = 'reload'";
    let place = TestDir::new(CONFIG);
    let (code, said) = reload(&place).await;
    assert!(code == Some(69) && said.contains("no server"), "{said}");

    let write_policy = |text: &str| fs::write(place.path("access.toml"), text).expect("a file");
    write_policy(POLICY);
    let mut lockd = place.lockd(&["--config", "lockd.toml"]);
    lockd.envs([("LOCK_DRAIN_TIMEOUT", "25s"), ("LOCK_SLOW", " 1s ")]);
    let mut lockd = Program::start(lockd);
    log_until(&mut lockd, "listens on").await;
    let is_bound = async || place.path("reload").exists();
    wait_until("the socket exists", TIMEOUT, is_bound).await;
    for (more_config, more_policy, problem) in [
        ("", "", None),
        ("log-filter = 'warn'", "[quota.ops]\nsessions = 5", None),
        ("", "[quota.ops]\nsession = 5", Some("access.toml:6")),
        ("max-locks = 5", "", Some("the next start: max-locks")),
        ("max-locks = 5", "", Some("the next start: max-locks")),
        ("max-lock = 5", "", Some("lockd.toml:4")),
        ("log-filter = 'warning'", "", Some("`warning` is no level")),
        ("drain-timeout = '25s'", "", None),
        (
            "drain-timeout = '9s'",
            "",
            Some("LOCK_DRAIN_TIMEOUT overrides"),
        ),
        ("slow = '9s'", "", Some("LOCK_SLOW overrides")),
        ("", "", None),
    ] {
        place.configure(&format!("{CONFIG}\n{more_config}"));
        write_policy(&format!("{POLICY}{more_policy}"));
        let (code, said) = reload(&place).await;
        assert_eq!(code, Some(problem.is_some().into()), "{said}");
        assert!(said.contains(problem.unwrap_or_default()), "{said}");
    }
}
