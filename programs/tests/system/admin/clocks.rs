//! One server's wall clock differs from those of the others.

use std::fs;

use crate::support::group::Group;
use crate::support::preload::compile;

#[tokio::test]
async fn the_status_and_its_page_name_a_member_whose_clock_is_behind_and_do_not_blame_the_tokens() {
    let mut group = Group::cluster();
    group.start_next().await;
    let library = compile(&group, include_str!("../cli/jobs/jumping_clock.c"));
    fs::write(group.path().join("wall"), "1").expect("it is written");
    for member in [1, 2] {
        let lockd = group.lockd(member).env("LD_PRELOAD", &library);
        group.serve(member, lockd).await;
    }
    group.lockc(&["members", "init"]).assert().success();
    group.wait_until_whole();
    group.lockc(&["run", "a", "--", "true"]).assert().success();

    let status = group.lockc(&["status"]).output().expect("lockc runs");
    let status = String::from_utf8_lossy(&status.stdout);
    assert!(status.contains("The clock of A is "), "{status}");
    let page = group.json(0, "/api/v1/status").await;
    let offset = page["servers"][0]["clock_offset_seconds"].as_f64();
    assert!(
        offset.is_some_and(|it| (it + 86_400.0).abs() < 5.0),
        "{page}"
    );
    for said in [&*status, &page["messages"].to_string()] {
        assert!(said.contains(" behind that of "), "{said}");
        assert!(!said.contains("raise-tokens"), "{said}");
    }
    let metrics = group.get(0, "/metrics").await.body;
    assert!(metrics.contains("\nlockd_clock_timestamp_seconds 1"));
}
