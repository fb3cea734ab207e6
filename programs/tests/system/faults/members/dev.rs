//! `lockd dev --quorum 3`: a whole cluster in one process.

use std::fs;
use std::path::Path;

use assert_cmd::Command;
use lockservice::testkit::{Process, wait_until};
use tempfile::TempDir;

use super::cluster::TIMEOUT;

struct Dev {
    place: TempDir,
    names: [char; 3],
}

impl Dev {
    fn new() -> Self {
        Self {
            place: tempfile::tempdir().expect("a directory"),
            names: ['a', 'b', 'c'],
        }
    }

    fn servers(&self) -> String {
        let place = self.place.path().display();
        self.names
            .map(|name| format!("unix:{place}/{name}"))
            .join(",")
    }

    /// Runs it, with a directory of its own for what is temporary.
    fn run(&self, temporary: &Path, options: &[&str]) -> Process {
        let temporary = format!("TMPDIR={}", temporary.display());
        let (program, servers) = (env!("CARGO_BIN_EXE_lockd"), self.servers());
        let args = [temporary.as_str(), program, "--servers", &servers];
        let args = args.iter().copied().chain(["dev", "--quorum", "3"]);
        let args = args.chain(options.iter().copied());
        let log = self.place.path().join("log");
        Process::start("lockd dev", "env".as_ref(), args, log).expect("lockd starts")
    }

    fn lock(&self) -> String {
        let mut lockc = Command::new(env!("CARGO_BIN_EXE_lockc"));
        lockc.timeout(TIMEOUT).env_clear();
        lockc.args([
            "--timeout",
            "50s",
            "--servers",
            &self.servers(),
            "lock",
            "a",
        ]);
        let output = lockc.output().expect("lockc runs");
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }

    async fn listens(&self, process: &Process) {
        let begun = async || process.log().contains("form cluster");
        wait_until("there is a cluster", TIMEOUT, begun).await;
    }
}

#[tokio::test]
async fn an_ephemeral_cluster_serves_and_leaves_nothing_behind() {
    let (dev, temporary) = (Dev::new(), tempfile::tempdir().expect("a directory"));
    let mut process = dev.run(temporary.path(), &["--ephemeral"]);
    dev.listens(&process).await;
    assert_eq!(dev.lock(), "true");
    let left = || fs::read_dir(temporary.path()).expect("it is there").count();
    assert_eq!(left(), 1);
    process.terminate();
    assert_eq!(process.wait(TIMEOUT).await.code(), Some(0));
    assert_eq!(left(), 0);
}

#[tokio::test]
async fn a_cluster_in_one_process_keeps_its_locks_also_at_other_addresses() {
    let (mut dev, temporary) = (Dev::new(), tempfile::tempdir().expect("a directory"));
    let data = dev.place.path().join("data").display().to_string();
    for (answer, names) in [
        ("true", ['a', 'b', 'c']),
        ("false", ['a', 'b', 'c']),
        ("false", ['d', 'e', 'f']),
    ] {
        dev.names = names;
        let mut process = dev.run(temporary.path(), &["--data-dir", &data]);
        dev.listens(&process).await;
        assert_eq!(dev.lock(), answer);
        process.kill();
    }
}
