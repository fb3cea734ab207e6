//! The failures of a cluster, from `docs/cluster-failures.md`.

use std::fs::{self, Permissions};
use std::os::unix::fs::{FileExt as _, PermissionsExt as _};
use std::time::Duration;

use futures::future::try_join_all;
use lockservice::Clerk;
use lockservice::testkit::{Direction, Proxy};
use lockservice_test_support::launch::TIMEOUT;
use rustix::io::Errno;

use super::WHOLE;
use super::site::Who::{self, Follower, Leader, Third};
use super::site::{Setup, Site};
use super::views::Told;
use crate::support::whole::wait_until_whole;

/// The fault of a disk whose syncs hang.
const STALL: usize = 1;

const FOLLOWER_DOWN: Told = Told {
    whole: false,
    serves: true,
    verdict: "The cluster is NOT whole. It serves",
    details: &["is unreachable: nobody listens there"],
    blamed: &[Follower],
    page: (Third, None),
    alerts: &["LockdDown {F}", "LockdNotWhole {F}"],
    logs: &[
        (Leader, "WARN* at {F} is unreachable: nobody listens there"),
        (Third, "WARN* at {F} is unreachable: nobody listens there"),
    ],
};

const FOLLOWER_BACK: &[(Who, &str)] = &[(Leader, "at {F} is back"), (Third, "at {F} is back")];

/// The follower runs, and takes no part.
const FOLLOWER_OUT: Told = Told {
    details: &[],
    alerts: &["LockdNotWhole {F}"],
    ..FOLLOWER_DOWN
};

const LEADER_DOWN: Told = Told {
    details: &["is unreachable"],
    blamed: &[Leader],
    alerts: &["LockdDown {L}", "LockdNotWhole {L}"],
    logs: &[
        (Follower, "WARN* at {L} is unreachable"),
        (Third, "WARN* at {L} is unreachable"),
    ],
    ..FOLLOWER_DOWN
};

const LEADER_BACK: &[(Who, &str)] = &[(Follower, "at {L} is back"), (Third, "at {L} is back")];

const LEADER_OUT: Told = Told {
    details: &["no leader  ", "does not serve: there is no leader"],
    alerts: &["LockdNotWhole {L}"],
    logs: &[
        (Leader, "WARN*there is no leader"),
        (Third, "WARN* at {L} is unreachable"),
    ],
    ..LEADER_DOWN
};

const ONLY_LEADER: Told = Told {
    whole: false,
    serves: false,
    verdict: "This member has no leader, and cannot reach the others. They may be serving.",
    details: &[
        "no leader",
        "an election needs a majority, and this member cannot reach",
    ],
    blamed: &[Leader, Follower, Third],
    page: (Leader, None),
    alerts: &[
        "LockdDown {F}",
        "LockdDown {T}",
        "LockdNotWhole {L}",
        "LockdNobodyLeads",
    ],
    logs: &[
        (Leader, "WARN*there is no leader*{F}*{T}"),
        (Leader, "WARN* at {F} is unreachable"),
        (Leader, "WARN* at {T} is unreachable"),
    ],
};

/// The verdict if so many members reply that the others are no majority.
const NOT_SERVING: &str = "The cluster does NOT serve: there is no leader";

const ALL_DOWN: Told = Told {
    verdict: "No server is running at these addresses. A cluster keeps its locks on disk",
    details: &[],
    alerts: &[
        "LockdDown {L}",
        "LockdDown {F}",
        "LockdDown {T}",
        "LockdNobodyLeads",
    ],
    logs: &[],
    ..ONLY_LEADER
};

const MEMBERS_LOGGED: &[(Who, &str)] = &[(Leader, "the members are*{F}")];

/// Gives the follower's disk an error, and waits until it has exited.
async fn fail_disk(site: &mut Site, error: Errno) {
    let number = usize::try_from(error.raw_os_error()).expect("it is positive");
    site.set_disk(Follower, number);
    site.succeed("lock a").await;
    site.fails(Follower).await;
}

/// Restarts the follower after `harm` is done to its data, and waits until it has exited.
async fn harm_data(site: &mut Site, harm: impl FnOnce(&Site)) {
    site.kill(Follower);
    harm(site);
    site.launch(Follower);
    site.fails(Follower).await;
}

fn set_mode(site: &Site, mode: u32) {
    fs::set_permissions(site.data(Follower), Permissions::from_mode(mode)).expect("it is set");
}

fn damage_log(site: &Site) {
    let path = site.data(Follower).join("log-00000001");
    let first = fs::read(&path).expect("the log")[0];
    let log = fs::File::options().write(true).open(path).expect("the log");
    log.write_all_at(&[first ^ 1], 0).expect("it is written");
}

async fn restore_older_copy(site: &mut Site) {
    site.kill(Follower);
    site.copy_data(Follower, "data", "older").await;
    site.succeed("lock a").await;
    site.restart(Follower).await;
    wait_until_whole(TIMEOUT, async || site.status().await).await;
    site.kill(Follower);
    site.copy_data(Follower, "older", "data").await;
    site.restart(Follower).await;
}

rows! {
    ROWS, ignored: false;

    a_follower_is_lost: "a follower is lost", Cluster,
        async |site| site.kill(Follower), FOLLOWER_DOWN,
        Site::heal, FOLLOWER_BACK;

    the_leader_is_lost: "the leader is lost", Cluster,
        async |site| site.kill(Leader), LEADER_DOWN,
        Site::heal, LEADER_BACK;

    a_follower_cannot_connect_to_the_other:
        "a follower cannot connect to another", ClusterWithProxies,
        async |site| site.path_between(Follower, Third).cut(),
        Told {
            details: &[" cannot connect to "],
            blamed: &[],
            alerts: &["LockdNotWhole {F} to {T}"],
            logs: &[(Follower, "WARN* at {T} is unreachable")],
            ..FOLLOWER_DOWN
        },
        Site::heal, &[(Follower, "at {T} is back")];
}

rows! {
    RARER_ROWS, ignored: true;

    the_leader_hangs: "the leader hangs", Cluster,
        async |site| site.hang(&[Leader]), LEADER_DOWN,
        Site::heal, LEADER_BACK;

    the_leader_is_cut_off: "the leader is cut off", ClusterWithProxies,
        async |site| site.paths_of(Leader).for_each(Proxy::blackhole), LEADER_OUT,
        Site::heal, &[(Leader, "serves again"), (Third, "at {L} is back")];

    the_leader_is_asked_to_stop: "a server is asked to stop", Cluster,
        async |site| site.terminate(Leader).await,
        Told {
            logs: &[
                (Leader, "handing over"),
                (Follower, "WARN* at {L} is unreachable"),
                (Third, "WARN* at {L} is unreachable"),
            ],
            ..LEADER_DOWN
        },
        Site::heal, LEADER_BACK;

    both_followers_are_lost: "a majority is lost, or its disks stall", Cluster,
        async |site| { site.kill(Follower); site.kill(Third); }, ONLY_LEADER,
        Site::heal, &[(Leader, "serves again"), (Leader, "at {F} is back")];

    both_followers_hang: "a majority is lost, or its disks stall", Cluster,
        async |site| site.hang(&[Follower, Third]), ONLY_LEADER,
        Site::heal, &[(Leader, "serves again"), (Leader, "at {T} is back")];

    the_leader_and_a_follower_are_lost: "a majority is lost, or its disks stall", Cluster,
        async |site| { site.kill(Follower); site.kill(Leader); },
        Told {
            page: (Third, None),
            alerts: &["LockdDown {L}", "LockdDown {F}", "LockdNotWhole {T}", "LockdNobodyLeads"],
            logs: &[(Third, "WARN*there is no leader*{L}*{F}")],
            ..ONLY_LEADER
        },
        Site::heal, &[(Third, "serves again")];

    the_disks_of_a_majority_stall: "a majority is lost, or its disks stall", ClusterWithFaultyDisks,
        async |site| {
            site.set_disk(Follower, STALL);
            site.set_disk(Third, STALL);
            site.lockc("--timeout=2s lock a").await;
        },
        Told {
            verdict: NOT_SERVING,
            details: &["no leader", "disk stalled"],
            alerts: &[
                "LockdDiskStalled {F}", "LockdDiskStalled {T}", "LockdNobodyLeads",
                "LockdNotWhole {L}", "LockdNotWhole {F}", "LockdNotWhole {T}",
            ],
            logs: &[
                (Leader, "WARN*there is no leader"),
                (Leader, "WARN* at {F} is unreachable"),
                (Third, "WARN*the disk has stalled"),
            ],
            ..ONLY_LEADER
        },
        Site::heal, &[(Leader, "serves again"), (Follower, "the disk has resumed")];

    all_servers_are_killed: "all servers are killed at once", Cluster,
        async |site| site.kill_all(), ALL_DOWN,
        Site::heal, MEMBERS_LOGGED;

    all_servers_go_silent: "all servers are killed at once", Cluster,
        async |site| site.hang(&[Follower, Third, Leader]),
        Told { verdict: "they are down, or unreachable from here", ..ALL_DOWN },
        Site::heal, &[];

    a_disk_is_lost: "a disk is lost", Cluster,
        async |site| site.wipe(Follower).await,
        Told {
            details: &["no cluster  ", "at {F} is unreachable: another member has this address"],
            logs: &[(Leader, "WARN* at {F} is unreachable: another member has this address")],
            ..FOLLOWER_OUT
        },
        async |site| { site.remove(Follower).await; site.add(Follower).await; }, MEMBERS_LOGGED;

    a_disk_is_full: "a disk is full", ClusterWithFaultyDisks,
        async |site| fail_disk(site, Errno::NOSPC).await,
        Told {
            logs: &[
                (Follower, "free some space"),
                (Leader, "WARN* at {F} is unreachable"),
                (Third, "WARN* at {F} is unreachable"),
            ],
            ..FOLLOWER_DOWN
        },
        Site::heal, FOLLOWER_BACK;

    a_disk_fails: "a disk fails", ClusterWithFaultyDisks,
        async |site| fail_disk(site, Errno::IO).await,
        Told {
            logs: &[
                (Follower, "(os error 5)"),
                (Leader, "WARN* at {F} is unreachable"),
                (Third, "WARN* at {F} is unreachable"),
            ],
            ..FOLLOWER_DOWN
        },
        Site::heal, FOLLOWER_BACK;

    a_disk_stalls: "a disk stalls for 3 s", ClusterWithFaultyDisks,
        async |site| { site.set_disk(Follower, STALL); site.succeed("lock a").await; },
        Told {
            details: &["disk stalled", "the disk has stalled"],
            alerts: &["LockdDiskStalled {F}", "LockdNotWhole {F}"],
            logs: &[(Follower, "WARN*the disk has stalled"), (Leader, "WARN* at {F} is ")],
            ..FOLLOWER_OUT
        },
        Site::heal, &[(Follower, "the disk has resumed"), (Leader, "at {F} is back")];

    no_connection_reaches_the_leader: "no connection reaches the leader", ClusterWithProxies,
        async |site| site.paths_to(Leader).for_each(Proxy::blackhole), LEADER_OUT,
        Site::heal, &[(Leader, "serves again"), (Third, "at {L} is back")];

    a_file_is_damaged: "a file is damaged", Cluster,
        async |site| harm_data(site, damage_log).await,
        Told {
            logs: &[(Follower, "is damaged at byte"), (Leader, "WARN* at {F} is unreachable")],
            ..FOLLOWER_DOWN
        },
        async |site| site.replace(Follower).await, MEMBERS_LOGGED;

    a_data_directory_is_deleted: "a running member's files are deleted or moved", Cluster,
        async |site| fs::remove_dir_all(site.data(Follower)).expect("it is removed"),
        Told {
            verdict: "the data of a member would not survive a restart",
            details: &["was deleted"],
            logs: &[(Follower, "ERROR*run `lockc backup FILE`")],
            ..FOLLOWER_OUT
        },
        async |site| {
            site.remove(Follower).await;
            site.kill(Follower);
            site.restart(Follower).await;
            site.add(Follower).await;
        },
        MEMBERS_LOGGED;

    a_data_directory_is_open_to_others:
        "a data directory belongs to another server, is of another version, or is world-writable",
        Cluster,
        async |site| harm_data(site, |site| set_mode(site, 0o777)).await,
        Told {
            logs: &[(Follower, "chmod 700"), (Leader, "WARN* at {F} is unreachable")],
            ..FOLLOWER_DOWN
        },
        async |site| { set_mode(site, 0o700); site.heal().await; }, &[(Leader, "at {F} is back")];

    a_copy_of_a_running_server_starts:
        "a server starts with a copy of the data of one that runs", Cluster,
        async |site| site.run_copy(Follower).await,
        Told { logs: &[(Follower, "another copy of this data*{F}")], ..WHOLE },
        Site::heal, &[];

    a_server_starts_with_older_data: "a server starts with an older copy of its own data", Cluster,
        restore_older_copy,
        Told {
            logs: &[
                (Leader, "ERROR*has lost what it had on disk"),
                (Leader, "WARN* at {F} is not in sync"),
            ],
            ..FOLLOWER_OUT
        },
        async |site| site.replace(Follower).await, MEMBERS_LOGGED;

    a_server_moves: "a server starts at another address", Cluster,
        async |site| site.kill(Follower), FOLLOWER_DOWN,
        async |site| { site.relocate(Follower); site.restart(Follower).await; }, FOLLOWER_BACK;

    all_servers_move: "all servers start at other addresses", Cluster,
        async |site| {
            site.kill_all();
            site.everyone().iter().for_each(|&who| site.relocate(who));
            site.start_all().await;
        },
        Told {
            verdict: NOT_SERVING,
            page: (Leader, Some(&ONLY_LEADER)),
            alerts: &[
                "LockdNotWhole {L}", "LockdNotWhole {F}", "LockdNotWhole {T}", "LockdNobodyLeads",
            ],
            logs: &[(Leader, "WARN*there is no leader*run `lockc members init`")],
            ..ONLY_LEADER
        },
        async |site| site.succeed("members init").await, &[(Leader, "serves again")];

    a_removed_server_still_runs: "a removed server still runs", Cluster,
        async |site| site.remove(Follower).await,
        Told {
            verdict: "The cluster serves, but tolerates no failure",
            details: &["removed  ", "is not participating: it was removed"],
            logs: &[(Follower, "ERROR*no longer participates")],
            ..FOLLOWER_OUT
        },
        async |site| site.add(Follower).await, MEMBERS_LOGGED;
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_cluster_is_not_whole_before_a_restarted_follower_has_caught_up() {
    let mut site = Site::start(Setup::ClusterWithProxies).await;
    site.kill(Follower);
    let leader = site.address(Leader).replace("unix:", "");
    let leader = format!("unix:{}", site.path(leader).display());
    let clerk = Clerk::builder(leader.parse().expect("a list")).discovery(false);
    let clerk = clerk.connect().await.expect("it serves");
    let locks = (0..300).map(|number| clerk.lock(format!("{number:01000}")));
    try_join_all(locks).await.expect("they are free");
    for path in site.paths_to(Follower) {
        path.delay(Direction::Requests, Duration::from_millis(100));
    }
    let member = |status: &serde_json::Value, site: &Site, who, field: &str| {
        status["servers"][site.number(who)]["member"][field].as_u64()
    };
    let committed = member(&site.status().await, &site, Leader, "committed");
    site.restart(Follower).await;
    wait_until_whole(TIMEOUT, async || site.status().await).await;
    let status = site.status().await;
    assert!(committed.is_some());
    assert!(
        member(&status, &site, Follower, "last") >= committed,
        "{status}"
    );
}

#[tokio::test]
async fn no_status_says_that_it_serves_once_a_majority_is_dead() {
    for dead in [[Follower, Third], [Follower, Leader]] {
        let mut site = Site::start(Setup::Cluster).await;
        for who in dead {
            site.kill(who);
        }
        let status = site.status().await;
        assert_eq!(status["serves"], false, "{status}");
        let survivor = if dead.contains(&Leader) {
            Third
        } else {
            Leader
        };
        let ready = site.get(survivor, "/readyz").await.expect("it runs");
        assert!(ready.starts_with("not ready: no leader"), "{ready}");
        let survivor = &status["servers"][site.number(survivor)];
        assert_eq!(survivor["role"], "starting", "as released: {status}");
        assert_eq!(survivor["member"]["state"], "no leader", "{status}");
        assert!(survivor["reason"].is_string(), "{status}");
        assert!(
            status["servers"][site.number(Follower)]["member_id"].is_string(),
            "{status}"
        );
    }
}
