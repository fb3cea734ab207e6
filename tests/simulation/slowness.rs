//! Slowness does not feed itself: while it lasts no call is replicated twice, and afterwards a call
//! costs what it did before.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::future::join;
use lockservice::Clerk;
use lockservice::types::ServerId;
use tokio::time::Instant;
use turmoil::Result;

use super::context::{Context, HostAction, pass};
use super::counting::{Counts, counted_clerk};
use super::fleet::{Engine, on_engine};
use super::liveness::set_round_trip;
use super::members::Members;

const CALLS: usize = 4;

/// Something that makes each call take longer than a clerk waits before it hedges.
#[derive(Debug, Clone, Copy)]
enum Slowness {
    Syncs,
    Network,
    /// One pause of the leader, too short for a failover.
    Pause,
}

/// What [`CALLS`] calls have cost.
#[derive(Debug, PartialEq, Eq)]
struct Work {
    commands: u64,
    messages: usize,
    dials: usize,
}

const NORMAL: Work = Work {
    commands: CALLS as u64,
    messages: CALLS,
    dials: 0,
};

#[test]
fn the_work_per_call_returns_to_normal_on_a_pair() {
    recovers(Engine::Pair, &[Slowness::Network, Slowness::Pause]);
}

#[test]
fn the_work_per_call_returns_to_normal_on_a_cluster() {
    let all = &[Slowness::Syncs, Slowness::Network, Slowness::Pause];
    recovers(Engine::Cluster { round_trip_ms: 0 }, all);
}

fn recovers(engine: Engine, kinds: &'static [Slowness]) {
    for seed in super::seeds(0..1) {
        on_engine(engine, seed, async move |context, members| {
            let (clerk, counts) = counted_clerk(context, context.servers()).await?;
            let measure = async || work(context, &clerk, &counts).await;
            // The pause lets the clerk open its spare connections.
            pass(Duration::from_millis(100)).await;
            assert_eq!(measure().await?.0, NORMAL);
            for &kind in kinds {
                set(context, members, kind, true);
                if matches!(kind, Slowness::Pause) {
                    let (leader, _) = leader(context).await?;
                    context.act(HostAction::Stop(leader));
                    let wakes = async {
                        pass(Duration::from_millis(600)).await;
                        context.act(HostAction::Wake(leader));
                    };
                    join(clerk.unlock("x"), wakes).await.0?;
                } else {
                    let (work, took) = measure().await?;
                    assert!(took > Duration::from_secs(2), "{kind:?} is not slow");
                    assert_eq!(
                        (work.commands, work.dials),
                        (NORMAL.commands, 0),
                        "{kind:?}"
                    );
                    assert_eq!(measure().await?.0, NORMAL, "while {kind:?} lasts");
                }
                set(context, members, kind, false);
                pass(Duration::from_secs(1)).await;
                assert_eq!(measure().await?.0, NORMAL, "after {kind:?}");
            }
            Ok(())
        });
    }
}

fn set(context: &Context, members: Option<&Members>, kind: Slowness, is_slow: bool) {
    let time = |millis| Duration::from_millis(millis) * u32::from(is_slow);
    for one in context.servers().ids() {
        match kind {
            Slowness::Syncs => members
                .expect("a cluster")
                .disk(one)
                .set_sync_time(time(1_500)),
            Slowness::Network => {
                for other in context.servers().ids().take(one.index()) {
                    set_round_trip(context, [one, other], time(600));
                }
            }
            Slowness::Pause => {}
        }
    }
}

/// Makes the calls one after the other, and returns their cost and their time.
async fn work(context: &Context, clerk: &Clerk, counts: &Counts) -> Result<(Work, Duration)> {
    let before = leader(context).await?.1;
    let begun = Instant::now();
    counts.reset();
    for _ in 0..CALLS {
        clerk.unlock("x").await?;
    }
    let messages = counts.messages.load(Relaxed);
    let dials = counts.dials.load(Relaxed);
    let took = begun.elapsed();
    let work = Work {
        commands: leader(context).await?.1 - before,
        messages,
        dials,
    };
    Ok((work, took))
}

/// The leader, and how many commands it has applied.
async fn leader(context: &Context) -> Result<(ServerId, u64)> {
    let reports = context.reports().await.into_iter();
    let mut statuses = reports.filter_map(|it| Some((it.server, it.status.ok()?)));
    let leader = statuses.find(|(_, status)| status.role.leads());
    let (server, status) = leader.ok_or("nobody leads")?;
    Ok((server, status.op.0))
}
