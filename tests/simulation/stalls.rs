//! Both servers of a pair are paused again and again, each at its own times.
//!
//! No process ends meanwhile, so nothing excuses a lost state or a second holder.

use std::time::Duration;

use futures::FutureExt as _;
use futures::future::join_all;
use lockservice::types::ServerId;
use turmoil::Result;

use super::context::{Context, HostAction, pass};
use super::fault_scheduler::{ServerFaults, fail};
use super::rng::Rng;
use super::run::RunSpec;
use super::{pair_with, real, seeds, simulate};

/// The most pauses of one server in a row.
const PAUSES: u64 = 4;

/// The longest pause, and the longest time before it, in `peer_timeout`s.
const LONGEST_PAUSE: u64 = 3;
const LONGEST_GAP: u64 = 2;

/// Pauses both servers, or sometimes fails one, beside a holder that no other fault cuts off.
pub(crate) async fn inject(context: &Context, rng: &mut Rng) -> Result {
    // The servers may take turns, so that none answers until the last pause has ended.
    let outage = PAUSES * (LONGEST_GAP + LONGEST_PAUSE) * context.peer_timeout_millis();
    let lease = Duration::from_millis(2 * outage);
    let holder = context.clerk("scheduler").lease(lease).connect().await?;
    let guard = holder.acquire("steady").await?;
    if rng.one_in(4) {
        fail(context, rng).await?;
    } else {
        join_all(ServerId::BOTH.map(|server| stall(context, server, rng.fork()))).await;
    }
    context.wait_whole().await?;
    if let Some(reason) = guard.lost().now_or_never() {
        return Err(format!("a holder has lost its lock: {reason}").into());
    }
    let released = guard.release().await;
    released.map_err(|error| format!("a holder has lost its lock: {error}"))?;
    holder.close().await;
    Ok(())
}

async fn stall(context: &Context, server: ServerId, mut rng: Rng) {
    let timeout = context.peer_timeout_millis();
    for _ in 0..=rng.within(0..PAUSES) {
        // A short gap lets the pause begin while this server joins its peer, or the reverse.
        let gap = rng.pick(&[timeout / 2, LONGEST_GAP * timeout]);
        pass(rng.millis(0..gap)).await;
        context.act(HostAction::Stop(server));
        pass(rng.millis(1..LONGEST_PAUSE * timeout)).await;
        context.act(HostAction::Wake(server));
    }
}

/// Odd seeds have no isolation address. Two of four seeds lose no packet, and so no session.
fn stalled(seed: u64) -> RunSpec {
    let mut spec = match seed % 2 {
        0 => real(seed),
        _ => pair_with(None, seed),
    };
    spec.plan.servers = ServerFaults::Stalled;
    spec.plan.failures += 2;
    spec.plan.network_varies = seed % 4 >= 2;
    spec.workload.may_lose_sessions &= spec.plan.network_varies;
    spec
}

#[test]
fn no_overlap_of_pauses_breaks_a_promise_of_a_pair() {
    simulate(seeds(0..2), stalled);
}
