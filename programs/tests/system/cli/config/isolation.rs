//! A server of a pair needs `--isolation-address` if its peer may be on another host.
//!
//! These servers reach their peer at a Unix socket, so that nothing leaves the machine.

use lockservice::testkit::Reserved;
use tokio::process::Command;

use super::place::{TestDir, log_until};
use crate::support::program::Program;

const PAIR: &str = "role = 'primary'\nlisten = 'unix:a'\npeer-addr = 'unix:b'\ntls = 'off'";

/// Returns `lockd` and `lockd check`, for servers that are listed on other hosts.
fn start_and_check(place: &TestDir) -> [Command; 2] {
    [&[][..], &["check"]].map(|command| {
        let mut lockd = place.lockd(command);
        lockd.args(["--config", "lockd.toml"]);
        lockd.env("LOCK_SERVERS", "192.0.2.1:5100,192.0.2.2:5100");
        lockd
    })
}

#[tokio::test]
async fn a_server_without_the_option_is_refused_and_told_what_to_set() {
    for line in ["", "isolation-address = []"] {
        let place = TestDir::new(&format!("{PAIR}\n{line}"));
        for lockd in start_and_check(&place) {
            let ended = Program::start(lockd).ended().await;
            assert_eq!(ended.code, Some(2), "{ended:?}");
            for part in [
                "192.0.2.2:5100",
                "--isolation-address to HOST:PORT",
                "`off`",
            ] {
                assert!(ended.stderr.contains(part), "{ended:?}");
            }
        }
    }
}

#[tokio::test]
async fn off_is_accepted_on_the_command_line_in_the_environment_and_in_the_file() {
    for (option, variable, line) in [
        (Some("--isolation-address=off"), None, ""),
        (None, Some(("LOCK_ISOLATION_ADDRESS", "off")), ""),
        (None, None, "isolation-address = 'off'"),
        (None, None, "isolation-address = ['off']"),
    ] {
        let place = TestDir::new(&format!("{PAIR}\n{line}"));
        let [start, check] = start_and_check(&place).map(|mut lockd| {
            lockd.args(option).envs(variable);
            lockd
        });
        let ended = Program::start(check).ended().await;
        assert_eq!(ended.code, Some(0), "{ended:?}");
        log_until(&mut Program::start(start), "listens on").await;
    }
}

/// By its text, a name in this spelling may be another host's.
#[tokio::test]
async fn the_servers_of_lockd_dev_need_none() {
    let place = TestDir::new("");
    let ports = [(); 2].map(|()| Reserved::tcp().expect("a free port"));
    let listed = ports.each_ref().map(|it| it.addr().to_string()).join(",");
    let servers = format!("--servers={}", listed.replace("127.0.0.1", "LocalHost"));
    let mut lockd = Program::start(place.lockd(&["dev", &servers]));
    log_until(&mut lockd, "backup of view").await;
}
