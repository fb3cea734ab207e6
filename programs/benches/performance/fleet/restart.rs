//! Restarts each server of a fleet in turn, as in a rolling upgrade, and counts lost locks.

use std::time::{Duration, Instant, SystemTime};

use tokio::time::sleep;

use super::Setup;
use super::hosts::Fleet;
use crate::deployment::Fault;
use crate::name;
use crate::process::CpuMeter;

/// Restarts the leader last. `pause` follows each time that the servers are whole again.
pub(super) async fn measure(setup: &Setup, pause: Duration) {
    let mut fleet = Fleet::start(setup).await;
    let (leader, _) = fleet.deployment.leader().await;
    let servers = fleet.deployment.pids().len();
    let dials = fleet.dials();
    let cpu = CpuMeter::start(fleet.pids());
    let mut longest_stop = Duration::ZERO;
    for turn in 1..=servers {
        let server = (leader + turn) % servers;
        let signalled = Instant::now();
        fleet.deployment.fail(server, Fault::Term).await;
        longest_stop = longest_stop.max(signalled.elapsed());
        fleet.deployment.restart(server).await;
        if server != leader {
            sleep(pause).await;
        }
    }
    // The clerks are watched for one more lease, in which they move to the new leader.
    sleep(setup.lease).await;
    let lost = fleet.wait_renewed(SystemTime::now()).await.lost;
    println!(
        "{setup}, restart, addresses: {}, pause {pause:?}: {lost} lost; {:.2} dials per clerk; \
         stopped within {longest_stop:.1?}; CPU {:.1?} clerks",
        name(&setup.addresses),
        (fleet.dials() - dials) / setup.holders as f64,
        cpu.used(),
    );
}
