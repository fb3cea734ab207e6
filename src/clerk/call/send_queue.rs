//! The send queue: which waiting call gets the next in-flight permit. It has no clock, task or I/O.
//!
//! Calls get their permits first come, first served. Three rules apply to requests for locks:
//!
//! - **Order.** The requests for one lock form a *line*, in the order of the program. They enter
//!   the queue for permits in that order, so none holds a permit while an earlier one lacks one.
//!   Only the first of a line may be sent.
//! - **Turns.** A line admits only as many requests to the queue as can hold its lock together, and
//!   no more than its share. The next ones follow at the back, so the waiters of a lock hold up
//!   neither its releases nor other locks. A try waits for no holder, so up to a try only the share
//!   applies. If few lines have several requests, each admits more, or a hot lock would get one
//!   waiter for each pass of the queue.
//! - **Deferral.** If callers give up after a time limit, a long queue sends each request just
//!   before its caller gives up, and no caller gets a lock. So a request that has waited half as
//!   long as the last one that gave up goes to the back, unless a conflicting request would
//!   overtake it.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;
use std::mem;
use std::time::Duration;

use foldhash::fast::RandomState;
use tokio::time::Instant;

use crate::service::{AcquireOptions, LockMode};

/// How often a request is deferred. Twice: a request that is still there has then outlasted the
/// callers that give up, and must not starve.
const MAX_DEFERRALS: u32 = 2;

/// How many requests at the front of a line are woken together. If each woke only the next, a line
/// would advance by one request for each pass of a busy runtime over its tasks. If all were woken,
/// a crowd for one lock would fill that runtime.
const WOKEN_TOGETHER: usize = 8;

/// How many requests a line may admit to a short queue. Beyond that, a line gets half of the queue.
/// With 64, a crowd of readers alone costs another lock a third of its rate in the table of loads.
const MIN_SHARE: usize = 32;

/// Names a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct EntryId(u64);

/// Calls in the order of their positions.
type Fifo = BTreeMap<u64, EntryId>;

/// The calls that are not sent yet. `K` names a line, and `W` wakes a caller.
#[derive(Debug)]
pub(super) struct SendQueue<K, W> {
    free_permits: usize,
    entries: HashMap<EntryId, Entry<K, W>, RandomState>,
    lines: HashMap<K, Line, RandomState>,
    /// The calls that wait for a permit.
    queue: Fifo,
    /// How many lines have several requests.
    crowded_lines: usize,
    /// The source of ids and of positions.
    last_number: u64,
    /// How long the last request that was given up had waited, until the queue is empty again.
    given_up_after: Option<Duration>,
    to_wake: Vec<W>,
}

#[derive(Debug)]
struct Entry<K, W> {
    /// The line of a request for a lock, and its position there.
    line: Option<(K, u64)>,
    /// How many such requests can hold its lock together.
    most_holders: u32,
    /// None while it only keeps its place, as before its session is open.
    asked_at: Option<Instant>,
    /// Its last position in the queue for permits.
    queued_at: Option<u64>,
    /// Whether it has a permit that its caller has not taken.
    has_permit: bool,
    deferrals: u32,
    waker: Option<W>,
}

#[derive(Debug, Default)]
struct Line {
    /// The front of the line: requests that have a permit, or are in the queue for one.
    admitted: Fifo,
    behind: Fifo,
    /// The position of the last request that is no reader.
    last_writer: u64,
    /// The position of the last request that does not wait for the lock.
    last_try: u64,
}

impl Line {
    fn len(&self) -> usize {
        self.admitted.len() + self.behind.len()
    }
}

impl<K: Clone + Eq + Hash, W> SendQueue<K, W> {
    pub(super) fn new(permits: usize) -> Self {
        Self {
            free_permits: permits,
            entries: HashMap::default(),
            lines: HashMap::default(),
            queue: Fifo::new(),
            crowded_lines: 0,
            last_number: 0,
            given_up_after: None,
            to_wake: Vec::new(),
        }
    }

    pub(super) const fn free_permits(&self) -> usize {
        self.free_permits
    }

    /// Whether a line has requests. Its `key` is computed only if any line has.
    pub(super) fn has_line(&self, key: impl FnOnce() -> K) -> bool {
        !self.lines.is_empty() && self.lines.contains_key(&key())
    }

    /// Takes a permit for a call without an entry, if one is free.
    pub(super) fn try_take_permit(&mut self) -> bool {
        let is_free = self.free_permits > 0;
        self.free_permits -= usize::from(is_free);
        is_free
    }

    pub(super) const fn return_permit(&mut self) {
        self.free_permits += 1;
    }

    /// Adds a call. A `request` for a lock keeps its place in its line until it leaves.
    pub(super) fn join(&mut self, request: Option<(K, AcquireOptions)>) -> EntryId {
        let position = self.next_number();
        let id = EntryId(position);
        if let Some((key, options)) = &request {
            let line = self.lines.entry(key.clone()).or_default();
            line.behind.insert(position, id);
            self.crowded_lines += usize::from(line.len() == 2);
            if options.mode != LockMode::Shared {
                line.last_writer = position;
            }
            if !options.waits {
                line.last_try = position;
            }
        }
        let entry = Entry {
            most_holders: request.as_ref().map_or(0, |(_, it)| it.mode.most_holders()),
            line: request.map(|(key, _)| (key, position)),
            asked_at: None,
            queued_at: None,
            has_permit: false,
            deferrals: 0,
            waker: None,
        };
        self.entries.insert(id, entry);
        id
    }

    /// Notes that a call is ready to be sent.
    pub(super) fn ask(&mut self, id: EntryId, now: Instant) {
        self.entry(id).asked_at = Some(now);
        match self.entry(id).line.clone() {
            Some((key, _)) => self.admit(&key),
            None => self.enqueue(id),
        }
    }

    /// Hands the call's permit to its caller, if the call may be sent now. Otherwise
    /// [`grant`](Self::grant) returns the `waker` when it is time to try again.
    pub(super) fn take_turn(&mut self, id: EntryId, waker: W) -> bool {
        let is_first = |(key, _): &(K, u64)| self.lines[key].admitted.values().next() == Some(&id);
        let is_first = self.entries[&id].line.as_ref().is_none_or(is_first);
        let entry = self.entry(id);
        let may_send = is_first && mem::take(&mut entry.has_permit);
        entry.waker = (!may_send).then_some(waker);
        may_send
    }

    /// Removes a call that was sent or given up. It is no error if the call has left before.
    pub(super) fn leave(&mut self, id: EntryId) {
        let Some(entry) = self.entries.remove(&id) else {
            return;
        };
        self.free_permits += usize::from(entry.has_permit);
        if let Some(position) = entry.queued_at {
            self.queue.remove(&position);
        }
        let Some((key, position)) = entry.line else {
            return;
        };
        let line = self.line(&key);
        line.admitted.remove(&position);
        line.behind.remove(&position);
        let left = line.len();
        self.crowded_lines -= usize::from(left == 1);
        if left == 0 {
            self.lines.remove(&key);
        } else {
            self.admit(&key);
            self.wake_front(&key);
        }
    }

    /// Notes that a request was given up before its reply, after it had `waited` so long.
    pub(super) const fn note_given_up(&mut self, waited: Duration) {
        self.given_up_after = Some(waited);
    }

    /// Gives the free permits to waiting calls, and returns whom to wake. It follows each change.
    pub(super) fn grant(&mut self, now: impl Fn() -> Instant) -> Vec<W> {
        while self.free_permits > 0 {
            let Some((_, id)) = self.queue.pop_first() else {
                self.given_up_after = None;
                break;
            };
            if self.is_late(id, &now) && self.defer(id) {
                continue;
            }
            self.free_permits -= 1;
            let entry = self.entry(id);
            entry.has_permit = true;
            if let Some((key, _)) = entry.line.clone() {
                self.wake_front(&key);
            } else if let Some(waker) = entry.waker.take() {
                self.to_wake.push(waker);
            }
        }
        mem::take(&mut self.to_wake)
    }

    /// Whether a call would probably be given up before its reply.
    fn is_late(&self, id: EntryId, now: impl Fn() -> Instant) -> bool {
        let entry = &self.entries[&id];
        let (Some(patience), Some(since)) = (self.given_up_after, entry.asked_at) else {
            return false;
        };
        entry.deferrals < MAX_DEFERRALS && now() - since > patience / 2
    }

    /// Sends a request for a lock to the back, if the order of its line allows that.
    fn defer(&mut self, id: EntryId) -> bool {
        let Some((key, position)) = self.entry(id).line.clone() else {
            return false;
        };
        let back = self.next_number();
        let line = self.line(&key);
        if position > line.last_writer {
            // Only readers overtake this reader.
            line.admitted.remove(&position);
            line.behind.insert(back, id);
            self.entry(id).line = Some((key.clone(), back));
            self.admit(&key);
        } else if line.admitted.values().next_back() == Some(&id) {
            self.enqueue(id);
        } else {
            return false;
        }
        self.entry(id).deferrals += 1;
        true
    }

    /// Moves the requests of a line whose turn has come into the queue.
    fn admit(&mut self, key: &K) {
        while let Some((&position, &id)) = self.lines[key].behind.first_key_value() {
            let entry = &self.entries[&id];
            let mut window = MIN_SHARE.max(self.queue.len() / 2);
            if position > self.lines[key].last_try {
                let least = MIN_SHARE / self.crowded_lines.max(1);
                window = window.min(least.max(entry.most_holders as usize));
            }
            if entry.asked_at.is_none() || self.lines[key].admitted.len() >= window {
                return;
            }
            let line = self.line(key);
            line.behind.remove(&position);
            line.admitted.insert(position, id);
            self.enqueue(id);
        }
    }

    fn wake_front(&mut self, key: &K) {
        for id in self.lines[key].admitted.values().take(WOKEN_TOGETHER) {
            let entry = self.entries.get_mut(id).filter(|it| it.has_permit);
            self.to_wake.extend(entry.and_then(|it| it.waker.take()));
        }
    }

    fn enqueue(&mut self, id: EntryId) {
        let position = self.next_number();
        self.entry(id).queued_at = Some(position);
        self.queue.insert(position, id);
    }

    const fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    fn entry(&mut self, id: EntryId) -> &mut Entry<K, W> {
        self.entries.get_mut(&id).expect("the call has not left")
    }

    fn line(&mut self, key: &K) -> &mut Line {
        self.lines
            .get_mut(key)
            .expect("a line lasts as long as its requests")
    }
}
