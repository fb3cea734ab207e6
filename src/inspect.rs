//! Inspection of locks: the wait-for graph, deadlocks, and changes.
//!
//! This module is pure: it analyses locks that were fetched already, by
//! [`Clerk::list`](crate::Clerk::list). [`Clerk::wait_graph`](crate::Clerk::wait_graph) and
//! [`Clerk::watch`](crate::Clerk::watch) fetch the locks themselves.

mod changes;
mod cycle;
mod deadlocked;
#[cfg(feature = "testkit")]
pub(crate) mod samples;
mod waits;

pub use self::changes::{LockChange, LockEvent, changes};
pub use self::cycle::CycleEdge;
pub use self::waits::{Wait, WaitGraph, deadlocks};
#[doc(inline)]
pub use crate::service::{
    history::{EndedGrant, GrantEnd, History},
    outcome::RunOutcome,
    owned::{LockInfo, LockMode, QueueEntryInfo},
};
