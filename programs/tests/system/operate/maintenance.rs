//! Procedures in which the servers keep their state.

use futures::future::try_join_all;
use lockservice::Clerk;
use lockservice_test_support::launch::TIMEOUT;
use lockservice_test_support::testbed::poll;

use super::application::Application;
use super::site::{CLUSTER, PAIR, Site};

/// Replaces a member that does not run by an empty server at the same address.
async fn replace(site: &mut Site, server: usize, listed_at: &str) {
    site.sh(&format!(
        "lockc members remove {listed_at}; rm -r data{server}"
    ));
    site.join(server).await;
    site.until_whole().await;
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_rolling_restart_and_the_return_of_a_lost_server() {
    for hosts in [PAIR, CLUSTER] {
        let mut site = Site::start(hosts).await;
        let mut application = Application::start(&site).await;
        site.rolling_restart().await;
        for server in 0..site.size() {
            site.kill(server);
            application.check(&site);
            site.start_one(server).await;
            site.until_whole().await;
        }
        application.stop().await;
    }
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn growing_a_cluster_of_one_and_replacing_and_moving_a_member() {
    let mut site = Site::start(&CLUSTER[..1]).await;
    let mut application = Application::start(&site).await;
    let first = site.addresses[0].clone();
    site.list_three();
    for server in [1, 2] {
        site.join(server).await;
    }
    application.check(&site);

    site.kill(0);
    replace(&mut site, 0, &first).await;
    application.check(&site);

    site.terminate(1).await;
    site.addresses[1] = site.elsewhere(1);
    site.start_one(1).await;
    site.until_whole().await;
    application.check(&site);
    application.stop().await;
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn moving_all_members_while_one_disk_is_lost() {
    let mut site = Site::start(CLUSTER).await;
    let mut application = Application::start(&site).await;
    application.stop().await;
    site.kill_all();
    let lost = site.addresses[2].clone();
    site.sh("rm -r data2");
    site.addresses = (0..3).map(|server| site.elsewhere(server)).collect();
    site.start_all().await;
    let refusal = site.sh("! lockc members init 2>&1");
    assert!(
        refusal.contains("only those that still have their data"),
        "{refusal}"
    );

    site.sh(&format!(
        "LOCK_SERVERS={} lockc members init",
        site.addresses[..2].join(",")
    ));
    site.kill(2);
    replace(&mut site, 2, &lost).await;
    application.check(&site);
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn an_old_copy_of_a_member_gives_way_to_the_real_one() {
    const COPY: usize = 3;
    let mut site = Site::start(CLUSTER).await;
    site.terminate(0).await;
    site.sh("cp -a data0 data3");
    site.start_one(0).await;
    let mut application = Application::start(&site).await;
    site.until_whole().await;
    let members = || site.json("lockc members list --json")["members"].take();
    poll("no member lags", members, |it| {
        (0..3).all(|member| it[member]["lag"] == 0)
    });

    // The copy starts elsewhere while the real member restarts.
    site.terminate(0).await;
    let (code, log) = site.member(COPY, &site.elsewhere(0)).run(site.path()).await;
    assert!(
        log.contains("is an older copy") && code == Some(70),
        "{log}"
    );

    // The copy takes the listed address, and the real member starts elsewhere.
    let copy = site.member(COPY, &site.addresses[0]);
    site.serve(COPY, copy).await;
    site.addresses[0] = site.elsewhere(0);
    site.start_one(0).await;
    assert_eq!(site.process_mut(COPY).wait(TIMEOUT).await.code(), Some(70));
    site.until_whole().await;

    // The real member leads when it is killed, so it has acknowledged nothing to the next leader.
    site.sh(&format!("lockc members transfer {}", site.addresses[0]));
    site.until_whole().await;
    site.kill(0);
    let (_, log) = site.member(COPY, &site.elsewhere(1)).run(site.path()).await;
    assert!(log.contains("is an older copy"), "{log}");
    site.start_one(0).await;
    site.until_whole().await;
    application.check(&site);
    application.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_server_with_many_holders_moves_them_before_it_stops() {
    for hosts in [PAIR, CLUSTER] {
        let mut site = Site::start(hosts).await;
        let mut guards = Vec::new();
        for number in 0..220 {
            let clerk = Clerk::builder(site.addresses[0].parse().expect("an address"));
            let clerk = clerk.lease(TIMEOUT).connect().await.expect("it answers");
            guards.push(clerk.acquire(number.to_string()).await.expect("it is free"));
        }
        site.terminate(0).await;
        assert!(site.log(0).contains("moving clients to other servers"));
        let released = try_join_all(guards.into_iter().map(lockservice::LockGuard::release)).await;
        released.expect("all were held");
    }
}
