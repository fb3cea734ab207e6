//! The features of the sweep, and the states in which the servers meet them.

use std::time::Duration;

use futures::{StreamExt as _, stream};
use lockservice::internals::config::MAX_SESSION_ENTRIES;
use lockservice::{Clerk, LockGuard, Once};
use tokio::task::JoinSet;

use crate::calls::IN_FLIGHT;
use crate::deployment::Deployment;
use crate::wait_for;

/// The beginning of the names of all locks.
pub(super) const PREFIX: &str = "sweep/";

/// The name of the lock, wherever a feature has only one.
pub(super) const LOCK: &str = "sweep/0000000";

/// The hold limit, and the time for which a job is remembered.
pub(super) const DAY: Duration = Duration::from_hours(24);

pub(super) const LARGEST_SESSION: usize = MAX_SESSION_ENTRIES.get() as usize;

pub(super) fn names(count: usize) -> impl Iterator<Item = String> {
    (0..count).map(|number| format!("{PREFIX}{number:07}"))
}

/// What a client does with a number of items.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Feature {
    /// Acquire that many locks, and release them
    Hold,
    /// The same with shared holds of one lock
    Share,
    /// Take that many unowned locks, and unlock them
    Unowned,
    /// Acquire all of them by one request
    All,
    /// The same with a hold limit
    AllAtMost,
    /// Acquire the only free one among them
    Any,
    /// Let that many tasks wait for one lock
    Queue,
    /// Run a job for that many keys
    Once,
    List,
    /// Begin to watch them
    Watch,
    /// Get the locks of the status page
    LocksPage,
    /// Show a lock with that many holders
    Show,
    /// Begin to observe such a lock
    Observe,
    /// Get the wait-for graph of a lock
    Why,
    /// Get the deadlocks of the status page
    DeadlocksPage,
    History,
    /// List the jobs of that many records
    Jobs,
    /// Export those records
    Export,
    /// Get the jobs of the status page
    JobsPage,
    /// Back up those records with `lockc backup`
    Backup,
    /// Restore them with `lockd restore`, from a file and from a member's data directory
    Restore,
}

/// What the servers have before a feature is timed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    Empty,
    /// As few sessions as possible hold that many locks.
    Locks,
    /// One session holds all but the last.
    AllButOne,
    /// It has that many shared holds of one lock.
    Holders,
    /// Three replicas hold a third of the locks each, and wait for the others.
    Partitions,
    /// That many grants have ended.
    Ended,
    Records,
}

/// The features that each state has, with a usual size, ten times that, and the largest one.
///
/// The sizes of one client end near `--max-calls`. The others end at half of `--max-locks`, at
/// `--max-clients`, or at the size of the history.
pub(super) const TABLE: &[(State, [usize; 3], &[Feature])] = {
    use Feature::{
        All, AllAtMost, Any, Backup, DeadlocksPage, Export, History, Hold, Jobs, JobsPage, List,
        LocksPage, Observe, Queue, Restore, Share, Show, Unowned, Watch, Why,
    };
    const OF_A_CLIENT: [usize; 3] = [100, 1_000, 10_000];
    const OF_A_SERVER: [usize; 3] = [10_000, 100_000, 1_000_000];
    &[
        (
            State::Empty,
            OF_A_CLIENT,
            &[Hold, Share, Unowned, All, AllAtMost, Queue],
        ),
        (State::Empty, [30, 300, 3_000], &[Feature::Once]),
        (State::AllButOne, OF_A_CLIENT, &[Any]),
        (State::Locks, OF_A_SERVER, &[List, Watch, LocksPage]),
        (State::Holders, [1_000, 10_000, 100_000], &[Show, Observe]),
        (
            State::Partitions,
            [300, 3_000, 30_000],
            &[Why, DeadlocksPage],
        ),
        (State::Ended, [300, 3_000, 30_000], &[History]),
        (
            State::Records,
            OF_A_SERVER,
            &[Jobs, Export, JobsPage, Backup, Restore],
        ),
    ]
};

/// Keeps a state at the servers.
pub(super) struct Prepared {
    pub(super) clerk: Clerk,
    _guards: Vec<LockGuard>,
    _waiters: JoinSet<()>,
}

impl State {
    pub(super) async fn prepare(self, deployment: &Deployment, size: usize) -> Prepared {
        let clerk = deployment.clerk().await;
        let mut waiters = JoinSet::new();
        let guards = match self {
            Self::Empty => Vec::new(),
            Self::Locks => hold_in_sessions(deployment, size).await,
            Self::AllButOne => hold(&clerk, names(size - 1)).await,
            Self::Holders => {
                let share = async |_| clerk.request(LOCK).shared().acquire().await;
                concurrently(0..size, async |it| share(it).await.expect("a grant")).await
            }
            Self::Partitions => partition(deployment, size, &mut waiters).await,
            Self::Ended => {
                let guards = hold(&clerk, names(size)).await;
                concurrently(guards, async |it| it.release().await.expect("held")).await;
                Vec::new()
            }
            Self::Records => {
                concurrently(names(size), async |name| {
                    run_job(&clerk, &name, "key").await;
                })
                .await;
                Vec::new()
            }
        };
        Prepared {
            clerk,
            _guards: guards,
            _waiters: waiters,
        }
    }
}

pub(super) async fn run_job(clerk: &Clerk, name: &str, key: &str) {
    let begun = clerk.once(name, key).remember(DAY).begin().await;
    let Once::Due(job) = begun.expect("an answer") else {
        panic!("the job {name} has run before");
    };
    job.succeed().await.expect("a record");
}

async fn partition(
    deployment: &Deployment,
    size: usize,
    waiters: &mut JoinSet<()>,
) -> Vec<LockGuard> {
    const REPLICAS: usize = 3;
    let mut replicas = Vec::new();
    let mut guards = Vec::new();
    for replica in 0..REPLICAS {
        let clerk = deployment.clerk().await;
        guards.extend(hold(&clerk, names(size).skip(replica).step_by(REPLICAS)).await);
        replicas.push(clerk);
    }
    for (number, name) in names(size).enumerate() {
        for offset in 1..REPLICAS {
            let request = replicas[(number + offset) % REPLICAS].request(&name);
            waiters.spawn(async { drop(request.acquire().await) });
        }
    }
    wait_for("the waiters", async || {
        let (_, status) = deployment.leader().await;
        (status.waiters == ((REPLICAS - 1) * size) as u64).then_some(())
    })
    .await;
    guards
}

async fn hold_in_sessions(deployment: &Deployment, size: usize) -> Vec<LockGuard> {
    let mut guards = Vec::new();
    while guards.len() < size {
        let names = names(size).skip(guards.len()).take(LARGEST_SESSION);
        guards.extend(hold(&deployment.clerk().await, names).await);
    }
    guards
}

pub(super) async fn hold(clerk: &Clerk, names: impl Iterator<Item = String>) -> Vec<LockGuard> {
    concurrently(names, async |it| clerk.acquire(it).await.expect("a grant")).await
}

async fn concurrently<I, T>(
    items: impl IntoIterator<Item = I>,
    call: impl AsyncFn(I) -> T,
) -> Vec<T> {
    let calls = stream::iter(items).map(|item| call(item));
    calls.buffer_unordered(IN_FLIGHT).collect().await
}
