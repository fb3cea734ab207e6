//! Room beyond the limits for the record of a job's success.
//!
//! A job whose record is refused has run in vain, and so does each later candidate. So the limits
//! and quotas decide when the job takes its lock, and its record may then exceed them by a reserve.
//! While they are exceeded, no further job gets its lock.

use crate::machine::Machine;
use crate::service::record::possible_jobs;
use crate::service::{EntryChange, Request};

/// Whether `request` takes or retains the record of a job whose lock is held.
pub(super) fn records_running_job(machine: &Machine, request: &Request) -> bool {
    let record = match request {
        Request::Acquire { name, .. }
        | Request::AcquireWith { name, .. }
        | Request::AcquireEntry { name, .. }
        | Request::ChangeEntry {
            name,
            change: EntryChange::Retain(_),
            ..
        } => Some(name),
        Request::Retain { id, acquired, .. } => machine.name_of(id.session, *acquired),
        _ => None,
    };
    let jobs = record.into_iter().flat_map(possible_jobs);
    let mut jobs = jobs.filter_map(|job| job.parse().ok());
    jobs.any(|job| machine.is_held(&job))
}
