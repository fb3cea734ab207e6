//! How soon a cluster serves, with distant members and slow disks: the bounds of its manual.

mod http;

use std::rc::Rc;
use std::time::Duration;

use futures::future::try_join_all;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use lockservice::clerk::{RoleName, ServerStatus, is_whole};
use lockservice::internals::config::LEASE;
use lockservice::types::ServerId;
use lockservice::{Clerk, LockGuard, Servers};
use tokio::time::{Instant, timeout};
use turmoil::Result;

use super::context::{Context, HostAction, pass};
use super::fault_scheduler::{ServerFaults, clerk};
use super::liveness::{self, Conditions, keeps_term, set_round_trip, term};
use super::members::Members;
use super::network::Firewall;
use super::owners::Owners;
use super::rng::Rng;
use super::run::run_script;

const SECOND: Duration = Duration::from_secs(1);

/// A whole cluster of three, and a client next to all members.
struct Cluster {
    context: Context,
    members: Rc<Members>,
    clerk: Clerk,
    leader: ServerId,
    followers: Vec<ServerId>,
}

fn scenario(conditions: Conditions, script: impl AsyncFn(Cluster) -> Result + Copy + 'static) {
    for seed in super::seeds(0..1) {
        let members = Members::new(3, &[], conditions, Rng::new(seed));
        let mut spec = super::cluster(seed);
        spec.software = members.software();
        spec.plan.servers = ServerFaults::Members(members.clone());
        spec.plan.clients = 0;
        spec.plan.owners = Owners::NONE;
        spec.tick = conditions.tick();
        spec.latency = 1;
        let ran = run_script(seed, &spec, async move |context| {
            members.form(&context).await?;
            context.wait_whole().await?;
            let clerk = clerk(&context).await?;
            clerk.lock("held").await?;
            // Some timers are periodic, so the seed varies the phase at which the script starts.
            pass(Rng::new(seed).millis(500..1_000)).await;
            let leader = liveness::leader(&context).await.ok_or("nobody leads")?;
            let followers = context.servers().ids().filter(|id| *id != leader).collect();
            script(Cluster {
                context,
                members,
                clerk,
                leader,
                followers,
            })
            .await
        });
        ran.unwrap_or_else(|error| panic!("{conditions:?}, {error}"));
    }
}

async fn within(limit: Duration, what: &str, work: impl Future<Output = Result>) -> Result {
    let begun = Instant::now();
    work.await?;
    match begun.elapsed() {
        took if took > limit => Err(format!("{what} took {took:?}, expected {limit:?}").into()),
        _ => Ok(()),
    }
}

impl Cluster {
    /// Checks that a call is committed in time, and that the state is still there.
    async fn serves_within(&self, limit: Duration) -> Result {
        let call = async {
            assert!(!self.clerk.lock("held").await?, "the lock was lost");
            Ok(())
        };
        within(limit, "a call", call).await
    }

    async fn stays_whole(&self, time: Duration) -> Result {
        let before = term(&self.context).await;
        for _ in 0..20 {
            keeps_term(&self.context, before, time / 20).await?;
            let reports = self.context.reports().await;
            if !is_whole(&reports) {
                return Err(format!("not whole: {reports:?}").into());
            }
        }
        Ok(())
    }

    async fn status(&self, server: ServerId) -> Result<ServerStatus> {
        Ok(self
            .context
            .reports()
            .await
            .swap_remove(server.index())
            .status?)
    }

    fn set_sync_time(&self, time: Duration) {
        for server in self.context.servers().ids() {
            self.members.disk(server).set_sync_time(time);
        }
    }
}

#[test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
fn distant_members_keep_their_leader_and_expire_a_dead_holders_lease() {
    for (round_trip, sync) in [(110, 0), (300, 300)] {
        scenario(Conditions::new(round_trip, sync), async |cluster| {
            let context = &cluster.context;
            let holder = context.clerk("holder").connect().await?;
            let _held = holder.acquire("owned").await?;
            context.faults().lose_dials_of(Some("holder"));
            for server in context.servers().ids() {
                context.act(HostAction::ResetClients(server));
            }
            pass(SECOND).await;
            cluster.stays_whole(11 * SECOND).await?;
            assert_eq!(cluster.status(cluster.leader).await?.locks, 1);
            Ok(())
        });
    }
}

#[test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
fn a_killed_leader_is_replaced_in_time() {
    let cases = [
        (0, 0, 100),
        (150, 0, 5_000),
        (300, 0, 5_000),
        (450, 0, 7_000),
        (0, 300, 5_000),
        (300, 300, 7_000),
    ];
    for (round_trip, sync, limit) in cases {
        scenario(Conditions::new(round_trip, sync), async move |cluster| {
            for follower in &cluster.followers {
                cluster.members.disk(*follower).delay(Duration::ZERO);
            }
            cluster.context.act(HostAction::Kill(cluster.leader));
            cluster.serves_within(Duration::from_millis(limit)).await
        });
    }
}

#[test]
fn a_distant_leader_that_hangs_is_replaced_in_time() {
    scenario(Conditions::new(300, 0), async |cluster| {
        cluster.context.act(HostAction::Stop(cluster.leader));
        cluster.serves_within(5 * SECOND).await
    });
}

#[test]
fn distant_members_serve_soon_after_all_were_restarted() {
    for round_trip in [110, 300] {
        scenario(Conditions::new(round_trip, 0), async |cluster| {
            for server in cluster.context.servers().ids() {
                cluster.context.act(HostAction::Start(server));
            }
            cluster.serves_within(10 * SECOND).await
        });
    }
}

#[test]
fn a_restarted_follower_rejoins_an_idle_cluster() {
    scenario(Conditions::new(40, 0), async |cluster| {
        let context = &cluster.context;
        let before = term(context).await;
        context.act(HostAction::Start(cluster.followers[0]));
        within(2 * SECOND, "rejoining", context.wait_whole()).await?;
        keeps_term(context, before, SECOND).await
    });
}

#[test]
fn a_cluster_with_one_distant_member_is_whole() {
    scenario(Conditions::new(0, 60), async |cluster| {
        let round_trip = Duration::from_millis(130);
        for near in [cluster.leader, cluster.followers[1]] {
            set_round_trip(&cluster.context, [near, cluster.followers[0]], round_trip);
        }
        cluster.stays_whole(4 * SECOND).await
    });
}

#[test]
fn a_longer_election_timeout_covers_a_slower_network() {
    let mut conditions = Conditions::new(1_000, 0);
    conditions.election_timeout = Some(3 * SECOND);
    scenario(conditions, async |cluster| {
        cluster.stays_whole(5 * SECOND).await?;
        cluster.context.act(HostAction::Stop(cluster.leader));
        cluster.serves_within(15 * SECOND).await
    });
}

#[test]
fn renewals_do_not_wait_for_the_syncs_of_other_calls() {
    scenario(Conditions::new(0, 150), async |cluster| {
        let guard = cluster.clerk.acquire("owned").await?;
        cluster.set_sync_time(2 * SECOND);
        let writes = (0..4).map(async |_| {
            for _ in 0..4 {
                cluster.clerk.lock("held").await?;
            }
            Ok(())
        });
        let writes = async { try_join_all(writes).await.map(drop) };
        keeps_lease(&guard, 7 * SECOND, writes).await
    });
}

/// The four syncs are for the candidate's vote, the voter's vote, the new leader's first entry, and
/// the call.
#[test]
fn a_failover_takes_four_syncs_and_ends_no_job() {
    scenario(Conditions::new(0, 150), async |cluster| {
        let guard = cluster.clerk.acquire("owned").await?;
        // The fault comes just before a renewal.
        pass(LEASE / 5).await;
        cluster.set_sync_time(SECOND);
        cluster.context.act(HostAction::Kill(cluster.leader));
        // `lockc run` stops its command when 25 % of the lease is left.
        keeps_lease(&guard, LEASE / 4, cluster.serves_within(SECOND * 49 / 10)).await
    });
}

/// Checks that at least `least` of the lease is left throughout `work`.
async fn keeps_lease(
    guard: &LockGuard,
    least: Duration,
    work: impl Future<Output = Result>,
) -> Result {
    let runs_short = async {
        while Instant::from_std(guard.safe_until()) - Instant::now() >= least {
            pass(SECOND / 10).await;
        }
    };
    tokio::select! {
        biased;
        () = runs_short => Err(format!("less than {least:?} of the lease is left").into()),
        done = work => done,
    }
}

/// A vote takes four election timeouts here.
#[test]
fn elections_back_off_until_very_slow_disks_can_complete_one() {
    scenario(Conditions::new(0, 150), async |cluster| {
        cluster.set_sync_time(2 * SECOND);
        cluster.context.act(HostAction::Kill(cluster.leader));
        cluster.serves_within(60 * SECOND).await
    });
}

#[test]
fn members_are_not_ready_while_all_disks_stall_and_then_resume() {
    scenario(Conditions::new(0, 100), async |cluster| {
        cluster.set_sync_time(6 * SECOND);
        let call = timeout(5 * SECOND, cluster.clerk.lock("other")).await;
        assert!(call.is_err(), "no disk has it: {call:?}");
        for server in cluster.context.servers().ids() {
            assert_eq!(cluster.status(server).await?.role, RoleName::Starting);
        }
        pass(SECOND).await;
        cluster.set_sync_time(Duration::ZERO);
        cluster.serves_within(3 * SECOND).await?;
        cluster.context.wait_whole().await
    });
}

#[test]
fn a_leader_whose_disk_stalls_stops_leading_and_follows_later() {
    scenario(Conditions::new(0, 100), async |cluster| {
        let disk = cluster.members.disk(cluster.leader);
        disk.set_sync_time(Duration::from_hours(1));
        for _ in 0..12 {
            cluster.serves_within(2 * SECOND).await?;
            pass(SECOND / 2).await;
        }
        assert_eq!(
            cluster.status(cluster.leader).await?.role,
            RoleName::Starting
        );
        disk.set_sync_time(Duration::ZERO);
        within(3 * SECOND, "rejoining", cluster.context.wait_whole()).await?;
        assert_eq!(
            cluster.status(cluster.leader).await?.role,
            RoleName::Follower
        );
        Ok(())
    });
}

#[test]
fn a_leader_that_accepts_no_connections_is_replaced_for_good() {
    for firewall in [Firewall::Drop, Firewall::Reject] {
        scenario(Conditions::new(0, 60), async move |cluster| {
            let context = &cluster.context;
            let leader = cluster.leader;
            context.faults().set_firewall(leader, firewall);
            context.act(HostAction::ResetPeer(leader));
            context.act(HostAction::ResetClients(leader));
            cluster.serves_within(5 * SECOND).await?;
            keeps_term(context, term(context).await, 5 * SECOND).await
        });
    }
}

#[test]
fn such_a_leader_is_also_replaced_while_a_connected_client_writes() {
    scenario(Conditions::new(100, 0), async |cluster| {
        let context = &cluster.context;
        let leader = cluster.leader;
        let only_leader = Servers::of([context.servers().address(leader).clone()])?;
        let writer = Clerk::builder(only_leader).network(context.network("scheduler"));
        let writer = writer.connect().await?;
        context.faults().set_firewall(leader, Firewall::Drop);
        context.act(HostAction::ResetPeer(leader));
        pass(SECOND / 10).await;
        let load = async { while writer.lock("busy").await.is_ok() {} };
        let newcomer = async { clerk(context).await.map(drop) };
        tokio::select! {
            biased;
            () = load => Err("a write failed".into()),
            served = within(6 * SECOND, "a new session", newcomer) => served,
        }
    });
}

#[test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
fn a_snapshot_takes_far_fewer_round_trips_than_it_has_chunks() {
    const CHUNKS: u64 = 40;
    let conditions = Conditions::new(300, 0);
    scenario(conditions, async move |cluster| {
        let context = &cluster.context;
        let behind = cluster.followers[0];
        context.act(HostAction::Kill(behind));
        let calls = (0..48 * CHUNKS).map(|number| cluster.clerk.lock(format!("{number:01000}")));
        let calls = stream::iter(calls).buffer_unordered(512);
        calls.try_for_each(async |_| Ok(())).await?;
        pass(3 * SECOND).await;
        let leader = cluster.status(cluster.leader).await?;
        assert!(
            leader
                .member
                .is_some_and(|it| it.log_bytes < it.snapshot_bytes / 4)
        );
        context.act(HostAction::Start(behind));
        let catches_up = async {
            while !cluster
                .status(behind)
                .await
                .is_ok_and(|it| it.op >= leader.op)
            {
                pass(SECOND / 10).await;
            }
            Ok(())
        };
        // Half of the 20 round trips are for opening two new connections.
        within(20 * conditions.round_trip, "the snapshot", catches_up).await
    });
}
