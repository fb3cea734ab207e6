//! The history of ended grants, which each server keeps for itself.
//!
//! It follows from the commands that the server applies, so it needs no replication, and survives a
//! failover. It is no part of the state: snapshots, digests, clones and comparisons leave it out,
//! and no outcome depends on it.
//!
//! **Fairness.** Every grant enters the queue of recent grants. When it leaves that queue, the
//! grants that came after it decide its fate ([`census`]):
//!
//! | the recent grants have | the grant |
//! |---|---|
//! | many of the same lock | is forgotten |
//! | many of similar names, such as `orders/17` and `orders/18` | moves to the queue of families |
//! | neither | moves to the queue of rare grants |
//!
//! So a busy lock displaces only recent grants, and a stream of new names displaces no rare grant.
//! The three queues have fixed sizes, so recording takes constant amortized time, and no memory.

mod census;
mod horizon;
mod jobs;
mod queue;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use self::census::{Census, Frequency, Keys};
use self::horizon::Horizons;
use self::jobs::{Concern, JobRows};
use self::queue::Queue;
use super::owned::Owner;
use super::queue_entry::{AcquireRequest, Grant, Ordinal};
use super::{BreakNote, Machine, footprint};
use crate::config::MAX_SHOWN_BYTES;
use crate::service::{
    EndedGrant, GrantEnd, GrantKind, HistoryFilter, HistoryPage, HistoryRequest, LockMode, Pause,
    Position, RunNote, Scope, SessionTerms,
};
use crate::types::{ClientPrefix, LockName, OpNumber, SessionId, Token, UnixTime};

/// The most memory that a history uses, whatever its settings say. Its queues are reserved at once.
const MAX_BYTES: u64 = 1 << 30;

/// How many grants a page visits at most, so that a read delays calls by less than a millisecond.
const MAX_VISITED: usize = 8_192;

/// The maximum number of recent grants that are counted and removed together. Handled one at a
/// time, each grant would miss the processor's cache, because the calls in between evict the
/// tables.
const MAX_BATCH: usize = 1_024;

/// The memory of an entry of [`Grants::queued`] in a tree that is half full, in bytes.
const WAITER_BYTES: usize = 48;

/// How a server keeps its history.
#[derive(Debug, Clone, Copy)]
pub struct HistorySettings {
    /// The memory for it, in bytes.
    pub bytes: u64,
    /// Grants that end after this op are handed out for the grant log; `None` without a log.
    pub logs_after: Option<OpNumber>,
}

/// The grants that have ended since the last call of [`Machine::keep_history`].
#[derive(Debug, Default)]
pub struct Unlogged {
    /// The grants. Each takes less memory here than its end has freed in the state.
    pub grants: Vec<EndedGrant>,
    /// Whether a snapshot has taken the place of commands that may have ended more grants.
    pub has_gap: bool,
}

/// The history in a machine; empty until the server asks to keep one.
#[derive(Default)]
pub(super) struct LocalHistory(Option<Box<Grants>>);

impl Clone for LocalHistory {
    fn clone(&self) -> Self {
        Self(None)
    }
}

impl PartialEq for LocalHistory {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for LocalHistory {}

/// Why a queue entry is removed.
#[derive(Debug, Clone, Copy)]
pub(super) struct Ending<'a> {
    pub(super) end: GrantEnd,
    pub(super) note: Option<&'a Arc<BreakNote>>,
    pub(super) run: Option<RunNote>,
    pub(super) pause: Option<Pause<'a>>,
}

impl Ending<'_> {
    const fn kind(&self) -> GrantKind {
        match (self.pause, self.run) {
            (Some(_), _) => GrantKind::Pause,
            (None, Some(run)) => GrantKind::Run(run),
            (None, None) => GrantKind::Plain,
        }
    }

    /// The note of a break. A pause that nobody has ended shows its own reason instead.
    fn reason(&self) -> Option<Arc<BreakNote>> {
        let of_pause = || Some(BreakNote::new(self.pause?.reason, None).into());
        self.note.cloned().or_else(of_pause)
    }
}

impl From<GrantEnd> for Ending<'_> {
    fn from(end: GrantEnd) -> Self {
        Self {
            end,
            note: None,
            run: None,
            pause: None,
        }
    }
}

struct Grants {
    recent: Queue,
    families: Queue,
    rare: Queue,
    /// Counts the grants in `recent`, except the `uncounted` newest.
    census: Census,
    uncounted: usize,
    horizons: Horizons,
    /// When each entry that had to wait has joined its queue.
    queued: BTreeMap<Ordinal, UnixTime>,
    max_queued: usize,
    /// An entry with a later ordinal was granted at once, unless it is in `queued`.
    queued_after: Ordinal,
    /// The position of the last grant.
    last: Position,
    /// The server's wall clock.
    now: UnixTime,
    logs_after: Option<OpNumber>,
    unlogged: Unlogged,
}

/// An ended grant, without its name. It shares its texts with the state, and with other rows.
struct Row {
    position: Position,
    client: ClientPrefix,
    session: SessionId,
    terms: Option<Arc<SessionTerms>>,
    mode: LockMode,
    token: Token,
    since: UnixTime,
    until: UnixTime,
    waited_seconds: Option<u32>,
    contended: bool,
    end: GrantEnd,
    kind: GrantKind,
    note: Option<Arc<BreakNote>>,
    keys: Keys,
    /// The bytes of the row's texts, counted in full even if other rows share them.
    text_bytes: u32,
}

impl Machine {
    /// Begins to keep a history, unless it does already, and returns the grants for the log. `now`
    /// is the server's wall clock.
    pub fn keep_history(&mut self, settings: HistorySettings, now: UnixTime) -> Unlogged {
        if self.history.0.is_none() && (settings.bytes > 0 || settings.logs_after.is_some()) {
            let mut grants = Box::new(Grants::new(settings, now));
            grants.skip_to(self.op, self.clock);
            self.history.0 = Some(grants);
        }
        let Some(grants) = &mut self.history.0 else {
            return Unlogged::default();
        };
        grants.now = now;
        grants.logs_after = settings.logs_after;
        std::mem::take(&mut grants.unlogged)
    }

    /// Becomes the later state `machine`, and returns the earlier one. The history stays, with a
    /// gap up to the later state.
    #[expect(clippy::return_self_not_must_use, reason = "it may just be dropped")]
    pub fn replace_state(&mut self, mut machine: Self) -> Self {
        machine.history.0 = self.history.0.take();
        if let Some(grants) = &mut machine.history.0 {
            grants.skip_to(machine.op, machine.clock);
        }
        std::mem::replace(self, machine)
    }

    /// Returns a page of the history.
    #[must_use]
    pub fn history(&self, request: &HistoryRequest, filter: HistoryFilter) -> HistoryPage {
        let without_history = || HistoryPage {
            grants: Vec::new(),
            next: None,
            complete_since: UnixTime(self.clock.0.saturating_add(1)),
        };
        let grants = self.history.0.as_ref();
        grants.map_or_else(without_history, |grants| {
            grants.page(request, filter, self.clock)
        })
    }

    /// Notes that the current command has added a waiter.
    pub(super) fn record_waiter(&mut self) {
        match &mut self.history.0 {
            Some(grants) if grants.queued.len() < grants.max_queued => {
                grants.queued.insert(self.op, self.clock);
            }
            Some(grants) => grants.queued_after = self.op,
            None => {}
        }
    }

    /// Notes that a waiter has left its queue without the lock.
    pub(super) fn forget_waiter(&mut self, ordinal: Ordinal) {
        if let Some(grants) = &mut self.history.0 {
            grants.queued.remove(&ordinal);
        }
    }

    /// Notes that the current command has ended a grant.
    pub(super) fn record_end(
        &mut self,
        name: &LockName,
        (ordinal, request, grant): (Ordinal, AcquireRequest, Grant),
        owner: impl FnOnce(&Self) -> Option<Owner>,
        ending: Ending<'_>,
    ) {
        let owner = self.history.0.as_ref().and_then(|_| owner(self));
        let (Some(grants), Some(Owner { client, terms })) = (&mut self.history.0, owner) else {
            return;
        };
        let note = ending.reason();
        let texts = terms.as_deref().map_or(0, footprint::of_terms)
            + note.as_deref().map_or(0, footprint::of_note);
        let row = Row {
            position: grants.next_position(self.op),
            client: client.prefix(),
            session: request.session,
            terms,
            mode: request.mode,
            token: grant.token,
            since: grant.since,
            until: self.clock,
            waited_seconds: grants.take_wait(ordinal, grant.since),
            contended: grant.contended.is_some(),
            end: ending.end,
            kind: ending.kind(),
            note,
            keys: Keys::of(name),
            text_bytes: u32::try_from(texts).unwrap_or(u32::MAX),
        };
        grants.push(row, name);
    }
}

impl Grants {
    fn new(settings: HistorySettings, now: UnixTime) -> Self {
        let sixteenth = usize::try_from(settings.bytes.min(MAX_BYTES) / 16).unwrap_or(0);
        let recent = Queue::new(5 * sixteenth);
        // The three queues and `queued` take 15 sixteenths of the memory. The census and the
        // horizons together take less than the last sixteenth.
        let census = Census::new(recent.max_len());
        let horizons = Horizons::new(sixteenth / 4, now);
        Self {
            recent,
            families: Queue::new(2 * sixteenth),
            rare: Queue::new(6 * sixteenth),
            census,
            uncounted: 0,
            horizons,
            queued: BTreeMap::new(),
            max_queued: 2 * sixteenth / WAITER_BYTES,
            queued_after: Ordinal::default(),
            last: Position {
                op: OpNumber(0),
                index: 0,
            },
            now,
            logs_after: settings.logs_after,
            unlogged: Unlogged::default(),
        }
    }

    /// Notes that the commands up to `op` were not seen. `clock` is the machine's after them.
    fn skip_to(&mut self, op: OpNumber, clock: UnixTime) {
        self.queued.clear();
        self.queued_after = op;
        // The machine's clock is set before each grant. If the clock was never set, the skipped
        // commands granted nothing.
        if clock != UnixTime(0) {
            self.horizons.missed_all_until(clock);
            self.unlogged.has_gap |= self.is_logged(op);
        }
    }

    fn is_logged(&self, op: OpNumber) -> bool {
        self.logs_after.is_some_and(|after| op > after)
    }

    const fn next_position(&mut self, op: OpNumber) -> Position {
        let is_same_command = op.0 == self.last.op.0;
        self.last.index = if is_same_command {
            self.last.index.saturating_add(1)
        } else {
            0
        };
        self.last.op = op;
        self.last
    }

    /// Returns how many seconds an entry has waited for its grant, if that is known.
    fn take_wait(&mut self, ordinal: Ordinal, granted: UnixTime) -> Option<u32> {
        match self.queued.remove(&ordinal) {
            Some(queued) => u32::try_from(granted.0.saturating_sub(queued.0)).ok(),
            None => (ordinal > self.queued_after).then_some(0),
        }
    }

    fn push(&mut self, row: Row, name: &LockName) {
        if self.is_logged(row.position.op) {
            self.unlogged.grants.push(row.grant(name.clone()));
        }
        self.horizons.saw(row.since);
        self.recent.push(row, name.as_str().as_bytes());
        self.uncounted += 1;
        if self.recent.is_too_large() {
            self.make_room();
        }
    }

    /// Moves the oldest recent grants to another queue, or forgets them: a sixteenth of the recent
    /// grants, up to `MAX_BATCH`, and more if the queue is still too large.
    fn make_room(&mut self) {
        for row in self.recent.newest_mut(std::mem::take(&mut self.uncounted)) {
            self.census.add(&mut row.keys);
        }
        let kept = self.recent.len() - MAX_BATCH.min(self.recent.len() / 16);
        while self.recent.len() > kept || self.recent.is_too_large() {
            let remaining = self.recent.len() - 1;
            let mut forget =
                |row: Row, name: &[u8]| self.horizons.forget(name, row.keys, row.until);
            self.recent.pop(|row, name| {
                let queue = match self.census.remove(row.keys, remaining) {
                    Frequency::BusyLock => return forget(row, name),
                    Frequency::BusyFamily => &mut self.families,
                    Frequency::Rare => &mut self.rare,
                };
                queue.push(row, name);
                while queue.is_too_large() {
                    queue.pop(&mut forget);
                }
            });
        }
    }

    /// Returns a page of the history. `clock` is the machine's clock.
    fn page(
        &self,
        request: &HistoryRequest,
        filter: HistoryFilter,
        clock: UnixTime,
    ) -> HistoryPage {
        let HistoryRequest { scope, most, .. } = request;
        let horizon = self.horizons.complete_since(revealed_prefix(scope));
        // A wall clock that was ahead can leave a horizon in the future. No future grant can be
        // missing, so the horizon is capped at the next second.
        let next_second = UnixTime(self.now.max(clock).0.saturating_add(1));
        let mut page = HistoryPage {
            grants: Vec::new(),
            next: None,
            complete_since: horizon.min(next_second),
        };
        let mut bytes = 0;
        let mut jobs = (filter == HistoryFilter::Jobs).then(JobRows::default);
        for (visited, (row, name)) in (1..).zip(self.newest_first(request.before)) {
            // Comparing the prefix first avoids allocating a `LockName` for most rows.
            if name.starts_with(scope.prefix().as_bytes())
                && (jobs.is_none() || Concern::of(row).is_some())
                && let Some(name) = LockName::new(String::from_utf8_lossy(&name))
                    .ok()
                    .filter(|name| scope.includes(name))
                && jobs.as_mut().is_none_or(|it| it.admits(row, &name))
            {
                // The memory of a row is an upper bound of its size on the wire.
                bytes += size_of::<Row>() + name.as_str().len() + row.text_bytes as usize;
                page.grants.push(row.grant(name));
            }
            let is_full = page.grants.len() as u64 >= *most || bytes >= MAX_SHOWN_BYTES;
            if is_full || visited == MAX_VISITED {
                page.next = Some(row.position);
                break;
            }
        }
        page
    }

    /// Merges the queues.
    fn newest_first(
        &self,
        before: Option<Position>,
    ) -> impl Iterator<Item = (&Row, Cow<'_, [u8]>)> {
        let is_before = move |row: &Row| before.is_none_or(|it| row.position < it);
        let queues = [&self.recent, &self.families, &self.rare];
        let mut queues = queues.map(|queue| queue.newest_first(is_before).peekable());
        std::iter::from_fn(move || {
            let heads = queues.iter_mut();
            let heads = heads.filter_map(|rows| Some((rows.peek()?.0.position, rows)));
            heads.max_by_key(|(position, _)| *position)?.1.next()
        })
    }
}

/// The prefix whose horizon a reader is told. A reader that may not see all locks gets the horizon
/// of all names. Otherwise it could guess the names of busy locks from the horizons of their
/// prefixes.
fn revealed_prefix(scope: &Scope) -> &str {
    match scope {
        Scope::Holders(_) | Scope::Prefix { visible: None, .. } => scope.prefix(),
        Scope::Prefix { .. } => "",
    }
}

impl Row {
    fn grant(&self, name: LockName) -> EndedGrant {
        let terms = self.terms.as_deref();
        let note = self.note.as_deref();
        let grant = EndedGrant {
            name,
            client: self.client,
            session: self.session,
            session_name: terms.and_then(|terms| terms.name.clone()),
            address: terms.and_then(|terms| terms.address.clone()),
            mode: self.mode,
            token: self.token,
            since: self.since,
            until: self.until,
            waited: self.waited_seconds.map(|it| Duration::from_secs(it.into())),
            contended: self.contended,
            end: self.end,
            reason: note.map(|note| note.reason.clone()),
            broken_by: note.and_then(|note| note.address.clone()),
            outcome: None,
            is_job: false,
            is_pause: false,
        };
        grant.with_kind(self.kind)
    }
}
