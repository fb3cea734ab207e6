//! The commands that a new user tries first: `lockd demo` and `lockd dev`.

use std::assert_matches;

use lockservice::Clerk;
use lockservice_test_support::launch::Launch;
use lockservice_test_support::testbed::Testbed;
use rustix::io::Errno;
use rustix::process::{Signal, test_kill_process_group};
use tokio::process::Command;

use crate::support::program::{Program, TIMEOUT};

const LOCKD: &str = env!("CARGO_BIN_EXE_lockd");

/// `lockd demo`, in a process group that shows whether it leaves a server behind.
fn demo() -> Command {
    let mut command = Command::new(LOCKD);
    command.arg("demo").env_clear().process_group(0);
    command
}

#[tokio::test]
async fn the_demo_hands_a_lock_over_after_a_failover_and_leaves_nothing_behind() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path();
    let mut command = demo();
    command.current_dir(path).env("TMPDIR", path);
    // The demo ignores the settings for the user's own servers.
    command.env("LOCK_CONFIG", "absent.toml");
    command.env("LOCK_SERVERS", "unix:a,unix:b");
    let mut demo = Program::start(command);
    let group = demo.pid();
    let (out, err) = demo.rest().await;
    assert_eq!((demo.exited().await.code(), err.as_str()), (Some(0), ""));

    let number = |text: &str| text.split([',', '\n']).next()?.parse::<u64>().ok();
    let tokens: Vec<_> = out.split("token ").filter_map(number).collect();
    assert_matches!(tokens[..], [first, kept, next] if first == kept && kept < next, "{out}");
    assert!(
        out.contains("SIGKILL") && out.contains("1 waiting"),
        "{out}"
    );
    assert_eq!(test_kill_process_group(group), Err(Errno::SRCH));
    assert_eq!(path.read_dir().expect("it is there").count(), 0);
}

#[tokio::test]
async fn an_interrupted_demo_leaves_no_server_behind() {
    let mut demo = Program::start(demo());
    let group = demo.pid();
    demo.line().await;
    demo.send(Signal::TERM);
    // The demo may have finished before the signal arrived.
    assert_matches!(demo.exited().await.code(), Some(0 | 143));
    assert_eq!(test_kill_process_group(group), Err(Errno::SRCH));
}

#[tokio::test]
async fn dev_starts_without_a_warning_under_a_usual_descriptor_limit() {
    for (names, options, ready) in [
        (&["a", "b"][..], "--peer-timeout=1m", "listens"),
        (&["a", "b", "c"], "--quorum=3", "form cluster"),
    ] {
        let mut dev = Testbed::on_sockets(names);
        let lockd = Launch::lockd(["dev", "--servers", &dev.list(), options]);
        dev.spawn(0, lockd.after("ulimit -n 1024"));
        dev.logs(0, ready).await;
        let clerk = Clerk::builder(dev.servers())
            .timeout(TIMEOUT)
            .connect()
            .await;
        assert_eq!(clerk.expect("it serves").lock("x").await.ok(), Some(true));
        assert!(!dev.log(0).contains("WARN"), "{}", dev.log(0));
    }
}
