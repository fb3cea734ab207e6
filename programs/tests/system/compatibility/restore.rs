//! `lockd restore` reads each release's data directory, export and backup.
//!
//! A restored retention ends by the wall clock, so fewer of them come back as a release ages. The
//! tests work out which from the date of the source. Records that last forever always come back.

use std::time::UNIX_EPOCH;

use serde_json::Value;

use super::release::Release;
use super::site::Site;

/// Covers the seconds that a recording took, and those that a test takes on a busy machine.
const SLACK: i64 = 300;

/// The lease of each recorded session, in seconds.
const LEASE: i64 = 3_600;

/// The retention that a record has if it lasts forever, in seconds.
const FOREVER: i64 = 3_153_600_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Source {
    Directory,
    Backup,
    Export,
}

#[tokio::test]
async fn the_stored_data_of_the_last_release_is_restored() {
    assert_all_is_restored(Release::all().next().expect("a release")).await;
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn the_data_directory_export_and_backup_of_each_release_are_restored() {
    for release in Release::all().chain([Release::UPGRADED, Release::RAISED]) {
        assert_all_is_restored(release).await;
    }
}

/// This source is new, so every retention in it comes back, however old the release is.
#[tokio::test]
async fn a_new_backup_of_the_last_releases_data_is_restored() {
    let release = Release::all().next().expect("a release");
    let backup = Site::member(release).await.lockc("backup -").unwrap();
    let backup = String::from_utf8_lossy(&backup.stdout);
    assert_file_is_restored(release, &backup, Source::Backup).await;
}

async fn assert_all_is_restored(release: Release) {
    let locks = recorded_locks(release);
    let grants = locks.iter().flat_map(holders);
    let date = grants.filter_map(|it| it["since"].as_i64()).max();
    let site = Site::restored(release, None).await;
    assert_has_the_state(&site, &locks, Source::Directory, date.expect("a grant"));
    assert_no_session_is_back(&site, release).await;
    drop(site);

    let mut with_backups = Release::all().take_while(|it| *it != Release::BEFORE_BACKUPS);
    if with_backups.any(|it| it == release) {
        assert_file_is_restored(release, &release.fixture("backup.json"), Source::Backup).await;
    }
    if release.path("jobs.json").exists() {
        let export = release.fixture("jobs.json");
        assert_file_is_restored(release, &export, Source::Export).await;
        // With today's date, none of its records has ended.
        let mut export: Value = serde_json::from_str(&export).expect("JSON");
        export["exported_at"] = now().into();
        assert_file_is_restored(release, &export.to_string(), Source::Export).await;
    }
}

async fn assert_file_is_restored(release: Release, text: &str, source: Source) {
    let file: Value = serde_json::from_str(text).expect("JSON");
    let date = file["exported_at"].as_i64().expect("a date");
    let site = Site::restored(release, Some(text)).await;
    assert_has_the_state(&site, &recorded_locks(release), source, date);
}

fn assert_has_the_state(site: &Site, recorded: &[Value], source: Source, date: i64) {
    let listing = site.lockc("ls --json").unwrap();
    let listing: Value = serde_json::from_slice(&listing.stdout).expect("JSON");
    let restored = listing["locks"].as_array().expect("a list");
    let find = |locks: &[Value], name: &Value| locks.iter().find(|it| it["name"] == *name).cloned();
    for lock in restored {
        assert!(find(recorded, &lock["name"]).is_some(), "{lock}");
        assert_eq!(lock["waiters"], 0, "{lock}");
    }
    for was in recorded {
        let is = find(restored, &was["name"]).unwrap_or_default();
        assert!(
            is_restored(&is, was, source, date),
            "{source:?} of {date}: {is}\nwas\n{was}"
        );
    }
    assert_tokens_rise(site, recorded);
    if find(recorded, &"log/job/.once/forever".into()).is_some() {
        let job = "run --once forever --remember forever log/job -- false";
        site.lockc(job).assert().success();
    }
}

/// Whether a lock `is` what it should be, if it `was` so at `date`. A free lock is null.
fn is_restored(is: &Value, was: &Value, source: Source, date: i64) -> bool {
    let is_record = was["name"].as_str().expect("a name").contains("/.once");
    if source == Source::Export && !is_record {
        return is.is_null();
    }
    if was["state"] == "plain" {
        return is["state"] == "plain";
    }
    let holder = &was["holders"][0];
    let since = holder["since"].as_i64().expect("a time");
    let (earliest, latest) = match (holder["retained_seconds"].as_i64(), source) {
        (Some(FOREVER), _) => return is["holders"][0]["value"] == "remember=forever",
        // An upgraded cluster was down for a day after the grant, and that day may count.
        (Some(left), Source::Directory) => (since + left, date + left),
        (Some(left), _) => (date + left, date + left),
        (None, Source::Directory) => (now() + LEASE, now() + LEASE),
        (None, _) => return is.is_null(),
    };
    let ends = earliest - SLACK..latest + SLACK;
    let retained = holders(is).filter_map(|it| it["retained_seconds"].as_i64());
    match retained.max() {
        Some(left) => ends.contains(&(now() + left)) && has_the_same_mode(is, was),
        None => is.is_null() && ends.start < now(),
    }
}

fn has_the_same_mode(is: &Value, was: &Value) -> bool {
    let mode = |it: &Value| ["mode", "permits", "weight"].map(|field| it[field].clone());
    holders(is).map(mode).eq(holders(was).map(mode))
}

fn assert_tokens_rise(site: &Site, recorded: &[Value]) {
    let grants = recorded.iter().flat_map(holders);
    let highest = grants.filter_map(|it| it["token"].as_i64()).max();
    let clock = (now() - SLACK) * 1_000_000;
    let ran = site.lockc("run fenced -- printenv LOCK_TOKEN").unwrap();
    let token: i64 = serde_json::from_slice(&ran.stdout).expect("a token");
    assert!(Some(token) > highest && token > clock, "{token}");
}

async fn assert_no_session_is_back(site: &Site, release: Release) {
    for line in release.fixture("sessions.txt").lines() {
        let secret = line.rsplit(' ').next().expect("a secret");
        let renew = site.send("http", "POST /v1/sessions/renew", secret, "");
        let answer = renew.await;
        assert_eq!(answer.status, 410, "{line}: {answer:?}");
    }
}

fn recorded_locks(release: Release) -> Vec<Value> {
    let parse = |line| serde_json::from_str(line).expect("JSON");
    release.fixture("locks.jsonl").lines().map(parse).collect()
}

fn holders(lock: &Value) -> impl Iterator<Item = &Value> {
    lock["holders"].as_array().into_iter().flatten()
}

fn now() -> i64 {
    let now = UNIX_EPOCH.elapsed().expect("a clock");
    now.as_secs().cast_signed()
}
