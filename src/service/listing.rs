//! Reads a listing, which comes in pages.
//!
//! A page says where the next one begins, so one cursor gets a page for each round trip. While the
//! [`Window`] has room, the reader splits the shards that a cursor has before it, and gives the
//! second half to another cursor.

#[cfg(test)]
mod tests;

use std::ops::ControlFlow;
use std::time::Duration;

use futures::FutureExt as _;
use futures::stream::{FuturesUnordered, StreamExt as _};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::record::split;
use super::window::Window;
use super::{Answer, Cursor, LockInfo, Page, Request};
use crate::config::{LOCK_SHARDS, MAX_ENTRIES_LISTED};
#[cfg(feature = "server")]
use crate::types::LockName;
use crate::types::LockPatterns;

/// The most pages in flight. 64: a megabyte, which covers 64 ms at the full rate.
const MAX_PAGES: usize = 64;

/// The time for each page at the full rate. 1 ms: the leader needs a fraction of that, and a near
/// client has one page in flight.
const PAGE_INTERVAL: Duration = Duration::from_millis(1);

/// Which locks a listing has.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Search {
    /// The start of their names.
    pub prefix: String,
    /// The locks that the client may see; `None` for all. Its server sets this.
    pub visible: Option<LockPatterns>,
    /// Where the listing begins.
    pub from: Cursor,
    /// The shard before which it ends.
    pub until: u32,
    /// Which records of jobs it has.
    pub records: Records,
    /// Whether each lock has the entries that `show` returns, instead of the first few.
    pub is_whole: bool,
}

/// Which records of jobs a listing has. A record that somebody waits for, or that a holder has not
/// retained, counts as an ordinary lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Records {
    /// All of them.
    All,
    /// None of them.
    Without,
    /// Those of each job's last success for a key, a time and a period, and perhaps some others.
    Newest,
}

impl Search {
    /// Searches all shards for the names that begin with `prefix`.
    #[must_use]
    pub fn new(prefix: &str, records: Records) -> Self {
        Self {
            prefix: prefix.to_owned(),
            visible: None,
            from: Cursor::default(),
            until: u32::MAX,
            records,
            is_whole: false,
        }
    }

    /// Whether the prefix and the access policy admit `name`.
    #[cfg(feature = "server")]
    pub(crate) fn includes(&self, name: &LockName) -> bool {
        name.as_str().starts_with(&self.prefix)
            && self.visible.as_ref().is_none_or(|it| it.matches(name))
    }

    /// Splits off the second half of its shards, if each half has at least `shards`.
    fn split(&mut self, shards: u32) -> Option<Self> {
        let half = self.until.min(LOCK_SHARDS).saturating_sub(self.from.shard) / 2;
        (half >= shards.max(1)).then(|| {
            let shard = self.from.shard + half;
            let mut second = self.clone();
            second.from = Cursor { shard, after: None };
            self.until = shard;
            second
        })
    }
}

impl LockInfo {
    /// Whether it is a record and nothing else: nobody works under it, or waits for it.
    #[doc(hidden)]
    #[must_use]
    pub fn is_record(&self) -> bool {
        let is_retained = self.entries.iter().all(|it| it.retained_for.is_some());
        is_retained && !self.is_unowned && self.waiters == 0 && split(&self.name).is_some()
    }

    /// Whether a page may have left out entries: it counts all waiters, but not all holders.
    fn may_be_truncated(&self) -> bool {
        self.omitted_waiters() > 0 || self.holders().count() >= MAX_ENTRIES_LISTED
    }
}

/// Passes the locks of `search` to `take`, a page at a time, until that breaks. Returns whether
/// there may be more. The locks have no order, and one may come twice: see [`sort_locks`].
///
/// # Errors
///
/// The first error of `ask`.
pub(crate) async fn find_locks<F, E>(
    ask: impl Fn(Request) -> F,
    search: Search,
    mut take: impl FnMut(Vec<LockInfo>) -> ControlFlow<()>,
) -> Result<bool, E>
where
    F: Future<Output = Result<Answer, E>>,
{
    let mut window = Window::new(1, MAX_PAGES, PAGE_INTERVAL);
    let mut waiting = vec![search];
    let mut in_flight = FuturesUnordered::new();
    loop {
        while in_flight.len() < window.size()
            && let Some(search) = waiting.pop()
        {
            let sent = in_flight.len() + 1;
            in_flight.push(read_page(&ask, search).map(move |read| (read, sent)));
        }
        let Some((read, sent)) = in_flight.next().await else {
            return Ok(false);
        };
        let (mut search, page, took) = read?;
        window = window.after(sent, took);
        if let Some(next) = page.next.filter(|it| it.shard < search.until) {
            let covered = next.shard.saturating_sub(search.from.shard);
            search.from = next;
            if in_flight.len() + waiting.len() + 1 < window.size() {
                waiting.extend(search.split(covered));
            }
            waiting.push(search);
        }
        if take(page.locks).is_break() {
            return Ok(in_flight.len() + waiting.len() > 0);
        }
    }
}

/// Adds the locks of `search` to `found`, until there are about `most`, and sorts them. Returns
/// whether there may be more.
///
/// # Errors
///
/// The first error of `ask`. The locks that were found before stay.
pub(crate) async fn collect_locks<F, E>(
    ask: impl Fn(Request) -> F,
    search: Search,
    most: usize,
    found: &mut Vec<LockInfo>,
) -> Result<bool, E>
where
    F: Future<Output = Result<Answer, E>>,
{
    let take = |locks| {
        found.extend(locks);
        if found.len() < most {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    };
    let has_more = find_locks(ask, search, take).await?;
    sort_locks(found);
    Ok(has_more)
}

/// Returns the first page of `search`, and how long the servers took to send it.
async fn read_page<F, E>(
    ask: &impl Fn(Request) -> F,
    search: Search,
) -> Result<(Search, Page, Duration), E>
where
    F: Future<Output = Result<Answer, E>>,
{
    const FITS: &str = "a connection passes on only an answer that fits its request";
    let asked = Instant::now();
    let answer = ask(Request::Search(search.clone().into())).await?;
    let took = asked.elapsed();
    if let Answer::Found(page) = answer {
        return Ok((search, *page, took));
    }
    // A server of version 19 was asked for a plain page, which may also run past `until`.
    let mut page = *Box::<Page>::try_from(answer).expect(FITS);
    for lock in &mut page.locks {
        if search.is_whole && lock.may_be_truncated() {
            let name = lock.name.clone();
            *lock = *Box::try_from(ask(Request::Show { name }).await?).expect(FITS);
        }
    }
    let is_left_out = |lock: &LockInfo| search.records == Records::Without && lock.is_record();
    page.locks.retain(|it| it.is_held() && !is_left_out(it));
    Ok((search, page, took))
}

/// Sorts the locks of a listing by name, and keeps one of each.
pub fn sort_locks(locks: &mut Vec<LockInfo>) {
    locks.sort_unstable_by(|one, other| one.name.cmp(&other.name));
    locks.dedup_by(|one, other| one.name == other.name);
}
