//! The order of a member's real system calls, which decides what survives a power failure.

#[path = "../../../../tests/library/file_calls.rs"]
mod file_calls;

use std::fs;
use std::time::Duration;

use lockservice::testkit::wait_until;
use lockservice_test_support::launch::Launch;
use lockservice_test_support::testbed::Testbed;

use self::file_calls::MARKER;
use crate::support::preload::compile;

/// Starts a member. Neither its data directory nor the parent of that exists yet.
async fn start() -> Testbed {
    let mut bed = Testbed::on_sockets(&["only-member"]);
    let lockd = Launch::lockd(["member", "--data-dir", "new/data", "--listen", &bed.list()])
        .env("LD_PRELOAD", file_calls::compile(bed.path()).display());
    bed.serve(0, lockd).await;
    bed
}

/// The calls so far, without those for the spare segment, which another thread fills at any time.
fn calls(bed: &Testbed) -> Vec<String> {
    let mut calls = file_calls::read(bed.path());
    calls.retain(|call| !call.ends_with("/log.spare"));
    calls
}

/// Checks that the others of `expected` directly follow the first occurrence of its first call.
#[track_caller]
fn assert_sequence(calls: &[String], expected: &[&str]) {
    let from_first = calls.iter().skip_while(|call| *call != expected[0]);
    let found: Vec<_> = from_first.take(expected.len()).collect();
    assert_eq!(found, expected, "{calls:#?}");
}

#[tokio::test]
async fn the_parent_of_each_new_directory_is_synced_before_any_file_is_written() {
    let calls = calls(&start().await);
    let expected = ["mkdir new", "mkdir new/data", "sync new", "sync ."];
    assert_eq!(calls[..expected.len()], expected);
}

#[tokio::test]
async fn a_new_file_is_synced_before_its_rename_and_the_directory_after_it() {
    let calls = calls(&start().await);
    for (new, name) in [("identity.new", "identity"), ("log.new", "log-00000001")] {
        let expected: [&str; 4] = [
            &format!("write new/data/{new}"),
            &format!("sync new/data/{new}"),
            &format!("rename-to new/data/{name}"),
            "sync new/data",
        ];
        assert_sequence(&calls, &expected);
    }
}

#[tokio::test]
async fn the_log_is_synced_before_the_reply() {
    let bed = start().await;
    bed.lockc(&["members", "init"]).assert().code(0);
    let clerk = bed.clerk().await;
    assert_eq!(clerk.lock(MARKER).await, Ok(true));
    let mut calls = calls(&bed);
    // Another thread may store the identity meanwhile.
    calls.retain(|call| call.contains("/log-"));
    let expected = [
        "write-marker new/data/log-00000001",
        "sync new/data/log-00000001",
    ];
    assert_sequence(&calls, &expected);
}

#[tokio::test]
async fn a_failed_sync_of_the_log_grants_nothing_and_ends_the_member() {
    let mut bed = Testbed::on_sockets(&["only-member"]);
    let lockd = Launch::lockd(["member", "--data-dir", "data", "--listen", &bed.list()]).env(
        "LD_PRELOAD",
        compile(&bed, include_str!("matrix/faulty_disk.c")),
    );
    bed.serve(0, lockd).await;
    bed.lockc(&["members", "init"]).assert().code(0);
    let clerk = bed.clerk().await;
    assert_eq!(clerk.lock("before").await, Ok(true));
    // The length of the fault file is the errno with which a sync fails, and 5 is EIO.
    fs::write(bed.path().join("fault"), [0; 5]).expect("it is written");
    let limit = Duration::from_mins(1);
    tokio::select! {
        Ok(reply) = clerk.lock("after") => panic!("the member has replied {reply}"),
        () = wait_until("the member exits", limit, async || !bed.is_running(0)) => {}
    }
    assert!(bed.log(0).contains("Input/output error"), "{}", bed.log(0));
}
