//! The history that clients observed, and whether a single lock table explains it: calls that lock
//! and unlock, sessions that acquire, wait in turn and release, broken locks, and leases that end.

use super::clients::{self, LOCKS, Step, call_id, name_of};
use crate::machine::{DuplicateLookup, Machine};
use crate::types::{SessionId, Token};

/// A call, by its client and step.
pub(super) type Call = (u8, u8);

/// Added to the step that retained a lock, this is the number of the retention's end.
const ELAPSED: u8 = 128;

/// The result of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum CallResult {
    No,
    Yes,
    /// The call tried to unlock an owned lock, and changed nothing.
    Owned,
}

impl From<bool> for CallResult {
    fn from(outcome: bool) -> Self {
        if outcome { Self::Yes } else { Self::No }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Moment {
    Asked(Call),
    /// The session of a client may be gone from now on.
    Ended(u8),
    /// The retention by this call may have ended from now on.
    Elapsed(Call),
    Answered(Call, CallResult),
    /// The client learned that this call was granted.
    Granted(Call, Token),
    /// The client learned that this lock was broken.
    Broken(Call),
}

impl Moment {
    const fn is_observed(self) -> bool {
        matches!(
            self,
            Self::Answered(..) | Self::Granted(..) | Self::Broken(_)
        )
    }
}

/// All moments in order. Adjacent moments that a client observed are concurrent, and so are
/// adjacent moments that none observed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct History(Vec<Moment>);

impl History {
    pub(super) fn push(&mut self, moment: Moment) {
        if self.0.contains(&moment) {
            return;
        }
        self.0.push(moment);
        let same = self.0.iter().rev();
        let same = same.take_while(|other| other.is_observed() == moment.is_observed());
        let start = self.0.len() - same.count();
        self.0[start..].sort_unstable();
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    pub(super) fn result_of(&self, call: Call) -> Option<CallResult> {
        self.answered()
            .find_map(|(notified, result)| (notified == call).then_some(result))
    }

    pub(super) fn answered(&self) -> impl Iterator<Item = (Call, CallResult)> {
        self.0.iter().filter_map(|moment| match moment {
            Moment::Answered(call, result) => Some((*call, *result)),
            _ => None,
        })
    }

    pub(super) fn granted(&self) -> impl Iterator<Item = (Call, Token)> {
        self.0.iter().filter_map(|moment| match moment {
            Moment::Granted(call, token) => Some((*call, *token)),
            _ => None,
        })
    }

    /// The call that was granted this token.
    pub(super) fn granted_by(&self, token: Token) -> Option<Call> {
        self.granted()
            .find_map(|(call, known)| (known == token).then_some(call))
    }

    pub(super) fn token(&self, call: Call) -> Option<Token> {
        self.granted()
            .find_map(|(granted, token)| (granted == call).then_some(token))
    }

    /// Whether the client learned that the lock of `call` was broken.
    pub(super) fn is_broken(&self, call: Call) -> bool {
        self.0.contains(&Moment::Broken(call))
    }

    /// Whether the call was sent.
    pub(super) fn is_asked(&self, call: Call) -> bool {
        self.0.contains(&Moment::Asked(call))
    }

    fn position(&self, fits: impl Fn(&Moment) -> bool) -> Option<usize> {
        self.0.iter().position(fits)
    }

    fn operations(&self, steps: &[Vec<Step>]) -> Vec<Operation> {
        let pending = self.0.iter().enumerate();
        let operations = pending.filter_map(|(at, moment)| {
            let (call, step) = match *moment {
                Moment::Asked(call) => {
                    let step = steps[usize::from(call.0)][usize::from(call.1)];
                    (call, Some(step))
                }
                Moment::Ended(client) => ((client, u8::MAX), None),
                Moment::Elapsed((client, step)) => ((client, ELAPSED + step), None),
                Moment::Answered(..) | Moment::Granted(..) | Moment::Broken(_) => return None,
            };
            let notified = self
                .position(|it| matches!(it, Moment::Answered(notified, _) if *notified == call));
            let granted = self.position(|it| matches!(it, Moment::Granted(of, _) if *of == call));
            let broken = match step {
                Some(Step::Break(client, step)) => {
                    self.position(|it| *it == Moment::Broken((client, step)))
                }
                _ => None,
            };
            Some(Operation {
                call,
                step,
                asked: at,
                answered: notified,
                result: self.result_of(call),
                granted,
                token: self.token(call),
                broken,
                must: notified.is_some() || broken.is_some(),
            })
        });
        operations.collect()
    }

    /// Whether some order of the calls explains every answer.
    pub(super) fn is_explained(&self, steps: &[Vec<Step>]) -> bool {
        Order::new(steps, self.operations(steps)).is_found(&|_, _| true)
    }

    /// Whether some such order also leads to the state of `machine`. `sessions` has one of each
    /// client.
    pub(super) fn explains(
        &self,
        steps: &[Vec<Step>],
        sessions: &[Option<SessionId>],
        machine: &Machine,
    ) -> bool {
        let mut operations = self.operations(steps);
        operations.retain_mut(|operation| {
            let (client, step) = operation.call;
            let session = sessions[usize::from(client)].unwrap_or_default();
            if operation.elapses().is_some() {
                return true;
            }
            if operation.step.is_none() {
                operation.must = true;
                return machine.session(session).is_none();
            }
            let id = call_id(client, &steps[usize::from(client)], step, session);
            if let DuplicateLookup::Done(outcome) = machine.find_duplicate(&id) {
                operation.result.get_or_insert_with(|| outcome.into());
                operation.must = true;
            }
            true
        });
        let entries = |lock| machine.queue_of(&name_of(lock));
        let queues: Vec<_> = (0..LOCKS).map(entries).collect();
        let id_of = |(client, step): Call| {
            let session = sessions[usize::from(client)].unwrap_or_default();
            let id = call_id(client, &steps[usize::from(client)], step, session);
            (id.session, id.seq)
        };
        for operation in &mut operations {
            let mut entries = queues.iter().flat_map(|queue| &queue.entries);
            let entry =
                entries.find(|entry| operation.step.is_some() && entry.0 == id_of(operation.call));
            operation.token = operation.token.or_else(|| entry.and_then(|entry| entry.1));
        }
        let order = Order::new(steps, operations);
        order.is_found(&|order, table| {
            table.locks.iter().zip(&queues).all(|(lock, queue)| {
                let expected = lock.entries.iter().map(|at| {
                    let call = order.operations[*at].call;
                    (id_of(call), table.has_granted(*at))
                });
                let found = queue.entries.iter();
                let found = found.map(|(id, token)| (*id, token.is_some()));
                lock.unowned == queue.unowned && expected.eq(found)
            })
        })
    }
}

/// A call, or a lease or retention that may have ended.
#[derive(Debug)]
struct Operation {
    call: Call,
    /// `None` for the end of a lease or a retention.
    step: Option<Step>,
    asked: usize,
    answered: Option<usize>,
    result: Option<CallResult>,
    /// When its client learned of the grant.
    granted: Option<usize>,
    /// The token, if it is known.
    token: Option<Token>,
    /// When the holder learned that this call broke its lock.
    broken: Option<usize>,
    /// Whether it was certainly executed.
    must: bool,
}

impl Operation {
    /// The call whose retention ends.
    fn elapses(&self) -> Option<Call> {
        let (client, step) = self.call;
        let is_end = self.step.is_none() && step != u8::MAX;
        is_end.then(|| (client, step - ELAPSED))
    }
}

/// The calls to order.
#[derive(Debug)]
struct Order {
    operations: Vec<Operation>,
    /// For each that releases, breaks, retains or ends a retention: which one acquired.
    acquired: Vec<Option<usize>>,
}

#[derive(Debug, Clone, Default)]
struct Table {
    locks: [Lock; LOCKS as usize],
    /// The calls that were executed, and those that were granted a lock, with a bit for each.
    done: u32,
    granted: u32,
    /// The clients whose sessions are gone.
    gone: u32,
    /// The calls whose lock is retained, and those whose session has released it.
    retained: u32,
    left: u32,
}

impl Table {
    const fn has_granted(&self, operation: usize) -> bool {
        self.granted & 1 << operation != 0
    }
}

#[derive(Debug, Clone, Default)]
struct Lock {
    unowned: bool,
    /// The acquisitions, in queue order.
    entries: Vec<usize>,
    /// The last known token.
    token: Token,
}

impl Order {
    fn new(steps: &[Vec<Step>], operations: Vec<Operation>) -> Self {
        let acquired = operations.iter().map(|operation| {
            let (client, step) = operation.call;
            if let Some(first) = operation.elapses() {
                return operations
                    .iter()
                    .position(|operation| operation.call == first);
            }
            let first = match operation.step? {
                Step::Release | Step::Return(_) | Step::Retain => (
                    client,
                    clients::acquired_by(&steps[usize::from(client)], step),
                ),
                Step::Break(holder, acquired) => (holder, acquired),
                _ => return None,
            };
            operations
                .iter()
                .position(|operation| operation.call == first)
        });
        let acquired = acquired.collect();
        Self {
            operations,
            acquired,
        }
    }

    fn is_found(&self, fits: &impl Fn(&Self, &Table) -> bool) -> bool {
        self.search(&Table::default(), fits)
    }

    fn search(&self, table: &Table, fits: &impl Fn(&Self, &Table) -> bool) -> bool {
        if self.is_complete(table) && fits(self, table) {
            return true;
        }
        (0..self.operations.len())
            .filter(|at| self.may_come_next(*at, table))
            .filter_map(|at| self.apply(at, table))
            .any(|table| self.search(&table, fits))
    }

    fn is_complete(&self, table: &Table) -> bool {
        let mut operations = self.operations.iter().enumerate();
        operations.all(|(at, operation)| {
            (!operation.must || table.done & 1 << at != 0)
                && (operation.token.is_none() || table.has_granted(at))
        })
    }

    /// Whether no remaining call was known to be done before this one was sent.
    fn may_come_next(&self, at: usize, table: &Table) -> bool {
        let operation = &self.operations[at];
        let is_gone = operation.elapses().is_none() && table.gone & 1 << operation.call.0 != 0;
        if table.done & 1 << at != 0 || is_gone {
            return false;
        }
        let mut others = self.operations.iter().enumerate();
        others.all(|(other, known)| {
            let before =
                |moment: Option<usize>| moment.is_some_and(|moment| moment < operation.asked);
            (!before(known.answered) && !before(known.broken) || table.done & 1 << other != 0)
                && (!before(known.granted) || table.has_granted(other))
        })
    }

    /// The resulting table; `None` if it contradicts an observation.
    fn apply(&self, at: usize, table: &Table) -> Option<Table> {
        let operation = &self.operations[at];
        let mut table = table.clone();
        table.done |= 1 << at;
        let Some(step) = operation.step else {
            return match operation.elapses() {
                Some(_) => self.elapse(self.acquired[at]?, table),
                None => self.end(operation.call.0, table),
            };
        };
        let lock = match step {
            Step::Lock(lock) | Step::Unlock(lock) => lock,
            Step::Release | Step::Return(_) | Step::Retain | Step::Break(..) => {
                self.operations[self.acquired[at]?].step?.acquires()?
            }
            _ => step.acquires()?,
        };
        let first = self.acquired[at];
        let held = first.is_some_and(|first| table.has_granted(first));
        let state = &mut table.locks[usize::from(lock)];
        let is_free = !state.unowned && state.entries.is_empty();
        let result = match step {
            Step::Lock(_) => {
                state.unowned |= is_free;
                is_free.into()
            }
            Step::Unlock(_) if !state.unowned && !is_free => CallResult::Owned,
            Step::Unlock(_) => std::mem::take(&mut state.unowned).into(),
            Step::Acquire(_) | Step::Share(_) | Step::Permit(..) => {
                state.entries.push(at);
                CallResult::Yes
            }
            Step::Try(_) => {
                state.entries.extend(is_free.then_some(at));
                is_free.into()
            }
            _ => {
                let entry = state.entries.iter().position(|entry| Some(*entry) == first);
                let is_break = matches!(step, Step::Break(..));
                let entry = entry.filter(|_| held || !is_break);
                let bit = first.map_or(0, |first| 1 << first);
                // A lock that is released but still retained does not count as held, but can be
                // broken.
                let entry = entry.filter(|_| table.left & bit == 0 || is_break);
                let is_kept = table.retained & bit != 0 && !is_break;
                match entry {
                    Some(_) if step == Step::Retain => table.retained |= if held { bit } else { 0 },
                    Some(_) if is_kept => table.left |= bit,
                    Some(entry) => {
                        state.entries.remove(entry);
                        table.retained &= !bit;
                    }
                    None => {}
                }
                (entry.is_some() && held).into()
            }
        };
        let as_known = operation.result.is_none_or(|known| known == result)
            && (operation.broken.is_none() || result == CallResult::Yes);
        (as_known && self.grant_to_next(lock, &mut table)).then_some(table)
    }

    /// Ends the retention of what `first` acquired.
    fn elapse(&self, first: usize, mut table: Table) -> Option<Table> {
        let bit = 1 << first;
        if table.retained & bit == 0 {
            return None;
        }
        table.retained &= !bit;
        let lock = self.operations[first].step?.acquires()?;
        if table.left & bit != 0 {
            let entries = &mut table.locks[usize::from(lock)].entries;
            entries.retain(|entry| *entry != first);
        }
        self.grant_to_next(lock, &mut table).then_some(table)
    }

    fn end(&self, client: u8, mut table: Table) -> Option<Table> {
        table.gone |= 1 << client;
        for lock in &mut table.locks {
            for at in &lock.entries {
                if self.operations[*at].call.0 == client {
                    table.left |= 1 << at;
                }
            }
            let goes = |at: usize| table.left & 1 << at != 0 && table.retained & 1 << at == 0;
            lock.entries.retain(|at| !goes(*at));
        }
        let in_order = (0..LOCKS).all(|lock| self.grant_to_next(lock, &mut table));
        in_order.then_some(table)
    }

    /// Grants the lock to the next waiters, as far as the limits of all holders allow. Returns
    /// false if a token is not higher than the one before.
    fn grant_to_next(&self, lock: u8, table: &mut Table) -> bool {
        let lock = &mut table.locks[usize::from(lock)];
        let mut most = u32::MAX;
        for (before, at) in (0..).zip(&lock.entries) {
            let operation = &self.operations[*at];
            most = most.min(operation.step.map_or(1, |step| step.mode().most_holders()));
            if lock.unowned || before >= most {
                break;
            }
            let is_new = table.granted & 1 << at == 0;
            table.granted |= 1 << at;
            if let Some(token) = operation.token.filter(|_| is_new)
                && std::mem::replace(&mut lock.token, token) >= token
            {
                return false;
            }
        }
        true
    }
}
