//! The record of a job's success, as a clerk and the HTTP gateway both read and write it.

use std::time::Duration;

use super::{Lifetime, LockName};

/// How often a waiter reads a record within its retention. 4: two reads in a row may fail.
const READS_IN_RETENTION: u32 = 4;

/// The lock whose retention says that a job has succeeded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// It begins with the job's name, so that a prefix in an access policy covers both.
    pub name: LockName,
    /// How long it is kept.
    pub lifetime: Lifetime,
    /// The first second of the period, as Unix time.
    pub period: Option<u64>,
}

impl Record {
    /// The longest time between two reads by a candidate that waits for the job's lock.
    pub(crate) fn read_interval(&self) -> Duration {
        // The lifetime is capped at a day, because another candidate may record its success with
        // the default lifetime.
        self.lifetime.min(Lifetime::DAY).duration() / READS_IN_RETENTION
    }
}
