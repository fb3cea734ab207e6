//! Procedures in which running servers get a part of their state back.

use std::fs;
use std::time::Duration;

use super::application::Application;
use super::site::{CLUSTER, PAIR, Site};

const PAGES: [&str; 4] = [
    include_str!("../../../../docs/backups.md"),
    include_str!("../../../../docs/fencing.md"),
    include_str!("../../../../docs/pair-failures.md"),
    include_str!("../../../../docs/restore.md"),
];

/// Returns the first block of the manual that has `marker`, with the test's paths.
pub(super) fn script(marker: &str) -> String {
    let mut blocks = PAGES
        .iter()
        .flat_map(|it| it.split("```").skip(1).step_by(2));
    let block = blocks.find(|it| it.contains(marker));
    let (_language, text) = block.and_then(|it| it.split_once('\n')).expect(marker);
    let text = text.replace("/var/backups/lockservice", "saves");
    text.replace("/usr/local/bin/", "./")
        .replace("/etc/lockc/env", "./env")
        .replace("/etc/lockc/", "tls/")
}

/// Installs the script of the manual's job, and runs it.
fn regular_backup() -> String {
    script("cat > /usr/local/bin/save-locks") + "./save-locks"
}

#[tokio::test]
async fn the_routine_of_the_manual_saves_under_a_policy_raises_its_alarm_and_rehearses() {
    let mut site = Site::start_secure(CLUSTER).await;
    site.sh("lockc cert client tls backup; lockc run --once v1 --remember 1d job -- true");
    let policy = "identity = [{ name = 'ops', san = ['client'], roles = ['ops'] }, \
                  { name = 'backup', san = ['backup'], roles = ['backup'] }]
                  role.ops = { admin = true, '*' = ['lock', 'look'] }\n";
    let identity = script("[role.backup]");
    let role = &identity[identity.find("[role.backup]").expect("a role")..];
    fs::write(site.path().join("access.toml"), policy.to_owned() + role).expect("a file");
    site.rolling_restart().await;

    let check = script("lockc jobs check");
    site.exits(&check, 1, &[]).await;
    site.sh(&script("cat > /usr/local/bin/save-locks"));
    let crontab = script("0 * * * *");
    let (_, command) = crontab.split_once("* * * *").expect("a schedule");
    assert!(!command.contains('%'), "cron would end the command there");
    // The script changes its directory, and as under cron, only a file names the servers.
    let command = command.replace("=tls/", "=$PWD/tls/");
    site.sh(&format!(
        "printf '%s\\n' LOCK_SERVERS=$LOCK_SERVERS LOCK_TLS_CA=$PWD/tls/ca.pem > env
         unset LOCK_SERVERS LOCK_TLS_CA LOCK_TLS_CERT LOCK_TLS_KEY; {command}"
    ));
    site.sh(&check);
    let verified = site.sh(&script("| tail -1)\" --dry-run"));
    assert!(verified.contains("1 record"), "{verified}");
    let rehearsal = script("mktemp").replace("ls saves", "ls $PWD/saves");
    assert!(site.sh(&rehearsal).contains("job/.once/v1"));
    site.until_whole().await;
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
    let import = script("--locks\n").replace("backup-1798761600.json", "$1");
    let import_the_first = format!("set -- saves/backup-*.json; {import}");
    site.sh(&import_the_first);
    site.sh(&import_the_first);
    application.check(site);
    site.sh("lockc run -n -E 0 flag -- false; lockc run -n -E 0 no-record -- false");
    let record = site.json("lockc show --json db/migrate/.once/v42");
    assert_eq!(record["holders"][0]["value"], "remember=forever");
}

#[tokio::test]
async fn a_pair_that_lost_both_servers_imports_its_regular_backup() {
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
        new.sh(&format!("cp -r '{}'/saves .", old.path().display()));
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
        site.sh(&script("lockc raise-tokens"));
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
