//! `ReadIndex` (Ongaro 2014, section 6.4): holds replies until a majority has confirmed the leader.
//!
//! A deposed leader may not know that it is deposed. Its reply to a read could be stale. After its
//! reply to a renewal, a client would rely on a lease that the new leader counts from an earlier
//! moment. So a reply without a log entry waits for a *round* that began after its request arrived.
//! In a round, a majority acknowledges a message of this leader, which proves that no other leader
//! had served anything when the round began.
//!
//! A round is a heartbeat, or a proposed batch. A batch waits for disks, so a heartbeat is sent
//! whenever a reply waits. Only one is in flight at a time.

use std::collections::BTreeMap;

use super::{Effect, Reply};
use crate::engine::quorum::entry::Round;
use crate::service::{Answer, Refusal};

/// The rounds of a term, and the replies that wait for them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ReadIndexQueue<T> {
    /// The next round, which covers all requests that arrive now.
    next: Round,
    /// The last round that was confirmed, if there is one.
    acknowledged: Option<Round>,
    /// The round of the heartbeat in flight, if any. Later replies wait until it ends, so that many
    /// share the next heartbeat.
    heartbeat: Option<Round>,
    waiting: BTreeMap<Round, Vec<Reply<T>>>,
}

impl<T> ReadIndexQueue<T> {
    pub(super) const fn new() -> Self {
        Self {
            next: Round(0),
            acknowledged: None,
            heartbeat: None,
            waiting: BTreeMap::new(),
        }
    }

    /// The first round that covers a request that arrives now.
    pub(super) const fn next(&self) -> Round {
        self.next
    }

    /// Begins a round.
    pub(super) const fn begin(&mut self) -> Round {
        let round = self.next;
        self.next = round.next();
        round
    }

    /// Answers a request if `round` is confirmed, and otherwise keeps the answer until then.
    pub(super) fn answer(
        &mut self,
        round: Round,
        to: T,
        result: Result<Answer, Refusal>,
        effects: &mut Vec<Effect<T>>,
    ) {
        assert!(
            round <= self.next,
            "a request waits for the next round at most"
        );
        let reply = Reply { to, result };
        if Some(round) <= self.acknowledged {
            effects.push(Effect::Reply(reply));
        } else {
            self.waiting.entry(round).or_default().push(reply);
        }
    }

    /// Begins a heartbeat round for the waiting replies. Returns `None` if there are none, or a
    /// heartbeat is in flight already.
    pub(super) fn begin_heartbeat(&mut self) -> Option<Round> {
        if self.heartbeat.is_some() || self.waiting.is_empty() {
            return None;
        }
        self.heartbeat = Some(self.begin());
        self.heartbeat
    }

    /// Releases the replies that `round` covers, now that a majority has acknowledged it.
    pub(super) fn release(&mut self, round: Round, effects: &mut Vec<Effect<T>>) {
        debug_assert!(round < self.next, "an acknowledged round has begun");
        // Rounds can be acknowledged out of order: a heartbeat may complete after a later batch.
        self.acknowledged = self.acknowledged.max(Some(round));
        let later = self.waiting.split_off(&round.next());
        let covered = std::mem::replace(&mut self.waiting, later);
        effects.extend(covered.into_values().flatten().map(Effect::Reply));
    }

    /// Ends the heartbeat of `round`.
    pub(super) fn confirmed(
        &mut self,
        round: Round,
        is_leader: bool,
        effects: &mut Vec<Effect<T>>,
    ) {
        self.heartbeat.take_if(|in_flight| *in_flight == round);
        if is_leader {
            self.release(round, effects);
        } else {
            self.refuse_all(effects);
        }
    }

    pub(super) fn check_invariants(&self) {
        debug_assert!(
            self.waiting.keys().all(|it| Some(*it) > self.acknowledged),
            "no reply waits for a round that is acknowledged"
        );
    }

    /// Refuses all waiting requests, so that their clients ask another member.
    pub(super) fn refuse_all(&mut self, effects: &mut Vec<Effect<T>>) {
        let waiting = std::mem::take(&mut self.waiting).into_values().flatten();
        effects.extend(waiting.map(|reply| {
            let result = Err(Refusal::NotReady);
            Effect::Reply(Reply { result, ..reply })
        }));
    }
}
