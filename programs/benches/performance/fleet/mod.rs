//! Measures thousands of clerks that hold one lock each: what they cost, and whether they keep
//! their locks when the leader fails or too many others arrive.

mod duty_cycle;
mod failover;
pub(crate) mod holders;
mod hosts;
mod limit;
mod network;
mod restart;
mod sessions;

use std::fmt;
use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime};

use lockservice::clerk::ServerStatus;
use lockservice::internals::config::{LEASE, RENEWALS_IN_LEASE};
use tokio::time::sleep;

use self::hosts::{Fleet, HostProgram};
use self::limit::Spares;
use crate::calls::Bystander;
use crate::deployment::{Engine, Fault, Plan};
use crate::process::{CpuMeter, pin, resident_bytes, this_program};
use crate::{Common, name, wait_for};

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// What to measure
    #[arg(long, value_delimiter = ',')]
    #[arg(default_values = [
        "cost,failover,restart,expiry",
        "arrival,max-clients,max-connections,sessions",
    ])]
    only: Vec<Scenario>,
    /// What happens to the leader in `failover`, and but for `term` in `limit`
    #[arg(long, value_delimiter = ',', default_value = "kill,hang,term")]
    fault: Vec<Fault>,
    /// By how much `limit` slows the servers down, and so for how many clerks each one stands
    #[arg(long, value_delimiter = ',', default_value = "3")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    slowdown: Vec<u32>,
    /// Which connections the clerks have to the followers in `limit`
    #[arg(long, value_delimiter = ',', default_value = "lost")]
    spares: Vec<Spares>,
    /// Which addresses the clerks know in `restart`
    #[arg(long, value_delimiter = ',', default_value = "all,one")]
    addresses: Vec<Addresses>,
    /// How long `restart` waits after the servers are whole again
    #[arg(long, value_delimiter = ',', default_value = "0s")]
    #[arg(value_parser = lockservice::internals::settings::span)]
    pause: Vec<Duration>,
    /// The servers' `--drain-timeout`
    #[arg(long)]
    drain_timeout: Option<String>,
    /// Run all servers on the first CPU, and all clerks on the second
    #[arg(long)]
    pin: bool,
    /// The directory with `lockd` and `lockc` of another release
    #[arg(long)]
    programs: Option<PathBuf>,
    /// This benchmark's executable from another release, whose clerks hold the locks
    #[arg(long)]
    clerks: Option<PathBuf>,
    /// How many clerks hold a lock [default: 10,000]
    #[arg(long)]
    holders: Option<usize>,
    /// How many of each thousand newcomers connect at a time to full servers
    #[arg(long, default_value_t = 128)]
    at_once: usize,
    /// Lower the clerks' CPU priority by this much, so that they cannot starve the servers
    #[arg(long, default_value_t = 0)]
    nice: u8,
    /// Use TLS
    #[arg(long)]
    tls: bool,
    /// The lease of the holders [default: 10s, and 30s with TLS]
    #[arg(long, value_parser = lockservice::internals::settings::span)]
    lease: Option<Duration>,
    #[arg(long, hide = true)]
    isolated: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Scenario {
    /// Memory and CPU time per holder
    Cost,
    /// The leader fails
    Failover,
    /// The leader fails, and the servers get a fraction of a core; best with `--holders 1000`
    Limit,
    /// Each server is restarted in turn, the leader last
    Restart,
    /// All holders die at once
    Expiry,
    /// Nearly twice as many holders arrive at empty servers, 64 of each thousand at a time
    Arrival,
    /// Twice as many clients as the limit of sessions admits
    MaxClients,
    /// Twice as many clients as the limit of a server's connections admits
    MaxConnections,
    /// A failover of as many sessions, and of ten times as many, over shared connections
    Sessions,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Addresses {
    All,
    /// Only that of the first leader
    One,
}

#[derive(Clone)]
struct Setup {
    plan: Plan,
    holders: usize,
    lease: Duration,
    addresses: Addresses,
    host: HostProgram,
}

impl Setup {
    fn renewal_period(&self) -> Duration {
        self.lease / RENEWALS_IN_LEASE
    }
}

impl fmt::Display for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let engine = name(&self.plan.engine);
        let holders = self.holders;
        let lease = self.lease;
        let tls = if self.plan.has_tls { " with TLS" } else { "" };
        write!(f, "{engine}{tls}, {holders} holders, lease {lease:?}")
    }
}

pub(crate) async fn measure(common: &Common, options: &Options) {
    if !options.isolated {
        return network::run_isolated();
    }
    network::set_up();
    if options.pin {
        // The servers inherit this.
        pin(std::process::id(), 0);
    }
    let lease = if options.tls { LEASE * 3 } else { LEASE };
    let (holders, lease) = common.scale((10_000, lease), (24, LEASE / 2));
    for &engine in &common.engine {
        let mut plan = Plan::new(engine);
        if engine == Engine::Pair {
            // No host loses its network here: that of a crashed or hung server still answers.
            plan.options.push("--isolation-address=off".to_owned());
        }
        if let Some(limit) = &options.drain_timeout {
            plan.options.push(format!("--drain-timeout={limit}"));
        }
        let setup = Setup {
            plan: Plan {
                host: network::SERVERS,
                has_tls: options.tls,
                programs: options.programs.clone().unwrap_or(plan.programs),
                ..plan
            },
            holders: options.holders.unwrap_or(holders),
            lease: options.lease.unwrap_or(lease),
            addresses: Addresses::All,
            host: HostProgram {
                path: options.clerks.clone().unwrap_or_else(this_program),
                nice: options.nice,
                cpu: options.pin.then_some(1),
            },
        };
        Box::pin(run_scenarios(&setup, options, common.runs(5))).await;
    }
}

async fn run_scenarios(setup: &Setup, options: &Options, runs: u32) {
    let wants = |scenario| options.only.contains(&scenario);
    let sharing_a_fleet = [Scenario::Cost, Scenario::Failover, Scenario::Expiry];
    if sharing_a_fleet.into_iter().any(wants) {
        let mut fleet = Fleet::start(setup).await;
        if wants(Scenario::Cost) {
            cost(setup, &fleet).await;
        }
        if wants(Scenario::Failover) {
            fleet = failover::measure(setup, fleet, &options.fault, runs).await;
        }
        if wants(Scenario::Expiry) {
            expiry(setup, fleet).await;
        }
    }
    if wants(Scenario::Limit) {
        limits(setup, options, runs).await;
    }
    for &addresses in options
        .addresses
        .iter()
        .filter(|_| wants(Scenario::Restart))
    {
        let setup = Setup {
            addresses,
            ..setup.clone()
        };
        for &pause in &options.pause {
            for _ in 0..runs {
                restart::measure(&setup, pause).await;
            }
        }
    }
    if wants(Scenario::Arrival) {
        for _ in 0..runs {
            arrival(setup).await;
        }
    }
    if wants(Scenario::MaxClients) {
        overload(
            setup,
            &format!("--max-clients={}", setup.holders),
            options.at_once,
        )
        .await;
    }
    if wants(Scenario::MaxConnections) {
        overload(
            setup,
            &format!("--max-connections={}", setup.holders),
            options.at_once,
        )
        .await;
    }
    if wants(Scenario::Sessions) {
        for factor in [1, 10] {
            let mut setup = setup.clone();
            setup.holders *= factor;
            sessions::measure(setup).await;
        }
    }
}

async fn limits(setup: &Setup, options: &Options, runs: u32) {
    for &spares in &options.spares {
        // A drain is the leader's work, and only the survivors are slowed down.
        for &fault in options.fault.iter().filter(|it| **it != Fault::Term) {
            for &slowdown in &options.slowdown {
                for _ in 0..runs {
                    limit::measure(setup, spares, fault, slowdown).await;
                }
            }
        }
    }
}

async fn cost(setup: &Setup, fleet: &Fleet) {
    let (leader, status) = fleet.deployment.leader().await;
    let pid = fleet.deployment.pids()[leader];
    let meters = [CpuMeter::start([pid]), CpuMeter::start(fleet.pids())];
    sleep(setup.renewal_period()).await;
    let holders = setup.holders as f64;
    let [at_leader, at_clerk] = meters.map(|it| it.cores() * 1e6 / holders);
    println!(
        "{setup}, per holder: {:.1} sessions; {:.1} KiB at the leader; CPU per second \
         {at_leader:.1} us at the leader, {at_clerk:.1} us at the clerk",
        status.clients as f64 / holders,
        (resident_bytes(pid) - fleet.empty_bytes[leader]) / 1024.0 / holders,
    );
}

async fn expiry(setup: &Setup, mut fleet: Fleet) {
    let (_, before) = fleet.deployment.leader().await;
    let clerk = fleet.deployment.clerk().await;
    let bystander = Bystander::start(clerk.clone()).await;
    let killed = Instant::now();
    fleet.kill_holders();
    sleep(setup.renewal_period()).await;
    let while_closing = bystander.slowest_call().await;
    let later = Bystander::start(clerk).await;
    let after = wait_for("the expiry of all locks", async || {
        let (_, status) = fleet.deployment.leader().await;
        // The bystander may hold one lock.
        (status.locks <= 1).then_some(status)
    })
    .await;
    println!(
        "{setup}, all die: {} locks freed after {:.1?}; {}; a bystander's slowest call took \
         {while_closing:.1?} while connections closed, and {:.1?} while leases ended",
        before.locks,
        killed.elapsed(),
        terms(&before, &after),
        later.slowest_call().await,
    );
}

/// Lets 1.9 times `setup.holders` arrive, and watches them for a lease more.
async fn arrival(setup: &Setup) {
    const AT_ONCE: usize = 64;
    let clerks = setup.holders * 19 / 10;
    let mut fleet = Fleet::empty(setup).await;
    let begun = Instant::now();
    let arrived = fleet.arrive(clerks, AT_ONCE).await;
    let took = begun.elapsed();
    sleep(setup.lease).await;
    let all = fleet.wait_renewed(SystemTime::now()).await;
    println!(
        "{}, {clerks} arrive in {took:.1?}: {} locks lost, {} held, errors {:?}; {:.1} dials per \
         clerk",
        name(&setup.plan.engine),
        all.lost,
        all.held,
        arrived.errors,
        fleet.dials() / clerks as f64,
    );
}

/// Starts servers whose `limit` admits `setup.holders` clients, and fills a third of that capacity.
/// Then newcomers arrive as fast as they are answered, until twice the capacity has tried.
async fn overload(setup: &Setup, limit: &str, at_once: usize) {
    let mut early = setup.clone();
    early.holders /= 3;
    early.plan.options.push(limit.to_owned());
    let mut fleet = Fleet::start(&early).await;
    let newcomers = 2 * setup.holders - early.holders;
    let (_, before) = fleet.deployment.leader().await;
    // The operator connects before the newcomers, because full servers would refuse its connection.
    let operator = fleet.deployment.clerk().await;
    let dials = fleet.dials();
    let begun = Instant::now();
    let arrived = fleet.arrive(newcomers, at_once).await;
    let dials = (fleet.dials() - dials) / newcomers as f64;
    let took = begun.elapsed();
    let ended = SystemTime::now();
    fleet.wait_renewed(ended).await;
    let after = wait_for("a leader", async || {
        let reports = operator.status().await.into_iter();
        let mut statuses = reports.filter_map(|it| it.status.ok());
        statuses.find(|it| it.role.leads())
    })
    .await;
    // The guards are asked after the servers, so a guard that is still held must have a lock that
    // the servers counted.
    let all = fleet.wait_renewed(ended).await;
    println!(
        "{early}, {limit}, {at_once} of each thousand at once: \
         {newcomers} newcomers in {took:.1?}, {dials:.1} dials each; {} \
         admitted, errors {:?}; {} locks lost, {} held; the servers count {} locks and {} \
         sessions; {}",
        arrived.held + arrived.lost,
        arrived.errors,
        all.lost,
        all.held,
        after.locks,
        after.clients,
        terms(&before, &after),
    );
    assert!(
        all.held as u64 <= after.locks,
        "a guard has outlived its lock"
    );
}

fn terms(before: &ServerStatus, after: &ServerStatus) -> String {
    let [before, after] = [before, after].map(|status| match (status.member, status.view) {
        (Some(member), _) => format!("term {}", member.term),
        (None, Some(view)) => format!("view {view}"),
        (None, None) => unreachable!("a leader has a term or a view"),
    });
    format!("{before} to {after}")
}
