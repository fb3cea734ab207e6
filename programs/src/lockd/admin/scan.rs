//! Lists the jobs, and the locks apart from their records, for the status page.
//!
//! A leader of version 19 sends all records, which may be millions. So they are not kept, and are
//! read for a limited time.

use std::ops::ControlFlow;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use crate::lockd::http::answer::{MAX_LOCKS, scope};
use crate::records::Success;
use crate::view::jobs::{Jobs, JobsView};
use lockservice::clerk::Refusal;
use lockservice::inspect::LockInfo;
use lockservice::internals::server::{Observer, SomeLocks};
use lockservice::internals::service::{HistoryFilter, Records, Search, sort_locks};

/// The maximum number of locks that are searched for deadlocks and for the longest queues.
pub(super) const MAX_LOCKS_SEARCHED: usize = 20_000;

/// The maximum number of grants that are searched for jobs: a history of the default size.
const MAX_GRANTS_SEARCHED: usize = 30_000;

/// How long the locks are read, and then the history. 2 s: both fit into the time of an answer.
const SCAN_TIME: Duration = Duration::from_secs(2);

/// Returns the locks with `prefix` that are not records.
pub(super) async fn without_records(
    observer: &Observer,
    prefix: &str,
) -> Result<SomeLocks, Refusal> {
    scan(observer, Search::new(prefix, Records::Without), |_| ()).await
}

/// Returns the locks of `search` that are not records. `visit` sees the records too.
async fn scan(
    observer: &Observer,
    search: Search,
    mut visit: impl FnMut(&LockInfo),
) -> Result<SomeLocks, Refusal> {
    let deadline = Instant::now() + SCAN_TIME;
    let mut locks = Vec::new();
    let take = |page: Vec<LockInfo>| {
        page.iter().for_each(&mut visit);
        locks.extend(page.into_iter().filter(|it| !it.is_record()));
        if locks.len() < MAX_LOCKS_SEARCHED && Instant::now() < deadline {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    };
    let is_truncated = observer.visit(search, take).await?;
    sort_locks(&mut locks);
    Ok(SomeLocks {
        locks,
        is_truncated,
    })
}

/// Returns the first jobs with `prefix`.
pub(super) async fn jobs(observer: &Observer, prefix: &str) -> Result<JobsView, Refusal> {
    let mut jobs = Jobs::new(prefix, MAX_LOCKS);
    let search = Search::new(prefix, Records::Newest);
    let found = scan(observer, search, |it| jobs.extend(Success::retained(it))).await?;
    let scope = scope(None, prefix.to_owned());
    let history = observer.history(scope, HistoryFilter::Jobs, MAX_GRANTS_SEARCHED);
    let history = timeout(SCAN_TIME, history).await.ok().and_then(Result::ok);
    let mut view = jobs.view(&found.locks, history);
    view.truncated |= found.is_truncated;
    Ok(view)
}
