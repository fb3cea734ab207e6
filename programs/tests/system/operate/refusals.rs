//! What `lockd restore` refuses, and what it leaves behind when it fails.

use std::fs;
use std::path::Path;

use rustix::process::Signal;

use super::site::{CLUSTER, PAIR, Site};
use crate::support::program::Program;

/// No holder is left in these tests, so any wait will do.
const WAIT: &str = "--wait 100ms";

/// A data directory of another cluster, which has a snapshot.
const RECORDED: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/tests/system/compatibility/0.15.0/data.tar.gz"
);

/// Starts the first of three listed servers alone, with a record, a pause and a backup of them.
async fn serving() -> Site {
    let mut site = Site::start(&CLUSTER[..1]).await;
    site.sh("lockc run --once v1 --remember forever job -- true; lockc lock pause");
    site.sh("lockc backup saved.json");
    site.list_three();
    site
}

/// The same after that server has been killed, and its data directory has become `old`.
async fn lost() -> Site {
    let mut site = serving().await;
    site.kill(0);
    site.sh("mv data0 old");
    site
}

async fn assert_serves_the_state(site: &mut Site, server: usize) {
    site.start_one(server).await;
    site.sh("lockc run --once v1 --remember forever job -- false");
    assert_eq!(site.json("lockc show --json pause")["state"], "plain");
}

/// Checks that a restore to the first server fails, and does not create its data directory.
async fn assert_refused(site: &Site, sources: &str, code: i32, texts: &[&str]) {
    let line = site.restore_line(0, &format!("{sources} {WAIT}"));
    site.exits(&line, code, texts).await;
    assert!(!site.data_dir(0).exists(), "{sources}");
}

async fn assert_does_not_start(site: &Site, server: usize) {
    let (code, log) = site.launch(server).run(site.path()).await;
    let says_why = log.contains("a restore has not finished");
    assert!(code == Some(69) && says_why, "{code:?}: {log}");
}

/// Starts a restore of the backup, and returns when it has begun to wait.
async fn begin_restore(site: &Site, server: usize, wait: &str) -> Program {
    let line = site.restore_line(server, &format!("saved.json --wait {wait}"));
    let mut restore = site.background(&format!("exec {line} 2>&1"));
    while !restore.line().await.to_lowercase().contains("waiting") {}
    restore
}

#[tokio::test]
async fn a_restore_without_a_wait_says_what_to_give() {
    let site = lost().await;
    let advice = ["--wait", "longest lease", "10s", "30s", "10m"];
    site.exits(&site.restore_line(0, "old"), 2, &advice).await;
    assert!(!site.data_dir(0).exists());
}

#[tokio::test]
async fn a_dry_run_describes_the_source_and_changes_nothing() {
    let site = lost().await;
    let before = site.checksum(".");
    for arguments in ["old", "saved.json", "old --wait 1h"] {
        let said = site.sh(&site.restore_line(0, &format!("{arguments} --dry-run")));
        for text in ["1 record", "1 unowned lock"] {
            assert!(said.contains(text), "{said}");
        }
        let has_date = |word: &str| word.starts_with("20") && word.matches('-').count() == 2;
        assert!(said.split_whitespace().any(has_date), "{said}");
    }
    assert_eq!(site.checksum("."), before);
}

#[tokio::test]
async fn a_target_that_has_data_or_is_the_source_is_refused_and_unchanged() {
    let mut site = lost().await;
    site.sh("cp -a old data0; ln -s data0 link");
    let before = site.checksum("data0/identity data0/log*");
    for (source, why) in [
        ("saved.json", "has the data"),
        ("old", "has the data"),
        ("data0", "source"),
        ("link", "source"),
    ] {
        let line = site.restore_line(0, &format!("{source} {WAIT}"));
        site.exits(&line, 69, &["data0", why]).await;
    }
    assert_eq!(site.checksum("data0/identity data0/log*"), before);
    assert_serves_the_state(&mut site, 0).await;
}

#[tokio::test]
async fn a_source_that_a_server_runs_on_is_refused() {
    let site = serving().await;
    // The list leaves that server out, so only its directory shows that it runs.
    let line = site.restore_line(1, &format!("data0 {WAIT}"));
    let line = format!("LOCK_SERVERS={} {line}", site.addresses[1]);
    site.exits(&line, 2, &["data0", "in use"]).await;
    assert!(!site.data_dir(1).exists());
}

#[tokio::test]
async fn a_damaged_or_cut_file_is_refused() {
    let site = lost().await;
    for (name, harm) in [
        ("empty", "head -c 0"),
        ("cut", "head -c -3"),
        ("halved", "head -c $(($(wc -c < saved.json) / 2))"),
        ("renamed", "sed s/pause/pausf/"),
        ("rekeyed", "sed s/v1/v2/"),
        ("newer", "sed -E 's/\"version\": ?1/\"version\":99/'"),
    ] {
        site.sh(&format!("{harm} saved.json > {name}"));
        assert_refused(&site, name, 2, &[name]).await;
    }
    assert_refused(&site, "missing", 2, &["missing"]).await;
    assert_refused(&site, "saved.json saved.json", 2, &[]).await;
    assert_refused(&site, "saved.json old", 2, &[]).await;
}

/// Inverts 64 bytes, which begin at this percentage of what precedes the file's final zeros.
fn damage(file: &Path, percent: usize) {
    let mut bytes = fs::read(file).expect("a file");
    let used = bytes.iter().rposition(|it| *it != 0).expect("data");
    for byte in &mut bytes[used * percent / 100..][..64] {
        *byte = !*byte;
    }
    fs::write(file, bytes).expect("it is written");
}

#[tokio::test]
async fn a_damaged_log_is_refused_even_beside_a_sound_directory() {
    let site = lost().await;
    let copy = "rm -rf copy; cp -a old copy";
    for percent in [0, 30] {
        site.sh(copy);
        damage(&site.path().join("copy/log-00000001"), percent);
        for sources in ["copy", "old copy"] {
            assert_refused(&site, sources, 2, &["log-00000001", "damaged"]).await;
        }
    }
    for (harm, file) in [
        ("truncate -s 500", "log-00000001"),
        ("rm", "log-00000001"),
        ("rm", "identity"),
    ] {
        site.sh(&format!("{copy}; {harm} copy/{file}"));
        assert_refused(&site, "copy", 2, &[file]).await;
    }
}

#[tokio::test]
async fn a_start_logs_that_it_discards_the_end_of_the_log_and_only_then() {
    const DISCARDS: &str = "discarding the end of";
    let mut site = serving().await;
    site.kill(0);
    assert_serves_the_state(&mut site, 0).await;
    site.terminate(0).await;
    assert!(!site.log(0).contains(DISCARDS));
    // The log ends with a mark, which the next write would have replaced.
    let log = site.data_dir(0).join("log-00000001");
    let mut bytes = fs::read(&log).expect("a file");
    let last = bytes.iter().rposition(|it| *it != 0).expect("data");
    bytes[last] ^= 1;
    fs::write(log, bytes).expect("it is written");
    assert_serves_the_state(&mut site, 0).await;
    assert!(site.log(0).contains(DISCARDS), "{}", site.log(0));
}

#[tokio::test]
async fn a_damaged_cut_or_missing_snapshot_is_refused() {
    let site = lost().await;
    let unpack = format!("tar -xzf '{RECORDED}'; ls data/snapshot-*");
    let snapshot = site.sh(&unpack);
    damage(&site.path().join(&snapshot), 50);
    assert_refused(&site, "data", 2, &[&snapshot]).await;
    site.sh(&format!("{unpack}; truncate -s -100 {snapshot}"));
    assert_refused(&site, "data", 2, &[&snapshot]).await;
    site.sh(&format!("rm {snapshot}"));
    assert_refused(&site, "data", 2, &["snapshot"]).await;
}

#[tokio::test]
async fn directories_of_two_clusters_are_refused() {
    let site = lost().await;
    site.sh(&format!("tar -xzf '{RECORDED}'"));
    assert_refused(&site, "old data", 2, &["old", "data", "cluster"]).await;
}

#[tokio::test]
async fn a_listed_server_that_still_answers_stops_a_restore_before_its_wait() {
    let mut pair = Site::start(PAIR).await;
    pair.sh("lockc lock pause; lockc backup saved.json");
    pair.list_three();
    for site in [serving().await, pair] {
        let line = site.restore_line(2, "saved.json --wait 1h");
        let said = site.exits(&line, 69, &[]).await.stderr;
        // Both servers of the pair serve, and the one that answers first is named.
        let is_named = |it| said.contains(&format!("serves at {it}"));
        assert!(site.addresses[..2].iter().any(is_named), "{said}");
    }
}

#[tokio::test]
async fn a_listed_server_that_cannot_be_asked_stops_a_restore() {
    let mut site = Site::start_secure(&CLUSTER[..1]).await;
    site.sh("lockc backup saved.json");
    site.list_three();
    site.options.clear();
    site.profile = "";
    let line = site.restore_line(1, "saved.json --wait 1h");
    site.exits(&line, 69, &[&site.addresses[0], "TLS"]).await;
}

#[tokio::test]
async fn a_listed_server_that_returns_during_the_wait_stops_a_restore() {
    let mut site = serving().await;
    site.kill(0);
    let restore = begin_restore(&site, 1, "3s").await;
    restore.send(Signal::STOP);
    site.start_one(0).await;
    restore.send(Signal::CONT);
    let ended = restore.ended().await;
    let names_it = ended.stdout.contains(&site.addresses[0]);
    assert!(ended.code == Some(69) && names_it, "{ended:?}");
    assert_does_not_start(&site, 1).await;
}

#[tokio::test]
async fn no_server_starts_on_a_killed_restore_and_it_can_be_repeated() {
    let mut site = lost().await;
    site.options = format!("--bootstrap --servers {}", site.list());
    let mut restore = begin_restore(&site, 0, "1h").await;
    let (code, log) = site.launch(0).run(site.path()).await;
    assert_eq!(code, Some(69), "{log}");
    restore.send(Signal::KILL);
    restore.exited().await;
    assert_does_not_start(&site, 0).await;

    site.sh(&site.restore_line(0, &format!("saved.json {WAIT}")));
    assert_serves_the_state(&mut site, 0).await;
}

#[tokio::test]
async fn no_server_starts_on_a_restore_that_could_not_write_and_it_can_be_repeated() {
    let mut site = lost().await;
    let line = site.restore_line(0, &format!("saved.json {WAIT}"));
    // A segment of the log exceeds this limit on the size of a file.
    let limited = format!("trap '' XFSZ; ulimit -f 64; {line}");
    site.exits(&limited, 69, &["data0"]).await;
    assert_does_not_start(&site, 0).await;
    site.sh(&line);
    assert_serves_the_state(&mut site, 0).await;
}

#[tokio::test]
async fn a_server_that_started_empty_is_a_target_once_it_is_stopped() {
    let mut site = lost().await;
    site.start_one(0).await;
    site.start_one(1).await;
    let line = site.restore_line(0, &format!("old {WAIT}"));
    site.exits(&line, 69, &["in use"]).await;
    site.terminate(0).await;
    site.sh(&line);
    assert_serves_the_state(&mut site, 0).await;
    site.sh(&format!("lockc members add {}", site.addresses[1]));
}

/// Root may write anyway, so the checksum shows that the restore has not done so.
#[tokio::test]
async fn a_read_only_directory_is_a_source() {
    let mut site = lost().await;
    site.sh("rm old/lock; chmod -R a-w old");
    let before = site.checksum("old");
    site.sh(&site.restore_line(0, &format!("old {WAIT}")));
    assert_eq!(site.checksum("old"), before);
    site.sh("chmod -R u+w old");
    assert_serves_the_state(&mut site, 0).await;
}

#[tokio::test]
async fn a_restore_takes_the_servers_configuration_file_and_a_backup_on_stdin() {
    let mut site = lost().await;
    let config = format!(
        "role = 'member'\nbootstrap = true\ndata-dir = 'data0'\nlisten = '{}'\nservers = {:?}",
        site.addresses[0], site.addresses
    );
    fs::write(site.path().join("lockd.toml"), config).expect("a file");
    site.sh(&format!(
        "unset LOCK_SERVERS; lockd restore - {WAIT} --config lockd.toml < saved.json"
    ));
    assert_serves_the_state(&mut site, 0).await;
}
