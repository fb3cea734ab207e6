//! The programs in process and mount namespaces, as in a container.

use std::fs;
use std::path::Path;
use std::process::Command;

use lockservice_test_support::launch::{Launch, TIMEOUT, wait_for_log};
use rustix::process::{Pid, Signal, kill_process};

fn servers_in(directory: &Path) -> String {
    format!("--servers=unix:{0}/a,unix:{0}/b", directory.display())
}

/// A container's first process gets only the signals that it handles.
#[tokio::main(flavor = "current_thread")]
pub(crate) async fn first_process() {
    let directory = tempfile::tempdir().expect("a directory");
    let lockd = Launch::lockd(["dev", &servers_in(directory.path())]);
    let lockd = lockd.under(["unshare", "--pid", "--fork", "--kill-child"]);
    let mut container = lockd.spawn(directory.path());
    wait_for_log(&container, "listens").await;
    let first = fs::read_to_string(format!("/proc/{0}/task/{0}/children", container.id()));
    let first = first.expect("Linux").trim().parse().ok();
    let first = first.and_then(Pid::from_raw).expect("one child");
    kill_process(first, Signal::TERM).expect("it can be signalled");
    assert_eq!(container.wait(TIMEOUT).await.code(), Some(0));
}

pub(crate) fn without_proc() {
    let directory = tempfile::tempdir().expect("a directory");
    let hide_proc = r#"mount -t tmpfs none /proc && exec "$0" "$@""#;
    let output = Command::new("unshare")
        .args([
            "--mount",
            "sh",
            "-c",
            hide_proc,
            env!("CARGO_BIN_EXE_lockc"),
        ])
        .args([&servers_in(directory.path()), "run", "x", "echo", "it runs"])
        .env_clear()
        .output()
        .expect("it runs");
    assert_eq!(output.status.code(), Some(70), "{output:?}");
    assert_eq!(output.stdout, b"");
    assert_eq!(
        String::from_utf8_lossy(&output.stderr),
        "lockc: lockc run needs /proc, which is not mounted here\n"
    );
}

/// The image listens at `[::]`, also on a host whose sockets have one protocol by default.
#[tokio::main(flavor = "current_thread")]
pub(crate) async fn both_protocols() {
    let directory = tempfile::tempdir().expect("a directory");
    let line = "member --listen [::]:5100 --advertise 127.0.0.1:5100 --data-dir data --tls off";
    let container = Launch::lockd(line.split(' '))
        .under(["unshare", "--net"])
        .after("ip link set lo up && echo 1 >/proc/sys/net/ipv6/bindv6only")
        .spawn(directory.path());
    wait_for_log(&container, "listens").await;
    let output = Command::new("nsenter")
        .arg(format!("--net=/proc/{}/ns/net", container.id()))
        .args([env!("CARGO_BIN_EXE_lockc"), "health", "127.0.0.1:5100"])
        .output()
        .expect("it runs");
    assert_eq!(output.stdout, b"starting\n", "{output:?}");
}
