//! Procedures in which the servers forget their state, or a part of it.

use std::time::Duration;

use super::application::Application;
use super::site::{CLUSTER, PAIR, Site};

const PAGE: &str = include_str!("../../../../docs/backups.md");

/// Returns the script of the manual that begins with `start`.
fn script(start: &str) -> &'static str {
    let mut scripts = PAGE.split("```").filter_map(|it| it.strip_prefix("sh\n"));
    scripts
        .find(|it| it.starts_with(start))
        .expect("the manual has it")
}

/// Runs an application, stops it, and saves its records.
async fn run_and_save(site: &Site) -> Application {
    let mut application = Application::start(site).await;
    application.stop().await;
    site.sh("lockc lock flag; lockc run --at-least 1h no-record -- true");
    site.sh(script("lockc jobs export"));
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
    site.sh(script("lockc jobs export"));
    let import = script("lockc jobs import").replace("records-1798761600.json", "$1");
    let import_the_first = format!("set -- records-*.json; {import}");
    site.sh(&import_the_first);
    site.sh(&import_the_first);
    application.check(site);
    let record = site.json("lockc show --json db/migrate/.once/v42");
    assert_eq!(record["holders"][0]["value"], "remember=forever");
}

#[tokio::test]
async fn a_restore_from_a_cold_backup() {
    let mut site = Site::start(CLUSTER).await;
    site.stop_all().await;
    site.sh("mkdir backup; cp -a data? backup");
    site.start_all().await;
    let application = run_and_save(&site).await;
    site.stop_all().await;
    site.sh("rm -r data?; cp -a backup/* .");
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
        new.sh(&format!("cp '{}'/records-*.json .", old.path().display()));
        put_back_and_check(&new, application);
    }
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_new_cluster_after_the_loss_of_a_majority() {
    let mut site = Site::start(CLUSTER).await;
    let application = run_and_save(&site).await;
    site.kill_all();
    // A save that fails must leave the last one as it was.
    let save = format!("export LOCK_TIMEOUT=100ms; {}", script("lockc jobs export"));
    assert_eq!(
        site.shell(&save).output().expect("a shell").status.code(),
        Some(69)
    );
    site.sh("rm -r data0 data1; mv data2 old");
    site.start_all().await;
    site.initialize().await;
    put_back_and_check(&site, application);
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
