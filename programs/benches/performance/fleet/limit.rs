//! Fails the leader of a fleet whose servers are the limit, and counts lost locks.
//!
//! In production each clerk has a processor of its own, and only the servers' are shared. So from
//! the fault on, each server gets `1 / slowdown` of a core, and each clerk stands for `slowdown`
//! clerks at servers with a whole core.

use std::time::{Duration, Instant};

use tokio::time::{sleep, sleep_until};

use super::duty_cycle::DutyCycle;
use super::hosts::{Fleet, GENTLY};
use super::{Addresses, Setup, failover, terms};
use crate::deployment::Fault;
use crate::name;
use crate::process::ScheduleMeter;

/// In how many processes the holders arrive, over one renewal period. A large fleet renews at all
/// phases of that period.
const HOSTS: u32 = 10;

/// The clerks were the limit if one process of them ran, or waited for a processor, for more than
/// this part of a lease.
const CLERKS_PART_OF_LEASE: u32 = 10;

/// The connections that the clerks have to the followers when the leader fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Spares {
    /// One to each: a warm fleet
    Open,
    /// None, because each follower has just restarted: a cold fleet
    Lost,
    /// None, because the clerks were given one address: a cold fleet
    None,
}

pub(super) async fn measure(setup: &Setup, spares: Spares, fault: Fault, slowdown: u32) {
    let mut fleet = start(setup, spares).await;
    let (_, spare_connections) = failover::connections(&fleet).await;
    let (leader, before) = fleet.deployment.leader().await;
    let mut survivors = fleet.deployment.pids();
    survivors.remove(leader);
    let mut servers: Vec<_> = survivors
        .iter()
        .copied()
        .map(ScheduleMeter::start)
        .collect();
    let mut hosts: Vec<_> = fleet.pids().map(ScheduleMeter::start).collect();
    let dials = fleet.dials();

    let duty_cycle = DutyCycle::start(&survivors, slowdown);
    let failed = Instant::now();
    let silent_since = fleet.deployment.fail(leader, fault).await;
    let margin = fleet.wait_renewed(silent_since).await.margin;
    let renewed_after = failed.elapsed();
    let server_cpu: Vec<_> = servers.iter_mut().map(|it| it.read().running).collect();
    let hosts: Vec<_> = hosts.iter_mut().map(ScheduleMeter::read).collect();
    // A holder that has renewed once can still lose its lock while it moves to the new leader.
    sleep(setup.lease).await;
    drop(duty_cycle);

    let (_, after) = fleet.deployment.leader().await;
    let lost = fleet.wait_renewed(silent_since).await.lost;
    let missing = (setup.holders as u64).saturating_sub(after.locks);
    assert!(missing <= lost as u64, "a guard has outlived its lock");
    let longest = |time: fn(&_) -> Duration| hosts.iter().map(time).max().unwrap_or_default();
    let holders = setup.holders as f64;
    let mut verdict = format!("{:.1} % lost", lost as f64 * 100.0 / holders);
    if longest(|it| it.running + it.waiting) > setup.lease / CLERKS_PART_OF_LEASE {
        verdict = format!("no verdict, as the clerks were the limit ({verdict})");
    }
    println!(
        "{setup}, as {}, spares {}, {}: {verdict}; {:.2} dials per clerk; renewed within \
         {renewed_after:.1?}, at least {:.1?} of a lease left; CPU {server_cpu:.2?} servers; a \
         process of clerks waited {:.0?} for a processor; {spare_connections} spare connections; \
         {}",
        setup.holders as u64 * u64::from(slowdown),
        name(&spares),
        name(&fault),
        (fleet.dials() - dials) / holders,
        margin.unwrap_or_default(),
        longest(|it| it.waiting),
        terms(&before, &after),
    );
}

async fn start(setup: &Setup, spares: Spares) -> Fleet {
    let mut setup = setup.clone();
    if spares == Spares::None {
        setup.addresses = Addresses::One;
    }
    let mut fleet = Fleet::empty(&setup).await;
    let begun = tokio::time::Instant::now();
    let mut left = setup.holders;
    for host in 0..HOSTS {
        sleep_until(begun + setup.renewal_period() * host / HOSTS).await;
        let clerks = left / (HOSTS - host) as usize;
        let arrived = fleet.arrive(clerks, GENTLY).await;
        assert_eq!(arrived.held, clerks, "{arrived:?}");
        left -= clerks;
    }
    if spares == Spares::Lost {
        let (leader, _) = fleet.deployment.leader().await;
        for follower in (0..fleet.deployment.pids().len()).filter(|it| *it != leader) {
            fleet.deployment.restart(follower).await;
        }
    }
    // The first renewals show the clerks how far away their servers are.
    sleep(setup.renewal_period()).await;
    fleet
}
