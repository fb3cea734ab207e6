//! Procedures in which running servers get a part of their state back.

use std::time::Duration;

use super::application::Application;
use super::site::{CLUSTER, PAIR, Site};

const PAGE: &str = include_str!("../../../../docs/backups.md");

fn scripts() -> impl Iterator<Item = &'static str> {
    PAGE.split("```").filter_map(|it| it.strip_prefix("sh\n"))
}

/// Returns the script of the manual that begins with `start`.
fn script(start: &str) -> &'static str {
    scripts()
        .find(|it| it.starts_with(start))
        .expect("the manual has it")
}

/// Returns the command of the manual's cron line. As under cron, only a file names the servers.
fn regular_backup() -> String {
    let mut lines = scripts().flat_map(str::lines);
    let line = lines.find(|it| !it.starts_with('#') && it.contains("lockc backup"));
    let line = line.expect("the manual has it");
    let command = line.splitn(6, ' ').last().expect("five fields of time");
    let has_bare_percent = command.replace(r"\%", "").contains('%');
    assert!(!has_bare_percent, "cron would end the command there");
    let command = command
        .replace(r"\%", "%")
        .replace("/etc/lockc/env", "./env");
    assert!(!command.contains(" /"), "it leaves the test's directory");
    format!("echo LOCK_SERVERS=$LOCK_SERVERS > env; unset LOCK_SERVERS; {command}")
}

/// Runs an application, stops it, and saves its records.
async fn run_and_save(site: &Site) -> Application {
    let mut application = Application::start(site).await;
    application.stop().await;
    site.sh("lockc lock flag; lockc run --at-least 1h no-record -- true");
    site.sh(&regular_backup());
    // Tokens are promised to exceed those that are more than a second old.
    tokio::time::sleep(Duration::from_secs(1)).await;
    application
}

fn put_back_and_check(site: &Site, mut application: Application) {
    application.write(site);
    site.wait_for_status("tokens follow the clock", |it| {
        it["tokens_follow_clock"] == true
    });
    // A regular save may come between the loss and the repair.
    site.sh(&regular_backup());
    let import = script("lockc jobs import").replace("backup-1798761600.json", "$1");
    let import_the_first = format!("set -- backup-*.json; {import}");
    site.sh(&import_the_first);
    site.sh(&import_the_first);
    application.check(site);
    site.sh("lockc run -n -E 0 flag -- false; lockc run -n -E 0 no-record -- false");
    let record = site.json("lockc show --json db/migrate/.once/v42");
    assert_eq!(record["holders"][0]["value"], "remember=forever");
}

#[tokio::test]
async fn a_pair_that_lost_both_servers_imports_the_backup_of_the_crontab() {
    let mut site = Site::start(PAIR).await;
    let application = run_and_save(&site).await;
    site.kill_all();
    // A save that fails must leave the last one as it was.
    let save = format!("export LOCK_TIMEOUT=100ms; {}", regular_backup());
    site.exits(&save, 69, &[]).await;
    site.start_all().await;
    put_back_and_check(&site, application);
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_listing_is_put_back_by_an_import() {
    let mut site = Site::start(PAIR).await;
    let mut application = run_and_save(&site).await;
    site.sh("lockc ls --json > locks.json");
    site.kill_all();
    site.start_all().await;
    site.sh("lockc jobs import locks.json");
    application.fence = 0;
    application.check(&site);
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_move_to_servers_that_were_started_before_the_old_ones() {
    for (from, to) in [(PAIR, CLUSTER), (CLUSTER, PAIR)] {
        let new = Site::start(to).await;
        let mut old = Site::start(from).await;
        let application = run_and_save(&old).await;
        old.stop_all().await;
        new.sh(&format!("cp '{}'/backup-*.json .", old.path().display()));
        put_back_and_check(&new, application);
    }
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn one_server_of_a_pair_alone() {
    let mut site = Site::start(PAIR).await;
    let application = run_and_save(&site).await;
    site.kill_all();
    let alone = site.launch(1).args(["--alone"]);
    site.serve(1, alone).await;
    put_back_and_check(&site, application);
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn raising_tokens_after_a_wrong_clock() {
    for hosts in [PAIR, CLUSTER] {
        let mut site = Site::start(hosts).await;
        let mut application = Application::start(&site).await;
        site.lockc(&["raise-tokens", "8000000000000001"])
            .assert()
            .code(2);
        application.fence = 2_500_000_000_000_000;
        assert_eq!(site.sh("lockc raise-tokens 2>&1"), "");
        assert!(site.status()["tokens_ahead_seconds"].is_null());
        site.sh(script("lockc raise-tokens"));
        assert!((0..site.size()).any(|it| site.log(it).contains("above=2500000000000000")));
        for command in ["lockc raise-tokens 7 2>&1", "lockc status"] {
            let said = site.sh(command);
            assert!(said.contains("tokens have reached 25000000"), "{said}");
        }
        site.wait_for_status("tokens are ahead", |it| {
            it["tokens_ahead_seconds"].as_u64() > Some(60)
        });
        site.logs(0, "ahead of the clock").await;
        site.rolling_restart().await;
        application.check(&site);
        application.stop().await;
    }
}
