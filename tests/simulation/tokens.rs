//! Fencing tokens under wrong clocks, and after a restore from a backup.

use std::time::Duration;

use lockservice::Token;
use lockservice::internals::engine::simulated::SimulatedDisk;
use turmoil::Result;

use super::clocks;
use super::context::{Context, HostAction, pass};
use super::fault_scheduler::clerk;
use super::fleet::{Engine, on_engine};
use super::members::Members;

const CLUSTER: Engine = Engine::Cluster { round_trip_ms: 0 };
const SECOND: Duration = Duration::from_secs(1);

async fn grant(context: &Context) -> Result<Token> {
    let clerk = clerk(context).await?;
    let token = clerk.acquire("fenced").await?.token();
    clerk.close().await;
    Ok(token)
}

fn skew_all(context: &Context, seconds: i64) {
    for server in context.servers().ids() {
        clocks::skew(server, seconds);
    }
}

/// Stops all members for a second, and does `work` meanwhile.
async fn while_stopped<T>(context: &Context, work: impl FnOnce() -> T) -> Result<T> {
    for server in context.servers().ids() {
        context.act(HostAction::Kill(server));
    }
    pass(SECOND).await;
    let result = work();
    for server in context.servers().ids() {
        context.act(HostAction::Start(server));
    }
    context.wait_whole().await?;
    Ok(result)
}

async fn restore(context: &Context, members: &Members, backup: &[SimulatedDisk]) -> Result {
    let disks = context.servers().ids().zip(backup);
    while_stopped(context, || {
        disks.for_each(|(id, disk)| members.restore(id, disk));
    })
    .await
}

#[test]
fn tokens_rise_after_a_restore_and_an_operator_makes_up_for_a_wrong_clock() {
    for seed in super::seeds(0..1) {
        on_engine(CLUSTER, seed, async |context, members| {
            let members = members.ok_or("a cluster")?;
            let copies = context.servers().ids().map(|id| members.disk(id).copy());
            let backup: Vec<_> = while_stopped(context, || copies.collect()).await?;
            let forgotten = grant(context).await?;
            restore(context, members, &backup).await?;
            assert!(grant(context).await? > forgotten);

            skew_all(context, 3_600);
            let early = grant(context).await?;
            clocks::correct_all();
            restore(context, members, &backup).await?;
            assert!(grant(context).await? < early);
            clerk(context).await?.raise_tokens(early).await?;
            assert!(grant(context).await? > early);
            Ok(())
        });
    }
}

#[test]
fn tokens_follow_a_clock_only_forwards_and_stay_exact_in_json() {
    for engine in [Engine::Pair, CLUSTER] {
        on_engine(engine, 0, async |context, _| {
            let mut last = grant(context).await?.get();
            for (error, seconds) in [(60, 59), (-3_600, 0), (1 << 40, 1 << 30), (0, 0)] {
                skew_all(context, error);
                let token = grant(context).await?.get();
                assert!(token > last + seconds * 1_000_000, "{error}");
                last = token;
            }
            clerk(context)
                .await?
                .raise_tokens(Token::new(1 << 60))
                .await?;
            assert!((last + (1 << 40)..1 << 53).contains(&grant(context).await?.get()));
            Ok(())
        });
    }
}

#[test]
fn every_server_says_how_far_a_wrong_clock_has_left_tokens_ahead() {
    for engine in [Engine::Pair, CLUSTER] {
        on_engine(engine, 0, async |context, _| {
            for (error, minutes) in [(0, None), (3_630, Some(60))] {
                skew_all(context, error);
                let token = grant(context).await?;
                clocks::correct_all();
                pass(SECOND).await;
                for report in context.reports().await {
                    let status = report.status?;
                    assert!(status.highest_token >= Some(token));
                    assert_eq!(status.tokens_ahead.map(|it| it.as_secs() / 60), minutes);
                }
            }
            Ok(())
        });
    }
}

#[test]
fn servers_without_a_grant_write_nothing_to_follow_the_clock() {
    for engine in [Engine::Pair, CLUSTER] {
        on_engine(engine, 0, async |context, _| {
            let _held = clerk(context).await?.acquire("fenced").await?;
            let positions = async || -> Result<Vec<_>> {
                pass(3 * SECOND).await;
                let statuses = context.reports().await.into_iter().map(|it| it.status);
                statuses
                    .map(|it| Ok(it.map(|it| (it.op, it.member.map(|it| it.last)))?))
                    .collect()
            };
            assert_eq!(positions().await?, positions().await?);
            Ok(())
        });
    }
}
