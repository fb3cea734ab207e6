//! The quorum engine: three or five servers agree on one log, which each of them keeps on disk.
//!
//! A minority can be lost, cut off or stopped, and all servers can be killed at once: nothing that
//! was answered is lost, and a server that cannot reach a majority answers nobody.
//!
//! - [`core`] decides, as a pure function of what happened; the [`driver`] task owns it.
//! - [`raft`] is consensus, by openraft: the only module that names it.
//! - [`disk`] keeps the log, snapshots, and who this member is.
//! - [`protocol`] is what members say to each other, over a [`link`].
//! - [`members`] begins a cluster and changes its members; [`place`] tells the leader when a member
//!   has moved, and the member when it was removed.
//! - [`admission`] decides which servers to trust; [`bootstrap`] initializes a cluster unattended,
//!   and [`founder`] prevents a second one where a cluster of one began.
//! - [`diagnosis`] says whether the member serves and who is missing; [`status`] reports that.
//! - [`compaction`] decides when a snapshot replaces the log.
//! - [`versions`] knows which releases the members run, and which can read the data.
//!
//! A member that does not lead relays requests to the one that does: a client needs to reach only
//! one member.

mod addresses;
mod admission;
mod belonging;
mod bootstrap;
mod catch_up;
mod compaction;
mod completion;
mod core;
mod diagnosis;
pub(crate) mod disk;
mod driver;
mod entry;
mod founder;
mod latency;
mod link;
mod members;
mod place;
mod protocol;
mod raft;
mod raft_state;
mod relay;
mod serve;
mod status;
mod storage;
mod versions;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use tokio::sync::{Semaphore, SetOnce, mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::addresses::Addresses;
use self::admission::Admission;
use self::belonging::Belonging;
use self::compaction::compact;
use self::core::{Settings, Timeouts};
use self::diagnosis::Replicas;
#[cfg(feature = "testkit")]
pub use self::disk::simulated;
use self::driver::{Driver, Sources};
use self::link::Dialler;
use self::raft::Consensus;
use self::raft_state::RaftState;
use self::storage::Compaction;
pub(crate) use self::storage::Storage;
use super::requests::Requests;
use super::{Dialer, EngineFailure, QuotaTable};
use crate::config::{Limits, Timing};
use crate::metrics::Metrics;
use crate::rpc::{Purpose, Rejection};
use crate::throttle::Warnings;
use crate::transport::{Addr, Network, Stream};
use crate::types::{ClusterId, MemberId};

/// The most messages of consensus that wait for the driver. Each has up to some hundred entries.
const FROM_LOG: usize = 16;

/// The configuration of a member.
#[derive(Debug)]
pub(crate) struct MemberConfig {
    /// The address at which others reach it.
    pub(crate) address: Addr,
    /// The servers to trust while it has no log.
    pub(crate) servers: Vec<Addr>,
    /// Whether to initialize a cluster of those servers.
    pub(crate) bootstrap: bool,
    pub(crate) storage: Storage,
    pub(crate) timing: Timing,
    pub(crate) limits: Limits,
    pub(crate) network: Arc<dyn Network>,
    pub(crate) metrics: Arc<Metrics>,
}

/// A handle to the engine of one member. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct QuorumHandle(Arc<Shared>);

struct Shared {
    me: MemberId,
    address: Addr,
    network: Arc<dyn Network>,
    requests: Requests,
    /// Asks the driver to prepare for a handover.
    checkpoints: mpsc::Sender<oneshot::Sender<()>>,
    metrics: Arc<Metrics>,
    timeouts: Timeouts,
    storage: storage::MemberDir,
    warnings: Warnings,
    belonging: watch::Sender<Option<Belonging>>,
    cluster: watch::Receiver<Option<ClusterId>>,
    raft_state: watch::Receiver<RaftState>,
    addresses: Addresses,
    admission: Admission,
    /// The cluster of a server that has dialed another member at this address.
    expected_in: SetOnce<ClusterId>,
    /// Whether it initializes its cluster unattended.
    bootstraps: bool,
    /// Set once the member takes part in consensus.
    consensus: Arc<SetOnce<Consensus>>,
    /// When another member last sent something as leader.
    last_seen: watch::Sender<Option<Instant>>,
    /// Whether the leader has said that this is no member any more.
    is_removed: AtomicBool,
    replicas: Replicas,
    /// Held during a change of the members, so that there is one at a time.
    changing: Semaphore,
}

impl std::fmt::Debug for Shared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Shared")
            .field("me", &self.me)
            .field("address", &self.address)
            .finish_non_exhaustive()
    }
}

impl QuorumHandle {
    /// Starts a member, and returns its tasks. It stops when they are dropped.
    pub(crate) fn start(config: MemberConfig) -> (Self, JoinSet<EngineFailure>) {
        let Storage {
            dir,
            me,
            belonging,
            log,
            compaction:
                Compaction {
                    log_bytes,
                    kept_entries,
                },
        } = config.storage;
        let (snapshots, versions) = (dir.snapshots().clone(), dir.versions.clone());
        let is_empty = log.0.entries.is_empty() && snapshots.current().is_none();
        let settings = Settings {
            session_time_to_live: config.timing.session_time_to_live,
            limits: config.limits,
            quotas: QuotaTable::default(),
            genesis: None,
            oldest: None,
        };
        let (requests, from_clients) = Requests::new(&config.limits);
        let (driver, from_log) = mpsc::channel(FROM_LOG);
        let (checkpoints, asked_checkpoints) = mpsc::channel(1);
        let (tell_raft_state, raft_state) = watch::channel(RaftState::default());
        let cluster = belonging.as_ref().map(|belonging| belonging.cluster);
        let (tell_cluster, cluster) = watch::channel(cluster);
        let (belonging, belongs) = watch::channel(belonging);
        let consensus = Arc::<SetOnce<Consensus>>::default();
        let sources = Sources {
            requests: from_clients,
            log: from_log,
            raft_state: raft_state.clone(),
            belonging: belongs.clone(),
            versions: versions.subscribe(),
            checkpoints: asked_checkpoints,
            consensus: consensus.clone(),
        };
        let addresses = Addresses::new(raft_state.clone());
        let handle = Self(Arc::new(Shared {
            me,
            address: config.address,
            network: config.network.clone(),
            requests,
            checkpoints,
            metrics: config.metrics.clone(),
            timeouts: Timeouts::new(&config.timing),
            storage: dir,
            warnings: Warnings::default(),
            belonging,
            cluster,
            raft_state,
            addresses: addresses.clone(),
            admission: Admission::new(is_empty, &config.servers),
            expected_in: SetOnce::new(),
            bootstraps: config.bootstrap,
            consensus: consensus.clone(),
            last_seen: watch::Sender::new(None),
            is_removed: AtomicBool::new(false),
            replicas: Replicas::default(),
            changing: Semaphore::new(1),
        }));
        let mut tasks = JoinSet::new();
        let running = Driver::new(settings, sources, config.timing.busy_poll, config.metrics).run();
        tasks.spawn(async { EngineFailure(running.await.to_string()) });
        handle.spawn_upkeep(config.bootstrap.then_some(config.servers), &mut tasks);
        let (shared, network) = (handle.0.clone(), config.network);
        tasks.spawn(async move {
            let cluster = cluster_of(belongs).await;
            tell_cluster.send_replace(Some(cluster));
            let dialler = Dialler {
                network,
                from: me,
                cluster,
                addresses,
                timeouts: Timeouts::new(&config.timing),
                relays: config.limits.relays(),
                versions: versions.clone(),
            };
            let disk = log.1.clone();
            let snapshots = (snapshots, kept_entries);
            let joined = Consensus::join(dialler, log, snapshots, driver).await;
            let joined = match joined {
                Ok(joined) => joined,
                Err(error) => return EngineFailure(error.to_string()),
            };
            // Nothing else sets it.
            let _ = consensus.set(joined.clone());
            let compacting = compact(&joined, &shared, (log_bytes, kept_entries), &config.limits);
            tokio::select! {
                biased;
                error = disk.failed() => EngineFailure(error.to_string()),
                error = versions.keep_stored() => EngineFailure(error.to_string()),
                stopped = joined.run(&tell_raft_state) => EngineFailure(stopped.to_string()),
                stopped = compacting => EngineFailure(stopped.to_string()),
            }
        });
        (handle, tasks)
    }

    /// Spawns the tasks that log the member's state and maintain its membership.
    fn spawn_upkeep(&self, initial: Option<Vec<Addr>>, tasks: &mut JoinSet<EngineFailure>) {
        let shared = self.0.clone();
        tasks.spawn(async move {
            tokio::join!(
                shared.report_raft_state(),
                shared.report_problems(),
                shared.report_timing()
            );
            std::future::pending().await
        });
        let shared = self.0.clone();
        tasks.spawn(async move {
            shared.complete_changes().await;
            std::future::pending().await
        });
        let shared = self.0.clone();
        tasks.spawn(async move {
            match shared.remind_founder().await {
                Ok(()) => std::future::pending().await,
                Err(error) => EngineFailure(error.to_string()),
            }
        });
        let shared = self.0.clone();
        tasks.spawn(async move { shared.take_place(initial).await });
    }

    pub(crate) fn requests(&self) -> &Requests {
        &self.0.requests
    }

    /// The cluster that this server is a member of, once it is one.
    pub(crate) fn cluster(&self) -> watch::Receiver<Option<ClusterId>> {
        self.0.cluster.clone()
    }

    /// Where others reach this member.
    pub(crate) fn address(&self) -> &Addr {
        &self.0.address
    }

    /// Where the members are; only this one before it belongs to a cluster.
    pub(crate) fn servers(&self) -> Vec<Addr> {
        let members = self.0.raft_state.borrow().membership.members.clone();
        let mut servers: Vec<_> = members
            .keys()
            .filter_map(|member| self.0.addresses.of(*member))
            .collect();
        // Ids are random.
        servers.sort_by_cached_key(ToString::to_string);
        if servers.is_empty() {
            vec![self.0.address.clone()]
        } else {
            servers
        }
    }

    /// Returns why a connection is refused; none if it is served.
    pub(super) async fn refuse(&self, purpose: Purpose, dialer: &Dialer) -> Option<Rejection> {
        let shared = &self.0;
        let own = shared.belonging.borrow().as_ref().map(|it| it.cluster);
        shared.membership_loaded().await;
        match purpose {
            Purpose::Member { to, cluster, .. } if to != shared.me => {
                // The first one is enough.
                let _ = shared.expected_in.set(cluster);
                Some(Rejection::OtherMember)
            }
            Purpose::Member { cluster, .. } if Some(cluster) != own => {
                Some(Rejection::OtherCluster)
            }
            Purpose::Member { from, .. } if shared.may_replicate(dialer, from) => None,
            Purpose::Member { .. } => Some(Rejection::NotThatServer),
            Purpose::Administration if shared.may_administer(dialer) => None,
            Purpose::Administration => Some(Rejection::NotAdmin),
            Purpose::Peer { .. } | Purpose::Client => Some(Rejection::OtherKind),
        }
    }

    /// Serves a connection of another member, or of an administrator, until it ends or the dialer
    /// is no longer trusted.
    pub(super) async fn serve(
        &self,
        purpose: Purpose,
        dialer: Dialer,
        stream: Stream,
        stopping: &CancellationToken,
    ) {
        let Purpose::Member { from, .. } = purpose else {
            return members::serve(self, &dialer, stream, stopping).await;
        };
        let dialer = Arc::new(dialer);
        tokio::select! {
            biased;
            () = self.0.member_dismissed(&dialer, from) => {}
            () = serve::serve(self, from, dialer.clone(), stream, stopping) => {}
        }
    }
}

async fn cluster_of(mut belonging: watch::Receiver<Option<Belonging>>) -> ClusterId {
    let belongs = belonging.wait_for(Option::is_some).await;
    let cluster = belongs
        .ok()
        .and_then(|belonging| Some(belonging.as_ref()?.cluster));
    match cluster {
        Some(cluster) => cluster,
        // The server is stopping.
        None => std::future::pending().await,
    }
}
