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
