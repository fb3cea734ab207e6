//! Liveness: once faults have ended, a cluster serves within a bound, and keeps its leader.

use std::time::Duration;

use lockservice::clerk::RoleName;
use lockservice::internals::engine::simulated::LOG_BYTES;
use lockservice::types::{ServerId, Term};
use tokio::time::timeout;

use super::context::{Context, HostAction, pass};
use super::fault_scheduler::clerk;
use super::network::host;
use super::rng::Rng;

/// How long after the last fault a new client may wait for its session and its first call.
const RECOVERY: Duration = Duration::from_secs(15);

/// How long a leader waits for its successor before it stands again.
const FAILED_HANDOVER: Duration = Duration::from_secs(10);

/// The most that a message between distant members takes on top of their distance.
const JITTER: Duration = Duration::from_millis(10);

/// A log of some dozen entries, so that a member that is away for a second needs a snapshot.
pub(crate) const SMALL_LOG_BYTES: u64 = 8 << 10;

/// The network and the disks of a cluster while nothing fails.
#[derive(Debug, Clone, Copy)]
#[expect(clippy::struct_excessive_bools, reason = "each is drawn by itself")]
pub(crate) struct Conditions {
    /// Between two members.
    pub(crate) round_trip: Duration,
    /// Whether some members are closer than that.
    is_uneven: bool,
    /// Of each write to a log.
    pub(crate) sync: Duration,
    /// None for the default.
    pub(crate) election_timeout: Option<Duration>,
    /// The size of the log at which a snapshot is due.
    pub(crate) log_bytes: u64,
    /// Whether one member cannot dial the others, as behind a firewall.
    pub(crate) has_one_way_member: bool,
    /// Whether the cluster begins with one member, to which the others are added.
    pub(crate) grows_from_one: bool,
    /// Whether the cluster becomes whole between any two faults.
    pub(crate) repairs_each_fault: bool,
}

impl Conditions {
    pub(crate) const fn new(round_trip_ms: u64, sync_ms: u64) -> Self {
        Self {
            round_trip: Duration::from_millis(round_trip_ms),
            is_uneven: false,
            sync: Duration::from_millis(sync_ms),
            election_timeout: None,
            log_bytes: LOG_BYTES,
            has_one_way_member: false,
            grows_from_one: false,
            repairs_each_fault: false,
        }
    }

    /// Draws from the supported range. Fast clusters are frequent: they make the most calls.
    pub(crate) fn draw(rng: &mut Rng) -> Self {
        let round_trip = rng.pick(&[0, 0, 0, 40, 110, 300]);
        let sync = rng.pick(&[0, 0, 0, 0, 30, 300]);
        Self {
            is_uneven: rng.one_in(2),
            log_bytes: rng.pick(&[LOG_BYTES, SMALL_LOG_BYTES, SMALL_LOG_BYTES / 2]),
            has_one_way_member: rng.one_in(5),
            grows_from_one: rng.one_in(3),
            ..Self::new(round_trip, sync)
        }
    }

    /// Whether a cluster of one voter can grow. It commits without a round trip, so a distant
    /// learner always lacks more than the few entries that a simulated log allows it.
    pub(crate) const fn allows_one_voter(self) -> bool {
        self.round_trip.is_zero()
    }

    pub(crate) fn commit_time(self) -> Duration {
        self.round_trip + self.sync
    }

    /// A step of the simulation that is short in these conditions. Longer steps cost less.
    pub(crate) fn tick(self) -> Duration {
        let millis = u64::try_from(self.commit_time().as_millis()).expect("seconds");
        Duration::from_millis((millis / 15).clamp(1, 10))
    }

    /// Sets the distances between the members.
    pub(crate) fn place(self, context: &Context, rng: &mut Rng) {
        if self.round_trip.is_zero() {
            return;
        }
        for one in context.servers().ids() {
            for other in context.servers().ids().take(one.index()) {
                let divisor = if self.is_uneven {
                    rng.pick(&[1, 2, 10])
                } else {
                    1
                };
                set_round_trip(context, [one, other], self.round_trip / divisor);
            }
        }
    }
}

pub(crate) fn set_round_trip(context: &Context, [one, other]: [ServerId; 2], time: Duration) {
    context.faults().set_round_trip(one, other, time);
    context.act(HostAction::Latency(host(one), host(other), JITTER));
}

/// Checks that a call succeeds in time and that the cluster becomes whole. Returns its term.
pub(crate) async fn recovers(context: &Context) -> turmoil::Result<Term> {
    context.log(format_args!("the last fault is over"));
    serves_within(context, RECOVERY).await?;
    context.wait_whole().await?;
    Ok(term(context).await)
}

/// Checks that a call succeeds in time, also after a handover has failed.
pub(crate) async fn serves(context: &Context) -> turmoil::Result {
    serves_within(context, FAILED_HANDOVER + RECOVERY).await
}

async fn serves_within(context: &Context, limit: Duration) -> turmoil::Result {
    let served = timeout(limit, async {
        let clerk = clerk(context).await?;
        clerk.unlock("liveness").await?;
        turmoil::Result::Ok(clerk)
    });
    let late = |_| format!("no call succeeded within {limit:?} of the last fault");
    served.await.map_err(late)??.close().await;
    Ok(())
}

/// Checks that there has been no election since `expected`, and is none in an `idle` period.
pub(crate) async fn keeps_term(
    context: &Context,
    expected: Term,
    idle: Duration,
) -> turmoil::Result {
    pass(idle).await;
    let found = term(context).await;
    if found != expected {
        return Err(format!("the term rose from {expected} to {found} without a fault").into());
    }
    Ok(())
}

/// The highest term of any member.
pub(crate) async fn term(context: &Context) -> Term {
    let reports = context.reports().await.into_iter();
    let terms = reports.filter_map(|report| Some(report.status.ok()?.member?.term));
    terms.max().unwrap_or_default()
}

pub(crate) async fn leader(context: &Context) -> Option<ServerId> {
    let reports = context.reports().await.into_iter();
    let statuses = reports.filter_map(|it| Some((it.server, it.status.ok()?)));
    let mut leaders = statuses.filter(|(_, status)| status.role == RoleName::Leader);
    leaders.next_back().map(|(leader, _)| leader)
}
