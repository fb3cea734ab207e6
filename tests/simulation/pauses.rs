//! Pauses the leader again and again, too briefly for a failover, while holders die. Then checks
//! that their locks have [ended on time](super::expiry).

use std::ops::Range;
use std::time::Duration;

use futures::future::join;
use lockservice::clerk::RoleName;
use lockservice::inspect::LockMode;
use lockservice::internals::config::MAX_FRAME_BYTES;
use lockservice::internals::rpc::{Purpose, client_transport, dial, without_deadline};
use lockservice::protocol::{AcquireOptions, CallId, LockServiceClient, SessionTerms};
use lockservice::types::{ClientId, Lease, Retention, Seq, ServerId, Term, View};
use tokio::task::spawn_local;

use super::context::{Context, HostAction, pass};
use super::expiry::Period;
use super::fault_scheduler::{FaultPlan, ServerFaults, clerk};
use super::lock_model::now;
use super::owner_faults;
use super::owners::Owners;
use super::rng::Rng;

/// For how many leases the pauses go on.
const LEASES: u32 = 4;

/// The times of one engine.
struct Timing {
    /// The lengths of pauses in milliseconds: the leader notices them, and is not replaced.
    pauses: Range<u64>,
    /// How often an idle leader reads its clock. It may take a pause to be longer by this.
    tick: Duration,
    /// See [`Period::latency`].
    latency: Duration,
}

impl Timing {
    fn of(context: &Context, plan: &FaultPlan) -> Self {
        let ServerFaults::Members(members) = &plan.servers else {
            let timeout = context.peer_timeout_millis();
            return Self {
                pauses: timeout * 4 / 10..timeout * 7 / 10,
                tick: context.peer_timeout() / 8,
                latency: Duration::from_millis(100),
            };
        };
        let commit = members.conditions().commit_time();
        // After a pause, a leader may be out of contact with a distant majority, and then restarts
        // the leases that expire.
        let restart = plan.owners.lease * 2 * u32::from(!commit.is_zero());
        Self {
            pauses: 300..600,
            tick: Duration::from_millis(100),
            latency: Duration::from_millis(300) + 6 * commit + restart,
        }
    }
}

/// Runs the pauses on servers that are whole. Owners may be crashed or cut off afterwards.
pub(crate) async fn inject(context: &Context, plan: &FaultPlan, mut rng: Rng) -> turmoil::Result {
    let owners = &plan.owners;
    let timing = Timing::of(context, plan);
    let Some(before @ (leader, ..)) = leadership(context).await else {
        return Ok(());
    };
    let period = Period {
        since: now(),
        lease: owners.lease,
        latency: timing.latency,
    };
    let crashes = owner_faults::inject(context.clone(), owners.clone(), rng.fork());
    let tasks = [
        spawn_local(crashes),
        spawn_local(retain_late(context.clone(), owners.clone(), rng.fork())),
        spawn_local(inspect(context.clone())),
    ];
    while now() < period.since + LEASES * owners.lease {
        pass(rng.millis(timing.pauses.end..2 * timing.pauses.end)).await;
        let length = rng.millis(timing.pauses.clone());
        // A host executes an action up to two simulation steps later.
        let counted = length + timing.tick + Duration::from_millis(20);
        context.expiry().paused(counted);
        context.act(HostAction::Stop(leader));
        pass(length).await;
        context.act(HostAction::Wake(leader));
    }
    for task in tasks {
        task.abort();
        if let Err(error) = task.await
            && error.is_panic()
        {
            return Err(error.into());
        }
    }
    context.wait_whole().await?;
    if leadership(context).await == Some(before) {
        context.expiry().check(period)?;
    }
    Ok(())
}

/// The primary or leader, with its view or term.
async fn leadership(context: &Context) -> Option<(ServerId, Option<View>, Option<Term>)> {
    context.reports().await.into_iter().find_map(|report| {
        let status = report.status.ok()?;
        let leads = matches!(status.role, RoleName::Primary | RoleName::Leader);
        leads.then_some((report.server, status.view, status.member.map(|it| it.term)))
    })
}

async fn inspect(context: Context) {
    let clerk = clerk(&context).await.expect("the servers are whole");
    loop {
        for prefix in ["owned-", "late-"] {
            let asked = now();
            for lock in clerk.list(prefix).await.into_iter().flatten() {
                context.expiry().inspected(lock, asked);
            }
        }
        pass(Duration::from_millis(50)).await;
    }
}

/// Retains locks again at about the time when their sessions end, by a close or by lease expiry. A
/// clerk does so only if its threads race or a request is delayed, so this function sends the
/// requests itself.
async fn retain_late(context: Context, owners: Owners, mut rng: Rng) {
    if owners.retains == 0 {
        return;
    }
    loop {
        // The servers may refuse any of the requests.
        let _ = retain_late_once(&context, &owners, &mut rng).await;
        pass(rng.millis(10..owners.lease_millis() / 4)).await;
    }
}

async fn retain_late_once(context: &Context, owners: &Owners, rng: &mut Rng) -> turmoil::Result {
    let address = context.servers().address(context.any_server(rng)).clone();
    let stream = dial(&*context.network("scheduler"), &address, Purpose::Client).await?;
    let transport = client_transport(stream, MAX_FRAME_BYTES);
    let server = LockServiceClient::new(tarpc::client::Config::default(), transport).spawn();
    let client = ClientId::from_u128(rng.within(1..u64::MAX).into());
    let terms = SessionTerms::nameless(Lease::new(owners.lease)?);
    let opened = server.open_session(without_deadline(), client, Some(terms));
    let session = opened.await??.session;
    let id = |seq| CallId {
        client,
        session,
        seq: Seq(seq),
        first_incomplete: Seq(0),
    };
    let options = AcquireOptions {
        mode: LockMode::Exclusive,
        waits: false,
    };
    let name = format!("late-{session}");
    server
        .acquire(without_deadline(), id(0), name, options)
        .await??;
    let closes = !rng.one_in(4);
    let time = rng.millis(1..owners.lease_millis()) + owners.lease * u32::from(!closes);
    context.expiry().retains(session, time);
    let retention = Retention::new(time)?;
    let retain = |seq| server.retain(without_deadline(), id(seq), Seq(0), retention);
    retain(1).await??;
    if !closes {
        pass(owners.lease.saturating_sub(Duration::from_millis(40))).await;
    }
    let [close_delay, retain_delay] = [20, 40].map(|most| rng.millis(0..most));
    let close = async {
        if closes {
            pass(close_delay).await;
            let _ = server
                .close_session(without_deadline(), client, session)
                .await;
        }
    };
    let again = async {
        pass(retain_delay).await;
        let _ = retain(2).await;
    };
    join(close, again).await;
    context.expiry().died(session);
    Ok(())
}
