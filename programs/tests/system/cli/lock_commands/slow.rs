//! Servers that are slow, or hang.

use std::time::Duration;

use futures::future::join_all;
use lockservice::testkit::{Cluster, Direction, Pair, PairOptions, Proxy};
use lockservice::{Clerk, ServerId, Servers};
use tokio::time::timeout;

use super::waiters::queue;
use crate::support::lockc::Lockc;
use crate::support::program::TIMEOUT;

/// Each reply takes longer than a dial may before it is repeated, also the one after the grant.
#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn run_gives_the_servers_the_whole_timeout_however_short_its_wait_for_the_lock() {
    let (pair, cluster) = tokio::join!(Pair::start(PairOptions::threads()), Cluster::start(3));
    let run = async |servers: &Servers, name: &str, wait: &str| {
        let proxy = Proxy::start(servers.addresses()[0].clone()).await;
        let proxy = proxy.expect("a proxy");
        proxy.delay(Direction::Replies, Duration::from_millis(2_100));
        let line = format!(
            "run {wait} -E 0 --at-least 60s --timeout 50s --lease 5m --no-discovery \
             {name} -- echo ran"
        );
        let args: Vec<_> = line.split(' ').collect();
        let mut run = Lockc::at(proxy.addr()).args(args).start();
        assert_eq!(run.line().await, "ran");
    };
    let engines = [pair.servers(), cluster.servers()].into_iter();
    join_all(engines.flat_map(|it| [run(it, "a", "-n"), run(it, "b", "-w0.1")])).await;
}

/// The leader would hold the waiter's poll for 15 minutes.
async fn hands_over_after(servers: &Servers, leader: ServerId, fault: impl FnOnce()) {
    let at_leader = Servers::of([servers.address(leader).clone()]).expect("a list");
    let builder = Clerk::builder(at_leader)
        .lease(Duration::from_hours(1))
        .timeout(TIMEOUT);
    let holder = builder.clone().connect().await.expect("a server answers");
    let waiter = builder.connect().await.expect("a server answers");
    let held = holder.acquire("x").await.expect("it is free");
    let waiting = queue(&waiter, "x", 0).await;
    fault();
    held.release().await.expect("the next leader answers");
    let granted = timeout(TIMEOUT, waiting)
        .await
        .expect("it learns of the grant");
    let _guard = granted.expect("no panic");
}

#[tokio::test]
async fn a_waiter_does_not_wait_for_the_poll_at_a_leader_that_hangs_or_is_cut_off() {
    let of_pair = async {
        let mut pair = Pair::start(PairOptions::threads()).await;
        let primary = pair.primary().await.expect("it is whole");
        hands_over_after(&pair.servers().clone(), primary, || pair.stop(primary)).await;
    };
    let of_cluster = async |fault: fn(&mut Cluster, ServerId)| {
        let mut cluster = Cluster::start(3).await;
        let servers = cluster.servers().clone();
        let leader = cluster.leader().await;
        hands_over_after(&servers, leader, || fault(&mut cluster, leader)).await;
    };
    let cut_off = of_cluster(|cluster, leader| cluster.isolate(leader));
    tokio::join!(of_pair, of_cluster(Cluster::stop), cut_off);
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn no_command_waits_out_its_timeout_for_a_first_server_that_hangs() {
    let (mut pair, mut cluster) =
        tokio::join!(Pair::start(PairOptions::threads()), Cluster::start(3));
    pair.stop(ServerId::A);
    cluster.stop(ServerId::A);
    let commands = [
        ("lock a", "true"),
        ("unlock b", "false"),
        ("run -n c -- echo ran", "ran"),
        ("ls", "NAME"),
        ("show d", "d is free"),
        ("why d", "d is free"),
        ("break d --token 1 --reason why", "false"),
        ("watch a", "a: locked"),
        ("elect e", "leader"),
        ("top", "SERVER"),
        ("whoami", "any"),
        ("bench --json --warm-up 1ms --duration 10ms", "{"),
    ];
    let check = async |servers: &Servers, (line, expected): (&str, &str)| {
        let args: Vec<_> = ["--timeout=1h"]
            .into_iter()
            .chain(line.split(' '))
            .collect();
        let printed = Lockc::at(servers).args(args).start().line().await;
        assert!(printed.contains(expected), "{line}: {printed}");
    };
    let engines = [pair.servers(), cluster.servers()].into_iter();
    join_all(engines.flat_map(|servers| commands.map(|it| check(servers, it)))).await;
}

#[tokio::test]
async fn without_a_timeout_run_tries_to_connect_for_about_as_long_as_it_would_wait() {
    let directory = tempfile::tempdir().expect("a directory");
    let nowhere = format!("unix:{}/a", directory.path().display());
    let limits = [("-n", "2s"), ("-w0.1", "2s"), ("-w2.2", "2s 200ms")];
    let runs = limits.map(|(wait, limit)| {
        let run = Lockc::at(&nowhere).args(["run", wait, "x", "true"]);
        (run.start(), limit)
    });
    for (run, limit) in runs {
        let ended = run.ended().await;
        assert_eq!(ended.code, Some(69));
        assert!(
            ended.stderr.contains(&format!("within {limit};")),
            "{ended:?}"
        );
    }
}
