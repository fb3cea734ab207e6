//! `lockd restore` from each kind of source, with TLS and a policy, while no client is stopped.

use super::recovery::script;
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
async fn a_pause_takes_the_place_of_what_the_source_has_until_the_operator_ends_it() {
    let mut site = Site::start(&CLUSTER[..1]).await;
    site.sh(
        "lockc lock flag; lockc run --at-least 1h --shared spaced -- true
         lockc acquire --lease 1h ticket; lockc acquire --lease 1h other",
    );
    site.kill(0);
    site.sh("mv data0 old");
    let paused = ["flag", "spaced", "ticket", "db/migrate"];
    let options = paused.map(|it| format!("--pause {it}")).join(" ");
    let said = site.sh(&site.restore_line(0, &format!("old --wait 100ms {options}")));
    assert!(said.contains("`other` stays") && !said.contains("`ticket` stays"));
    site.start_one(0).await;
    let other = site.sh("lockc show other");
    assert!(other.contains("retained until") && !other.contains("released"));
    for name in paused {
        assert_eq!(
            site.json(&format!("lockc show --json {name}"))["state"],
            "plain"
        );
    }

    let job = site.background("exec lockc run --once v42 --remember 1d db/migrate -- false");
    site.sh(&script("\"exported_at\""));
    let unlocks = said.lines().filter(|it| it.contains("lockc jobs resume"));
    assert_eq!(
        unlocks
            .filter(|it| site.sh(it).ends_with("is resumed"))
            .count(),
        4
    );
    assert_eq!(job.ended().await.code, Some(0));
    site.sh("for it in flag spaced ticket; do lockc run -n $it -- true; done");
}

#[tokio::test]
async fn a_restore_from_a_cluster_that_nobody_has_used_leaves_the_tokens_at_the_clock() {
    let mut site = Site::start(&CLUSTER[..1]).await;
    site.terminate(0).await;
    site.sh("mv data0 old");
    let said = site.sh(&site.restore_line(0, "old --wait 100ms"));
    assert!(!said.contains("1970"), "{said}");
    site.start_one(0).await;
    let token = site.json("lockc run a -- printenv LOCK_TOKEN").as_u64();
    let soon = site
        .json("date +%s")
        .as_u64()
        .map(|it| (it + 60) * 1_000_000);
    assert!(token < soon, "{token:?}");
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

    site.kill(2);
    site.sh("rm -r data2");
    site.start_one(2).await;
    site.logs(2, "belongs to no cluster yet").await;
    let call = site.exits("lockc --timeout 1s lock a", 69, &[]).await;
    for said in [site.log(2), site.sh("lockc status"), call.stderr] {
        let said = said.split_whitespace().collect::<Vec<_>>().join(" ");
        let ways = ["members add", "lockd restore", "members init"];
        assert!(ways.iter().all(|it| said.contains(it)), "{said}");
    }
}
