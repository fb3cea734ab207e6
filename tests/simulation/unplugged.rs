//! A pair whose servers both run, but do not reach each other.
//!
//! If one host is unplugged, clients reach only the other, and every promise holds. In a partition
//! they change the state at both servers, and only one of the two states survives.

use std::time::Duration;

use futures::FutureExt as _;
use lockservice::clerk::{Clerk, RoleName};
use lockservice::testkit::invariants::replicas_agree;
use lockservice::transport::Servers;
use lockservice::types::ServerId;
use tokio::time::timeout;
use turmoil::Result;

use super::context::{Context, HostAction, pass};
use super::fault_scheduler::{ServerFaults, at_rest, clerk};
use super::fleet::{Engine, on_engine};
use super::network::host;
use super::rng::Rng;
use super::run::RunSpec;
use super::{real, seeds, simulate, with_http};

/// The lease of a holder that must keep its lock, in milliseconds. It outlasts a failover.
const LEASE: u64 = 2_000;

/// The default, which the pair of [`on_engine`] has.
const PEER_TIMEOUT: Duration = Duration::from_secs(1);

/// Unplugs a host or drops what it sends, once or repeatedly, beside a holder that no other fault
/// cuts off.
pub(crate) async fn inject(context: &Context, rng: &mut Rng) -> Result {
    let lease = Duration::from_millis(LEASE);
    let holder = context.clerk("scheduler").lease(lease).connect().await?;
    let guard = holder.acquire("steady").await?;
    let server = context.any_server(rng);
    let timeout = context.peer_timeout_millis();
    context.faults().set_one_way(rng.one_in(2));
    loop {
        let longest = rng.pick(&[2 * timeout, 5 * timeout, 2 * LEASE]);
        unplug(context, server, rng.millis(longest / 4..longest)).await;
        if !rng.one_in(3) {
            break;
        }
        pass(rng.millis(1..timeout)).await;
    }
    context.wait_whole().await?;
    if let Some(reason) = guard.lost().now_or_never() {
        return Err(format!("a holder has lost its lock: {reason}").into());
    }
    guard.release().await?;
    holder.close().await;
    Ok(())
}

async fn unplug(context: &Context, server: ServerId, outage: Duration) {
    context.faults().set_unplugged(Some(server));
    let is_mute = context.faults().is_mute(server);
    let state = if is_mute { "mute" } else { "unplugged" };
    context.log(format_args!("{server} is {state}"));
    pass(outage).await;
    context.faults().set_unplugged(None);
    context.log(format_args!("{server} is plugged in"));
}

fn unplugged(seed: u64) -> RunSpec {
    let mut spec = real(seed);
    spec.plan.servers = ServerFaults::Unplugged;
    spec
}

#[test]
fn no_outage_breaks_a_promise_of_a_pair() {
    simulate(seeds(0..1), unplugged);
}

/// In this seed, TCP sends renewals again 5 s after an outage has lost them.
#[test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
fn a_retransmitted_renewal_does_not_count_as_a_late_expiry() {
    simulate(15..16, unplugged);
}

#[test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
fn http_clients_of_a_pair_keep_their_grants() {
    simulate(seeds(0..3), |seed| with_http(unplugged(seed), seed));
}

#[test]
fn the_late_reply_of_a_server_that_could_not_send_grants_no_held_lock() {
    for mute in ServerId::BOTH {
        on_engine(Engine::Pair, 0, async move |context, _| {
            let holder = clerk_of(context, mute.peer()).await?;
            let rival = clerk_of(context, mute).await?;
            // A new clerk's own requests would stall its connection before the call.
            pass(PEER_TIMEOUT).await;
            context.faults().set_one_way(true);
            let outage = unplug(context, mute, PEER_TIMEOUT * 5);
            let calls = async {
                // The mute server still receives what its peer sends until the failover.
                pass(PEER_TIMEOUT * 2).await;
                assert_eq!(holder.lock("x").await, Ok(true));
                assert_eq!(rival.lock("x").await, Ok(false), "locked twice");
            };
            tokio::join!(biased; outage, calls);
            Ok(())
        });
    }
}

#[test]
fn the_survivor_serves_a_clerk_soon_after_the_failover() {
    for gone in ServerId::BOTH {
        on_engine(Engine::Pair, 0, async move |context, _| {
            let clerk = clerk_of(context, gone.peer()).await?;
            context.faults().set_unplugged(Some(gone));
            let locked = timeout(PEER_TIMEOUT * 3 / 2, clerk.lock("x")).await;
            context.faults().set_unplugged(None);
            assert_eq!(locked, Ok(Ok(true)));
            Ok(())
        });
    }
}

#[test]
fn a_partitioned_pair_heals_with_the_state_of_one_server() {
    for seed in seeds(0..2) {
        on_engine(Engine::Pair, seed, async move |context, _| {
            partition(context, Rng::new(seed)).await
        });
    }
}

async fn partition(context: &Context, mut rng: Rng) -> Result {
    clerk(context).await?.lock("earlier").await?;
    // The server that restarts becomes the backup.
    context.act(HostAction::Start(context.any_server(&mut rng)));
    pass(context.peer_timeout()).await;
    context.wait_whole().await?;

    turmoil::hold("a", "b");
    let mut states = Vec::new();
    for server in ServerId::BOTH {
        states.push(lock_at(context, server, rng.within(1..4)).await?);
    }
    for report in context.reports().await {
        assert_eq!(report.status?.role, RoleName::Standalone);
    }
    pass(rng.millis(0..5_000)).await;
    turmoil::release("a", "b");

    replicas_agree::check(&at_rest(context).await?)?;
    let clerk = clerk(context).await?;
    let locks = clerk.list("side/").await?;
    let held: Vec<_> = locks.iter().map(|it| it.name.as_str().to_owned()).collect();
    if !states.contains(&held) {
        return Err(format!("expected one of {states:?}, found {held:?}").into());
    }
    if !clerk.unlock("earlier").await? {
        return Err("a lock from before the partition is free".into());
    }
    Ok(())
}

/// Connects a clerk that asks only `server`.
async fn clerk_of(context: &Context, server: ServerId) -> Result<Clerk> {
    let only = Servers::of([format!("{}:5100", host(server))])?;
    let builder = Clerk::builder(only).network(context.network("scheduler"));
    Ok(builder.discovery(false).connect().await?)
}

/// Takes `count` locks at one server, and returns their names.
async fn lock_at(context: &Context, server: ServerId, count: u64) -> Result<Vec<String>> {
    let clerk = clerk_of(context, server).await?;
    let names: Vec<_> = (0..count).map(|it| format!("side/{server}/{it}")).collect();
    for name in &names {
        assert!(clerk.lock(name).await?);
    }
    clerk.close().await;
    Ok(names)
}
