//! Decides at random what fails and when, within what the service promises to survive.
//!
//! The pauses of a pair's servers [overlap freely](super::stalls). Otherwise one server fails at a
//! time, and the next failure waits until the pair is whole. The servers are never partitioned
//! while clients reach both: their link may be reset at any time, and stalls for less than a
//! `peer_timeout`, unless a host is unplugged. The network between clients and servers may fail in
//! any way, as long as each client reaches one server.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use lockservice::clerk::{Clerk, ServerStatus};
use lockservice::testkit::History;
use lockservice::testkit::invariants::FinalState;
use lockservice::types::{LockName, ServerId};
use tokio::task::spawn_local;

use super::context::{Context, HostAction, pass};
use super::liveness;
use super::members::Members;
use super::network::{client_host, host};
use super::owner_faults;
use super::owners::Owners;
use super::pauses;
use super::rng::Rng;
use super::stalls;
use super::unplugged;

/// How much goes wrong in a run.
#[derive(Clone)]
pub(crate) struct FaultPlan {
    /// Failures of a server, one after the other.
    pub(crate) failures: u64,
    pub(crate) clients: usize,
    pub(crate) servers: ServerFaults,
    /// Whether connections also break, and latencies change.
    pub(crate) network_varies: bool,
    /// Locks with long names that are held all the time.
    pub(crate) ballast: u64,
    /// The clerks that own locks.
    pub(crate) owners: Owners,
}

/// How servers fail.
#[derive(Clone)]
pub(crate) enum ServerFaults {
    /// One server of a pair, or the link between them. Then the pair becomes whole again.
    Repaired,
    /// The same, but most failures unplug the host of a server.
    Unplugged,
    /// The same, but most failures pause both servers, beside a holder that must keep its lock.
    Stalled,
    /// The members of a cluster, also several at a time.
    Members(Rc<Members>),
}

/// Schedules all faults of a run, and records the final state.
pub(crate) async fn schedule(context: Context, plan: FaultPlan, mut rng: Rng) -> turmoil::Result {
    if let ServerFaults::Members(members) = &plan.servers {
        members.form(&context).await?;
    }
    context.wait_whole().await?;
    context.log(format_args!("all servers are there"));
    load(&context, plan.ballast).await?;
    if let ServerFaults::Members(members) = &plan.servers {
        members.raise_firewall(&context, &mut rng);
    }
    let varying = spawn_local(vary_network(context.clone(), plan.clone(), rng.fork()));
    let owners = &plan.owners;
    let injecting = spawn_local(owner_faults::inject(
        context.clone(),
        owners.clone(),
        rng.fork(),
    ));
    let inspecting = spawn_local(owner_faults::watch(
        context.clone(),
        owners.clone(),
        rng.fork(),
    ));
    for _ in 0..plan.failures {
        pass(rng.millis(0..600)).await;
        match &plan.servers {
            ServerFaults::Unplugged if !rng.one_in(4) => {
                unplugged::inject(&context, &mut rng).await?;
            }
            ServerFaults::Repaired | ServerFaults::Unplugged => fail(&context, &mut rng).await?,
            ServerFaults::Stalled => stalls::inject(&context, &mut rng).await?,
            ServerFaults::Members(members) => {
                members.fail(&context, &mut rng).await?;
                continue;
            }
        }
        context.wait_whole().await?;
        context.log(format_args!("all servers are there"));
    }
    if let ServerFaults::Members(members) = &plan.servers {
        members.end_faults().await?;
        members.drop_firewall(&context).await?;
    }
    pass(rng.millis(0..300)).await;
    for ends in [varying, injecting] {
        ends.abort();
        let _ = ends.await;
    }
    clear_up(&context);
    if owners.count > 0 {
        pause_leader(&context, &plan, rng.fork()).await?;
    }
    let term = match plan.servers {
        ServerFaults::Members(_) => Some(liveness::recovers(&context).await?),
        ServerFaults::Repaired | ServerFaults::Unplugged | ServerFaults::Stalled => None,
    };
    everybody_is_answered(&context).await?;
    context.close();
    owner_faults::lose_one(&context, owners, &mut rng);
    context.wait_clients_gone().await?;
    inspecting.abort();
    owner_faults::succeed(&context, owners).await?;
    if let Some(term) = term {
        liveness::keeps_term(&context, term, rng.millis(0..5_000)).await?;
    }
    inspect(&context).await
}

/// Lets the servers recover from all other faults, and then pauses their leader repeatedly.
async fn pause_leader(context: &Context, plan: &FaultPlan, rng: Rng) -> turmoil::Result {
    if let ServerFaults::Members(_) = plan.servers {
        liveness::recovers(context).await?;
    }
    // A renewal that arrives after its client's death restarts the lease.
    context.faults().wait_retransmitted().await;
    context.wait_whole().await?;
    pauses::inject(context, plan, rng).await?;
    clear_up(context);
    Ok(())
}

/// Fills the lock table, a few calls at a time. Where a larger burst is split into writes would
/// depend on the random ids in it.
async fn load(context: &Context, ballast: u64) -> turmoil::Result {
    let clerk = clerk(context).await?;
    let names = (0..ballast).map(|number| format!("{number:0width$}", width = LockName::MAX_BYTES));
    let calls = names.map(|name| {
        let clerk = &clerk;
        async move { clerk.lock(&name).await }
    });
    let loading = stream::iter(calls).buffer_unordered(4);
    loading.try_for_each(async |_| Ok(())).await?;
    clerk.close().await;
    Ok(())
}

pub(crate) async fn clerk(context: &Context) -> turmoil::Result<Clerk> {
    Ok(context.clerk("scheduler").connect().await?)
}

/// Fails one server, or the link between them. The same server may fail again before the pair is
/// whole.
pub(crate) async fn fail(context: &Context, rng: &mut Rng) -> turmoil::Result {
    let server = rng.pick(&ServerId::BOTH);
    if rng.one_in(5) {
        return hold_link(context, rng).await;
    }
    loop {
        fail_once(context, server, rng).await?;
        if !rng.one_in(3) {
            return Ok(());
        }
        pass(rng.millis(0..400)).await;
    }
}

/// Wakes a server, sometimes just after its peer's clients have returned to it.
async fn wake(context: &Context, server: ServerId, rng: &mut Rng) {
    if rng.one_in(2) {
        context.act(HostAction::ResetClients(server.peer()));
        pass(rng.millis(0..40)).await;
    }
    context.act(HostAction::Wake(server));
}

async fn fail_once(context: &Context, server: ServerId, rng: &mut Rng) -> turmoil::Result {
    let timeout = context.peer_timeout_millis();
    match rng.within(0..10) {
        0..3 => {
            context.act(HostAction::Kill(server));
            pass(rng.millis(0..2 * timeout)).await;
            context.act(HostAction::Start(server));
        }
        3 => {
            context.act(HostAction::Vanish(server));
            pass(rng.millis(0..3 * timeout)).await;
            context.act(HostAction::Start(server));
        }
        4 => {
            context.act(HostAction::Terminate(server));
            let ended = || !context.is_running(server);
            context.wait("a server to end", ended).await?;
            pass(rng.millis(0..timeout)).await;
            context.act(HostAction::Start(server));
        }
        5 => {
            context.act(HostAction::Stop(server));
            pass(rng.millis(0..3 * timeout)).await;
            context.act(HostAction::Kill(server));
            pass(rng.millis(0..timeout)).await;
            context.act(HostAction::Start(server));
        }
        _ => {
            context.act(HostAction::Stop(server));
            pass(rng.millis(1..3 * timeout)).await;
            wake(context, server, rng).await;
        }
    }
    Ok(())
}

/// Stalls the link between the servers, too briefly for a partition. Messages arrive later, or are
/// lost with their connections.
async fn hold_link(context: &Context, rng: &mut Rng) -> turmoil::Result {
    if rng.one_in(2) {
        lose_link(context, rng).await;
    } else {
        context.log(format_args!("the link between the servers is held"));
        turmoil::hold("a", "b");
        pass(rng.millis(1..context.peer_timeout_millis() / 2)).await;
        turmoil::release("a", "b");
        context.log(format_args!("it is released"));
    }
    // Without this pause, two stalls in a row would amount to a partition.
    pass(2 * context.peer_timeout()).await;
    Ok(())
}

async fn lose_link(context: &Context, rng: &mut Rng) {
    context.log(format_args!("no server can reach the other one"));
    context.faults().lose_dials(true);
    for server in ServerId::BOTH {
        context.act(HostAction::ResetPeer(server));
    }
    pass(rng.millis(1..context.peer_timeout_millis() / 3)).await;
    context.faults().lose_dials(false);
    context.log(format_args!("they can again"));
}

/// Varies the network before, during and after failures.
async fn vary_network(context: Context, plan: FaultPlan, mut rng: Rng) {
    if !plan.network_varies {
        return;
    }
    loop {
        pass(rng.millis(5..400)).await;
        let server = context.any_server(&mut rng);
        match rng.within(0..10) {
            // Distant servers are rarely reset: they need a second to connect, and would otherwise
            // never be connected.
            0 | 1 if context.faults().has_distance() && !rng.one_in(20) => {}
            0 => context.act(HostAction::ResetPeer(server)),
            1 => {
                for server in context.servers().ids() {
                    context.act(HostAction::ResetPeer(server));
                }
            }
            2 | 3 => context.act(HostAction::ResetClients(server)),
            4 => {
                let most = rng.millis(1..context.peer_timeout_millis() / 12);
                context.act(HostAction::Latency("a", "b", most));
            }
            _ => {
                let client = rng.within(0..plan.clients as u64);
                let client = client_host(usize::try_from(client).expect("a few"));
                cut(&context, &client, &mut rng).await;
            }
        }
    }
}

/// Cuts a client off from one server for a while, in both directions or in one.
pub(crate) async fn cut(context: &Context, here: &str, rng: &mut Rng) {
    let server = context.any_server(rng);
    let there = host(server);
    context.log(format_args!("{here} is cut off from {server}"));
    context.faults().cut(here, server);
    match rng.within(0..3) {
        0 => turmoil::partition(here, there),
        1 => turmoil::partition_oneway(here, there),
        _ => turmoil::partition_oneway(there, here),
    }
    pass(rng.millis(10..800)).await;
    mend(context, here, server);
    context.log(format_args!("{here} reaches {server} again"));
}

pub(crate) fn mend(context: &Context, client: &str, server: ServerId) {
    context.faults().mend(client, server);
    // A machine that has vanished stays cut off from all hosts.
    if !context.faults().is_silent(client, host(server)) {
        turmoil::repair(client, host(server));
    }
}

fn clear_up(context: &Context) {
    for client in context.client_hosts() {
        for server in context.servers().ids() {
            mend(context, &client, server);
        }
    }
    (0..context.owners()).for_each(|owner| context.act(HostAction::Revive(owner)));
}

/// Waits until every client has got more answers. This finds clients and servers that hang.
async fn everybody_is_answered(context: &Context) -> turmoil::Result {
    let owners = std::iter::repeat_n(1, context.owners());
    let more = std::iter::repeat_n(3, context.clients()).chain(owners);
    let goals: Vec<_> = std::iter::zip(context.answers(), more)
        .map(|(answers, more)| answers + more)
        .collect();
    let answered = context.wait("answers to every client", || {
        let answers = context.answers();
        let failed = !context.violations().is_empty();
        failed || answers.iter().zip(&goals).all(|(now, goal)| now >= goal)
    });
    let answers = || format!("{:?} of {goals:?}", context.answers());
    answered
        .await
        .map_err(|error| format!("{error}: {}", answers()).into())
}

/// Records the final state, when no call is in flight.
async fn inspect(context: &Context) -> turmoil::Result {
    let history = context.recorder().history();
    let held = check(context, &history).await?;
    let servers = at_rest(context).await?;
    context.set_end(FinalState { held, servers });
    Ok(())
}

/// Returns the status of all servers, once they have reached the same op.
pub(crate) async fn at_rest(context: &Context) -> turmoil::Result<Vec<ServerStatus>> {
    for _ in 0..100 {
        context.wait_whole().await?;
        let reports = context.reports().await.into_iter();
        let servers: Vec<_> = reports.filter_map(|report| report.status.ok()).collect();
        let is_one = |pair: &[ServerStatus]| pair[0].op == pair[1].op;
        if servers.len() == context.servers().ids().len() && servers.windows(2).all(is_one) {
            return Ok(servers);
        }
        pass(Duration::from_millis(5)).await;
    }
    Err("the servers do not come to rest".into())
}

/// Finds out by calls which locks are held.
async fn check(context: &Context, history: &History) -> turmoil::Result<BTreeMap<LockName, bool>> {
    let clerk = clerk(context).await?;
    let mut held = BTreeMap::new();
    for name in history.by_name().into_keys() {
        let is_free = clerk.lock(name.as_str()).await?;
        if is_free {
            clerk.unlock(name.as_str()).await?;
        }
        held.insert(name.clone(), !is_free);
    }
    clerk.close().await;
    Ok(held)
}
