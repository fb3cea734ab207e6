//! Fails the leader of a fleet again and again, and counts lost locks and dials.

use std::time::Instant;

use lockservice::internals::config::LEASE;
use tokio::time::sleep;

use super::hosts::Fleet;
use super::{Setup, network, terms};
use crate::deployment::{Fault, port};
use crate::name;
use crate::process::CpuMeter;

pub(super) async fn measure(setup: &Setup, mut fleet: Fleet, faults: &[Fault], runs: u32) -> Fleet {
    let (at_first, spare_at_first) = connections(&fleet).await;
    let tolerance = setup.holders / 20;
    let mut is_intact = true;
    for fault in faults {
        for run in 0..runs {
            // A failover is easier for holders that stayed with a follower after the last run, or
            // kept a connection to one. The fleet is restarted if there are too many of them.
            let (at_leader, spare) = connections(&fleet).await;
            let is_easier = at_leader + tolerance < at_first || spare > spare_at_first + tolerance;
            if is_easier || !is_intact {
                println!("{setup}: starting anew, {at_leader} + {spare} connections");
                drop(fleet);
                fleet = Fleet::start(setup).await;
            }
            // Holders that connected together also renew together, so each run injects the fault at
            // a different phase of the renewal period.
            sleep(setup.renewal_period() * run / runs).await;
            is_intact = fail_over(setup, &mut fleet, *fault).await;
        }
    }
    fleet
}

/// The holders' connections to the leader, and to the other servers.
pub(super) async fn connections(fleet: &Fleet) -> (usize, usize) {
    network::connections(port(&fleet.deployment.leader_first().await.addresses()[0]))
}

/// Returns whether all locks are still held.
async fn fail_over(setup: &Setup, fleet: &mut Fleet, fault: Fault) -> bool {
    let (at_leader, spare) = connections(fleet).await;
    let (leader, before) = fleet.deployment.leader().await;
    let mut survivors = fleet.deployment.pids();
    survivors.remove(leader);
    let meters = [CpuMeter::start(survivors), CpuMeter::start(fleet.pids())];
    let dials = fleet.dials();
    let failed = Instant::now();

    let silent_since = fleet.deployment.fail(leader, fault).await;
    let margin = fleet.wait_renewed(silent_since).await.margin;
    let renewed_after = failed.elapsed();
    let [server_cpu, clerk_cpu] = meters.map(|it| it.used());
    // Dials are counted for at least 13 s, or less with a shorter lease than the default.
    sleep((setup.lease.min(LEASE) * 13 / 10).saturating_sub(renewed_after)).await;

    let (_, after) = fleet.deployment.leader().await;
    let lost = fleet.wait_renewed(silent_since).await.lost;
    let missing = (setup.holders as u64).saturating_sub(after.locks);
    println!(
        "{setup}, {}: {lost} lost, {missing} by the servers' count; {:.2} dials per clerk; renewed \
         within {renewed_after:.1?}, at least {:.1?} of a lease left; CPU {server_cpu:.1?} \
         servers, {clerk_cpu:.1?} clerks; {at_leader} connections to the victim, {spare} to \
         others; {}",
        name(&fault),
        (fleet.dials() - dials) / setup.holders as f64,
        margin.unwrap_or_default(),
        terms(&before, &after),
    );
    // The servers were asked before the holders, so each lock that is missing at the servers must
    // have been reported as lost by its guard.
    assert!(missing <= lost as u64, "a guard has outlived its lock");
    fleet.deployment.restart(leader).await;
    lost == 0 && missing == 0
}
