//! Room beyond the limits for the record of a job's success.
//!
//! A job whose record is refused has run in vain, and so does each later candidate. So the limits
//! and quotas decide when the job takes its lock, and its record may then exceed them by a reserve.
//! While they are exceeded, no further job gets its lock.

use crate::machine::Machine;
use crate::service::{EntryChange, Request};
use crate::types::{Lifetime, LockName};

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
    record.is_some_and(|record| jobs_of(record).any(|job| machine.is_held(&job)))
}

/// The jobs that `record` can belong to. There are several if a name or a key contains an infix.
fn jobs_of(record: &LockName) -> impl Iterator<Item = LockName> {
    let record = record.as_str();
    [Lifetime::KEY_INFIX, Lifetime::PERIOD_INFIX]
        .into_iter()
        .flat_map(|infix| record.match_indices(infix))
        .filter_map(|(end, _)| record[..end].parse().ok())
}
