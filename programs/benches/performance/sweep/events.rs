//! Causes each event at servers with a large state, beside a holder and a caller.

use std::time::Instant;

use lockservice::GuardState;

use super::Run;
use super::features::State;
use super::stalls::{self, StallMeter};
use crate::calls::Bystander;
use crate::deployment::{Deployment, Engine, Fault};

pub(super) async fn sweep(run: &mut Run<'_>) {
    let size = run.common.scale(1_000_000, 100);
    let mut deployment = run.deploy().await;
    // A member takes snapshots while its state grows.
    let growth = async |it: &mut Deployment| drop(State::Records.prepare(it, size).await);
    measure(
        run,
        &mut deployment,
        &format!("growth to {size} records"),
        growth,
    )
    .await;
    if run.engine == Engine::Cluster {
        measure(run, &mut deployment, "a handover", transfer).await;
    }
    for (event, fault) in [("SIGTERM", Fault::Term), ("a failover", Fault::Kill)] {
        let (leader, _) = deployment.leader().await;
        let fail = async |it: &mut Deployment| {
            it.fail(leader, fault).await;
            it.leader().await;
        };
        measure(run, &mut deployment, event, fail).await;
        let restart = async |it: &mut Deployment| it.restart(leader).await;
        measure(run, &mut deployment, "a restart from a snapshot", restart).await;
    }
    drop(deployment);
    for (state, holds) in [(State::Locks, "locks"), (State::Holders, "shared holds")] {
        for size in [size / 10, size] {
            let mut deployment = run.deploy().await;
            let prepared = state.prepare(&deployment, size).await;
            let close = async |_: &mut Deployment| prepared.clerk.close().await;
            let event = format!("the end of a session with {size} {holds}");
            measure(run, &mut deployment, &event, close).await;
        }
    }
}

async fn transfer(deployment: &mut Deployment) {
    let servers = deployment.leader_first().await;
    let mut lockc = tokio::process::Command::from(deployment.lockc(&servers));
    lockc.args(["members", "transfer", &servers.addresses()[1].to_string()]);
    let output = lockc.output().await.expect("lockc runs");
    assert!(output.status.success(), "{output:?}");
}

async fn measure(
    run: &mut Run<'_>,
    deployment: &mut Deployment,
    name: &str,
    event: impl AsyncFnOnce(&mut Deployment),
) {
    let holder = deployment.clerk().await;
    let guard = holder.acquire("holder").await.expect("a grant");
    let bystander = Bystander::start(deployment.clerk().await).await;
    let meter = StallMeter::start(deployment);
    let begun = Instant::now();
    event(deployment).await;
    let took = begun.elapsed();
    let slowest = bystander.slowest_call().await;
    let stall = meter.longest();
    let is_lost = guard.state() == GuardState::Lost || guard.release().await.is_err();
    let lost = is_lost.then(|| "a holder loses its lock".to_owned());
    run.report(
        name,
        &format!("{took:.2?}; slowest call {slowest:.0?}, longest stall {stall:.0?}"),
        lost.into_iter().chain(stalls::flag(stall)),
    );
}
