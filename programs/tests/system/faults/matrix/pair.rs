//! The failures of a pair, from `docs/pair-failures.md`. Its leader is the primary, and its
//! follower the backup.

use std::time::Duration;

use lockservice::testkit::{Proxy, wait_until};
use tokio::time::sleep;

use super::WHOLE;
use super::site::Site;
use super::site::Who::{self, Follower, Leader};
use super::views::Told;
use crate::support::group::TIMEOUT;

const PRIMARY_DOWN: Told = Told {
    whole: false,
    serves: true,
    verdict: "The pair is NOT whole: a failure now can cost the locks.",
    details: &["is unreachable", "primary (alone)"],
    blamed: &[Leader],
    page: (Follower, None),
    alerts: &["LockdDown {L}", "LockdNotWhole {L}"],
    logs: &[
        (Follower, "took over"),
        (Follower, "WARN* at {L} is down or not in sync"),
    ],
};

const REJOINED: &[(Who, &str)] = &[(Follower, "the pair is whole"), (Leader, "backup of view")];

async fn crash_holder(site: &mut Site) {
    let holder = site.spawn_lockc("elect boss --lease=2s");
    let holds = async || site.lockc("show boss").await.status.success();
    wait_until("it is elected", TIMEOUT, holds).await;
    drop(holder);
}

/// The pause is longer than half of the peer timeout, so the primary notices it.
async fn wake_only_the_primary(site: &mut Site) {
    site.hang(&[Leader, Follower]);
    sleep(Duration::from_secs(1)).await;
    site.wake(Leader);
}

rows! {
    ROWS, ignored: false;

    a_holder_crashes: "a client with an owned lock crashes, or is cut off", Pair,
        crash_holder, Told { logs: &[(Leader, "had gone silent")], ..WHOLE },
        async |site| site.succeed("lock boss").await, &[];

    the_primary_is_killed: "a server crashes, or is killed", Pair,
        async |site| site.kill(Leader), PRIMARY_DOWN,
        Site::heal, REJOINED;

    the_primary_hangs: "a server hangs, or its machine vanishes silently", Pair,
        async |site| site.hang(&[Leader]), PRIMARY_DOWN,
        Site::heal, REJOINED;

    both_servers_hang: "both servers hang, in any order and for any time", Pair,
        wake_only_the_primary,
        Told {
            serves: false,
            verdict: "the server that replies does NOT serve",
            details: &["resume it"],
            blamed: &[Follower],
            page: (Leader, None),
            alerts: &["LockdDown {F}", "LockdNotWhole {F}", "LockdNobodyLeads"],
            logs: &[(Leader, "WARN*its peer does not answer")],
            ..PRIMARY_DOWN
        },
        Site::heal, &[(Leader, "has kept its state")];

    a_client_cannot_reach_the_primary: "a client cannot reach one of the servers", Pair,
        async |site| site.set_client_path(Leader, false),
        Told {
            verdict: "The pair serves, and is in sync according to the server that replies",
            details: &["is unreachable"],
            page: (Follower, Some(&WHOLE)),
            alerts: &[],
            logs: &[],
            ..PRIMARY_DOWN
        },
        async |site| site.set_client_path(Leader, true), &[];

    the_connection_is_reset: "the connection between the servers is reset", PairWithProxies,
        async |site| site.paths_of(Leader).for_each(Proxy::reset),
        Told { logs: &[(Leader, "replication continues")], ..WHOLE },
        Site::heal, &[];

    the_backup_is_restarted: "a server is restarted", Pair,
        async |site| site.terminate(Follower).await,
        Told {
            blamed: &[Follower],
            page: (Leader, None),
            alerts: &["LockdDown {F}", "LockdNotWhole {F}"],
            logs: &[(Leader, "WARN* at {F} is down or not in sync")],
            ..PRIMARY_DOWN
        },
        Site::heal, &[(Leader, "the pair is whole")];

    both_servers_are_lost:
        "both servers are lost, or the second one before `status` says `whole`", Pair,
        async |site| site.kill_all(),
        Told {
            serves: false,
            verdict: "a pair that has lost both servers holds none",
            details: &[],
            blamed: &[Leader, Follower],
            alerts: &["LockdDown {L}", "LockdDown {F}", "LockdNobodyLeads"],
            logs: &[],
            ..PRIMARY_DOWN
        },
        Site::heal, &[(Leader, "the lock table is empty")];

    one_of_two_lost_servers_returns:
        "both servers are lost, or the second one before `status` says `whole`", Pair,
        async |site| { site.kill_all(); site.restart(Follower).await; },
        Told {
            serves: false,
            verdict: "The other one is unreachable from here, and may be serving",
            details: &["cannot serve until it reaches"],
            alerts: &["LockdDown {L}", "LockdNotWhole {F}", "LockdNobodyLeads"],
            logs: &[(Follower, "not serving yet*{L}")],
            ..PRIMARY_DOWN
        },
        Site::heal, &[(Leader, "the lock table is empty")];

    the_network_separates_the_servers:
        "the network separates the servers while both run", PairWithProxies,
        async |site| site.paths_of(Leader).for_each(Proxy::blackhole),
        Told {
            verdict: "both servers are primary, and may grant the same lock",
            details: &[],
            blamed: &[],
            page: (Follower, Some(&PRIMARY_DOWN)),
            alerts: &["LockdTwoPrimaries", "LockdNotWhole {L}", "LockdNotWhole {F}"],
            logs: &[
                (Leader, "WARN* at {F} is down or not in sync"),
                (Follower, "WARN* at {L} is down or not in sync"),
            ],
            ..PRIMARY_DOWN
        },
        Site::heal,
        &[(Leader, "keeps its state"), (Follower, "backup of view")];
}
