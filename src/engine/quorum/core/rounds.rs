//! Answers that wait until the leader is confirmed.
//!
//! A leader that was replaced may not know it yet. If it answered a read then, the answer could be
//! old. If it answered a renewal, a client would rely on a lease that the new leader counts from an
//! earlier moment. So an answer without an entry of its own waits for a *round* that began after
//! its request arrived. In a round, a majority confirms that it still follows this leader, which
//! proves that no other leader had answered anything before ("read index", Ongaro 2014, section
//! 6.4). A later entry that is committed proves the same, so under load no extra messages are sent.

use std::collections::BTreeMap;

use super::{Effect, Reply};
use crate::engine::quorum::entry::Round;
use crate::service::{Answer, Refusal};

/// The rounds of a term, and the answers that wait for them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Rounds<T> {
    /// The next round, which covers all requests that arrive now.
    next: Round,
    /// The last round that was confirmed, if there is one.
    proved: Option<Round>,
    /// The round in which a majority is being asked, if there is one. Later answers wait for its
    /// end, so that many share a round.
    asked: Option<Round>,
    waiting: BTreeMap<Round, Vec<Reply<T>>>,
}

impl<T> Rounds<T> {
    pub(super) const fn new() -> Self {
        Self {
            next: Round(0),
            proved: None,
            asked: None,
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
        let reply = Reply { to, result };
        if Some(round) <= self.proved {
            effects.push(Effect::Reply(reply));
        } else {
            self.waiting.entry(round).or_default().push(reply);
        }
    }

    /// Begins a round for answers that no round in progress covers. None if there are none, or if a
    /// majority is being asked already.
    pub(super) fn ask(&mut self) -> Option<Round> {
        let is_uncovered = self.waiting.last_key_value()?.0 >= &self.next;
        if self.asked.is_some() || !is_uncovered {
            return None;
        }
        self.asked = Some(self.begin());
        self.asked
    }

    /// Releases the answers that a round covers, because it has proved that this member led when it
    /// began.
    pub(super) fn proved(&mut self, round: Round, effects: &mut Vec<Effect<T>>) {
        self.proved = self.proved.max(Some(round));
        let later = self.waiting.split_off(&round.next());
        let covered = std::mem::replace(&mut self.waiting, later);
        effects.extend(covered.into_values().flatten().map(Effect::Reply));
    }

    /// Ends the round in which a majority was asked.
    pub(super) fn confirmed(
        &mut self,
        round: Round,
        is_leader: bool,
        effects: &mut Vec<Effect<T>>,
    ) {
        self.asked.take_if(|asked| *asked == round);
        if is_leader {
            self.proved(round, effects);
        } else {
            self.refuse_all(effects);
        }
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
