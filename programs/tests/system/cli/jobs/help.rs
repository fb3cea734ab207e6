//! The examples of `--help` that could cost a lock or an export, run in an outage.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::time::SystemTime;

use lockservice::testkit::wait_until;
use lockservice::types::UnixTime;

use crate::support::group::{Group, TIMEOUT};

const OUTAGE: &str = "export LOCK_TIMEOUT=0.1";

/// Returns the example with `words` from the help of `command`, without the remark beside it.
async fn example(group: &Group, command: &str, words: &str) -> String {
    let help = group.script(&format!("{command} --help")).await;
    let help = help.expect(0, "");
    let (_, examples) = help.split_once("\nExamples:\n").expect("examples");
    let mut commands = examples
        .lines()
        .filter_map(|it| it.trim().split("  ").next());
    let found = commands.find(|it| it.contains(words));
    found.expect("the help has that example").to_owned()
}

/// Returns the JSON files in the group's directory, with their text.
fn exports(group: &Group) -> BTreeMap<PathBuf, String> {
    let entries = fs::read_dir(group.path()).expect("a directory");
    entries
        .map(|it| it.expect("an entry").path())
        .filter(|path| path.extension().is_some_and(|it| it == "json"))
        .map(|path| (path.clone(), fs::read_to_string(path).expect("text")))
        .collect()
}

#[tokio::test]
async fn a_script_stops_if_the_acquire_of_the_help_fails() {
    let group = Group::pair();
    for command in ["lockc", "lockc acquire"] {
        let acquire = example(&group, command, "$(lockc acquire").await;
        for options in ["set -e", "set +e"] {
            let script = format!("{OUTAGE}; {options}\n{acquire}\necho unprotected");
            assert_eq!(group.script(&script).await.expect(69, "no server"), "");
        }
    }
}

#[tokio::test]
async fn the_export_of_the_help_keeps_the_last_copy_in_an_outage_and_after_a_loss() {
    let mut group = Group::pair();
    group.start_all().await;
    let export = example(&group, "lockc jobs", "lockc jobs export").await;
    let save = format!("lockc run -q --once k --remember 1d a -- true; {export}");
    group.script(&save).await.expect(0, "");
    let saved_at = UnixTime::from(SystemTime::now());
    let saved = exports(&group);
    let (path, text) = saved.first_key_value().expect("an export");
    assert!(text.contains("a/.once/k"), "{text}");

    group.kill_all();
    let failed = group.script(&format!("{OUTAGE}; {export}")).await;
    failed.expect(69, "no server");
    assert_eq!(exports(&group), saved);

    for server in 0..group.size() {
        let lockd = group.lockd(server);
        group.serve(server, lockd).await;
    }
    // The name of an export has its time in seconds.
    let is_later = async || UnixTime::from(SystemTime::now()).0 > saved_at.0;
    wait_until("the next second has begun", TIMEOUT, is_later).await;
    group.script(&export).await.expect(0, "no record");
    assert_eq!(exports(&group).get(path), Some(text));
}
