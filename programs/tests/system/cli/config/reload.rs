//! The configuration file changes while the server runs.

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
    log_until(&mut lockd, "take effect at the next start: role").await;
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
