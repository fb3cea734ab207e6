//! Runs a pair or a cluster inside a test, with fault injection (feature `testkit`).
//!
//! - [`Pair`] runs two servers, as processes, as threads or in memory. It can kill, pause, unplug
//!   and restart them, lose their replies, and cut the connections between them. It uses [`Proxy`]
//!   and [`Process`].
//! - [`Faults`] has what a pair and a cluster have in common. An [`Uplink`] cuts off one client.
//! - [`Recorder`] records the calls of clients and their answers as a [`History`].
//! - [`linearizability`] and the [`invariants`] check a history. A [`HistoryChecker`] checks one
//!   that is too long to keep. [`holders`] checks owned locks.
//!
//! A pair or a cluster [in memory](PairOptions::memory) follows Tokio's clock, so a test may pause
//! that, and repeat a run from its [seed](PairOptions::seed). All other servers run in real time,
//! and the kit panics if the clock is paused. For those, it raises the process's soft limit of file
//! descriptors to the hard limit.
//!
//! On a paused clock:
//!
//! - Compare `safe_until` with Tokio's clock, as in `tokio::time::Instant::now().into_std()`.
//!   `std::time::Instant::now()` does not follow simulated time.
//! - Wait for a condition with [`wait_within`], which counts simulated time. [`wait_until`] counts
//!   real time.
//!
//! # Repeating a run
//!
//! A test that fails shows a line such as `to repeat this run, set TESTKIT_SEED=42`. If it shows
//! one for each of several runtimes, use the last. With that variable, or with that seed in the
//! options of its first servers, all jitter is the same. A seed is valid for one version of the
//! code.
//!
//! To try many seeds, build one runtime for each seed. On a shared runtime, tasks of the previous
//! run can still draw jitter, so a seed that fails there need not fail alone.
//!
//! A seed does not fix ids, tokens, the time of day, or Tokio's own choices in your code: the
//! branch of a `select!` without `biased`, and the order in which a `watch` channel wakes several
//! tasks. The members of a cluster use such channels too, so a cluster's run usually repeats, but
//! need not.
//!
//! # Days and weeks
//!
//! Each heartbeat and each renewal costs CPU time, so a long test needs a long `peer_timeout` and a
//! long lease. A cluster's `election_timeout` is at most a minute, so use a pair for weeks.
//! `once_per` takes its period from the wall clock, which does not pause, so name the time of each
//! run with `.at(time)`. Here, a daily job is started four times a day for a week:
//!
//! ```
//! use std::time::{Duration, UNIX_EPOCH};
//! use lockservice::testkit::{Pair, PairOptions, Uplink};
//! use tokio::time::sleep;
//!
//! const HOUR: Duration = Duration::from_hours(1);
//!
//! #[tokio::main(flavor = "current_thread", start_paused = true)]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let pair = Pair::start(PairOptions::memory().peer_timeout(HOUR)).await;
//!     let uplink = Uplink::to(pair.servers()).await;
//!     let clerk = uplink.builder().lease(HOUR).connect().await?;
//!     let mut runs = 0;
//!     for start in 0..7 * 4 {
//!         let daily = clerk.once_per("backup/daily", 24 * HOUR).at(UNIX_EPOCH + start * 6 * HOUR);
//!         if let Some(job) = daily.begin().await?.due() {
//!             runs += 1;
//!             job.succeed().await?;
//!         }
//!         sleep(6 * HOUR).await;
//!     }
//!     assert_eq!(runs, 7);
//!     Ok(())
//! }
//! ```
//!
//! # Differences from real hosts
//!
//! - To a pair's other server, `stop` looks like a lost host, and not like a hung process whose
//!   host still answers.
//! - `unplug` is quicker than a real outage. The kit has no ARP, no TCP backoff and no link that
//!   fails in one direction.
//! - `wait_whole` may return just after `unplug`, because no server has noticed the outage yet.
//! - To get a client on an unplugged server's own host, give a clerk only that server's `address`
//!   from `pair.reports()`, which `unplug` does not cut off. The clerk also needs
//!   `.network(pair.network())` and `.discovery(false)`.
//!
//! Processes of `lockd` inherit the test's variables. But unless `LOCK_TLS` is set, the kit takes
//! `LOCK_TLS_CERT`, `LOCK_TLS_KEY` and `LOCK_TLS_CA` for a client's, and keeps them from the
//! servers.

#[cfg(feature = "quorum")]
mod cluster;
mod descriptors;
mod faults;
mod final_state;
mod host;
mod in_memory;
mod node;
mod pair;
mod process;
mod proxy;
mod reserved;
mod seed;
mod task;
#[cfg(all(test, feature = "quorum"))]
mod tests;
mod uplink;
mod wait;

pub use crate::checker::history::{
    Call, History, HistoryError, Moment, Operation, Outcome, RecordedClerk, Recorder,
};
pub use crate::checker::rounds::{HistoryChecker, ViolationReport};
pub use crate::checker::{holders, invariants, linearizability};
#[doc(inline)]
pub use crate::service::call::Verb;
#[cfg(feature = "quorum")]
pub use cluster::{Cluster, ClusterOptions};
pub use faults::Faults;
pub use pair::{Pair, PairOptions};
pub use process::Process;
pub use proxy::{Direction, Flow, Proxy, Traffic};
pub use reserved::Reserved;
pub use uplink::Uplink;
pub use wait::{wait_until, wait_within};
