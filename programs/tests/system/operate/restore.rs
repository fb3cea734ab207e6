//! `lockd restore` from each kind of source, with TLS and a policy, while no client is stopped.

use super::scene::{Scene, Source};
use super::site::{CLUSTER, PAIR, Site};

const FIVE: &[&str] = &[
    "127.0.0.1",
    "127.0.0.2",
    "127.0.0.3",
    "127.0.0.4",
    "127.0.0.5",
];

#[tokio::test]
async fn a_restore_from_a_survivor_loses_nothing() {
    let mut scene = Scene::start(CLUSTER).await;
    scene.take_long_ticket();
    scene.go_on();
    scene.raise_tokens();
    scene.lose_all(Some(2));
    scene.restore("old2", Source::Current).await;
}

async fn restore_from_a_backup(mut scene: Scene) {
    scene.raise_tokens();
    scene.site.sh("lockc backup saved.json");
    scene.go_on();
    scene.take_short_ticket();
    scene.lose_all(None);
    scene.restore("saved.json", Source::File).await;
}

#[tokio::test]
async fn a_restore_from_a_backup_loses_only_what_is_newer() {
    restore_from_a_backup(Scene::start(CLUSTER).await).await;
}

/// The last member fails early. The one before it has the whole log when all are lost.
async fn lose_with_a_lagging_member(hosts: &[&str]) -> Scene {
    let mut scene = Scene::start(hosts).await;
    scene.take_long_ticket();
    scene.lose(hosts.len() - 1);
    scene.go_on();
    scene.lose_all(Some(hosts.len() - 2));
    scene
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_restore_from_a_survivor_that_lagged_loses_only_what_it_missed() {
    let scene = lose_with_a_lagging_member(CLUSTER).await;
    scene.restore("old2", Source::Lagging).await;
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_restore_takes_the_most_up_to_date_directory_in_either_order() {
    for paths in ["old1 old2", "old2 old1"] {
        let scene = lose_with_a_lagging_member(CLUSTER).await;
        scene.restore(paths, Source::Current).await;
    }
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_restore_from_two_of_five_gives_a_whole_cluster_of_five() {
    let scene = lose_with_a_lagging_member(FIVE).await;
    scene.restore("old4 old3", Source::Current).await;
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_restore_from_a_pairs_backup_turns_it_into_a_cluster() {
    let scene = Scene::start(PAIR).await;
    scene.site.sh("lockc cert server tls 127.0.0.3");
    restore_from_a_backup(scene).await;
}

#[tokio::test]
async fn an_old_member_that_returns_is_refused_by_clients_and_told_to_stop() {
    const OLD: usize = 2;
    let mut site = Site::start(CLUSTER).await;
    site.sh("lockc lock pause; lockc backup saved.json");
    site.kill_all();
    site.sh("rm -r data0 data1");
    site.sh(&site.restore_line(0, "saved.json --wait 100ms"));
    site.start_one(0).await;

    // It returns while the second server is down, then empty, and then a member of the new cluster.
    assert_is_told_to_stop(&mut site, OLD).await;
    site.start_one(1).await;
    assert_is_told_to_stop(&mut site, OLD).await;
    site.sh(&format!("lockc members add {}", site.addresses[1]));
    assert_is_told_to_stop(&mut site, OLD).await;

    site.sh(&format!("rm -r data{OLD}"));
    site.join(OLD).await;
    site.until_whole().await;
    site.exits("lockc lock pause", 1, &[]).await;
}

/// Starts an old member, checks what it and a new client say, and stops it.
async fn assert_is_told_to_stop(site: &mut Site, old: usize) {
    site.start_one(old).await;
    site.logs(old, "belongs to another cluster").await;
    site.logs(old, "has not served for").await;
    let refused = site.exits("lockc lock a", 2, &["mixes two clusters"]).await;
    let status = site.sh("lockc status 2>&1 || true");
    let log = site.log(old);
    assert!(log.contains("stop this server"), "{log}");
    for said in [log, refused.stderr, status] {
        let misleads = said.contains("members init") || said.contains("members remove");
        assert!(!misleads, "{said}");
    }
    site.terminate(old).await;
}

#[tokio::test]
async fn the_help_and_the_status_after_a_loss_name_the_restore() {
    let mut site = Site::start(CLUSTER).await;
    let help = site.sh("lockd --help");
    assert!(help.contains("lockd restore"), "{help}");

    site.kill_all();
    site.sh("rm -r data0 data1");
    site.start_all().await;
    let status = site.sh("lockc status");
    let status = status.split_whitespace().collect::<Vec<_>>().join(" ");
    let (_, advice) = status
        .split_once("some servers have no data")
        .expect(&status);
    assert!(advice.contains("lockd restore"), "{status}");
}
