//! Lists locks apart from the records of jobs, for the status page.
//!
//! Records may far outnumber the other locks, and no request can leave them out. So a scan reads
//! past them without keeping them, for a limited time.

use std::time::Duration;

use tokio::time::{Instant, timeout};

use crate::lockd::http::answer::{MAX_LOCKS, scope};
use crate::records::{Success, is_record};
use crate::view::jobs::{Jobs, JobsView};
use lockservice::clerk::Refusal;
use lockservice::inspect::LockInfo;
use lockservice::internals::server::{Observer, SomeLocks};
use lockservice::protocol::Cursor;

/// The maximum number of locks that are searched for deadlocks and for the longest queues.
pub(super) const MAX_LOCKS_SEARCHED: usize = 20_000;

/// The maximum number of grants that are searched for ended records: a history of the default size.
const MAX_GRANTS_SEARCHED: usize = 30_000;

/// How long the locks are read, and then the history. 2 s: both fit into the time of an answer.
const SCAN_TIME: Duration = Duration::from_secs(2);

/// Returns the locks with `prefix` that are not records. `visit` sees the records too.
pub(super) async fn without_records(
    observer: &Observer,
    prefix: &str,
    mut visit: impl FnMut(&LockInfo),
) -> Result<SomeLocks, Refusal> {
    let deadline = Instant::now() + SCAN_TIME;
    let mut locks = Vec::new();
    let mut next = Some(Cursor::default());
    while locks.len() < MAX_LOCKS_SEARCHED
        && Instant::now() < deadline
        && let Some(from) = next.take()
    {
        let page = observer.page(prefix, from).await?;
        page.locks.iter().for_each(&mut visit);
        locks.extend(page.locks.into_iter().filter(|it| !is_record(it)));
        next = page.next;
    }
    locks.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(SomeLocks {
        locks,
        is_truncated: next.is_some(),
    })
}

/// Returns the first jobs with `prefix`.
pub(super) async fn jobs(observer: &Observer, prefix: &str) -> Result<JobsView, Refusal> {
    let mut jobs = Jobs::new(prefix, MAX_LOCKS);
    let found = without_records(observer, prefix, |it| jobs.extend(Success::retained(it))).await?;
    let history = observer.history(scope(None, prefix.to_owned()), MAX_GRANTS_SEARCHED);
    let history = timeout(SCAN_TIME, history).await.ok().and_then(Result::ok);
    let is_truncated = found.is_truncated || history.as_ref().is_none_or(|it| it.is_truncated);
    let grants = history.into_iter().flat_map(|it| it.grants);
    jobs.extend(grants.filter_map(Success::ended));
    let mut view = jobs.view(&found.locks);
    view.truncated |= is_truncated;
    Ok(view)
}
