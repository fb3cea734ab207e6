//! `lockd dev --quorum 3`: a whole cluster in one process.

use std::fs;
use std::path::Path;

use lockservice_test_support::launch::Launch;
use lockservice_test_support::testbed::Testbed;

/// Starts the cluster as server 0, with `temporary` as its `TMPDIR`.
async fn start(dev: &mut Testbed, temporary: &Path, options: &[&str]) {
    let lockd = Launch::lockd(["--servers", &dev.list(), "dev", "--quorum", "3"]);
    dev.spawn(0, lockd.args(options).env("TMPDIR", temporary.display()));
    dev.logs(0, "form cluster").await;
}

fn assert_lock_prints(dev: &Testbed, expected: &'static str) {
    let mut lockc = dev.lockc(&["--timeout", "50s", "lock", "a"]);
    lockc.assert().stdout(expected);
}

#[tokio::test]
async fn an_ephemeral_cluster_serves_and_leaves_nothing_behind() {
    let mut dev = Testbed::on_sockets(&["a", "b", "c"]);
    let temporary = tempfile::tempdir().expect("a directory");
    start(&mut dev, temporary.path(), &["--ephemeral"]).await;
    assert_lock_prints(&dev, "true\n");
    let left = || fs::read_dir(temporary.path()).expect("it is there").count();
    assert_eq!(left(), 1);
    dev.terminate(0).await;
    assert_eq!(left(), 0);
}

#[tokio::test]
async fn a_cluster_in_one_process_keeps_its_locks_also_at_other_addresses() {
    let mut dev = Testbed::at(&[]);
    let temporary = tempfile::tempdir().expect("a directory");
    let data = dev.data_dir(0).display().to_string();
    for (answer, names) in [
        ("true\n", ["a", "b", "c"]),
        ("false\n", ["a", "b", "c"]),
        ("false\n", ["d", "e", "f"]),
    ] {
        dev.addresses = names.map(|name| dev.socket(name)).into();
        start(&mut dev, temporary.path(), &["--data-dir", &data]).await;
        assert_lock_prints(&dev, answer);
    }
}
