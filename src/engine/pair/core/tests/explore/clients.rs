//! The clients, and the steps that each takes in order.

use std::num::NonZeroU32;

use super::cores::{Attempt, LEASE, RETENTION};
use crate::service::{AcquireOptions, CallId, LockMode, Request, Revision, SessionTerms, Verb};
use crate::types::{
    ClientId, Lease, LockName, OpNumber, Retention, Seq, ServerId, SessionId, Token, View,
};

/// A client's step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Open,
    Lock(u8),
    Unlock(u8),
    Close,
    /// Opens a session with a lease.
    Session,
    /// Acquires a lock exclusively, or queues for it.
    Acquire(u8),
    /// Acquires a shared lock, or queues for it.
    Share(u8),
    /// Acquires one of several permits of a lock, or queues for it.
    Permit(u8, u32),
    /// Acquires a lock if it is free.
    Try(u8),
    /// Polls until all queued acquisitions are granted.
    Await,
    /// Polls once, and accepts any answer.
    Poll,
    /// Releases what it acquired last, or leaves the queue.
    Release,
    /// Releases what it acquired of a lock, or leaves its queue.
    Return(u8),
    /// Retains what it acquired last.
    Retain,
    /// Breaks the lock that another client's step was granted, by the token that the client knows.
    Break(u8, u8),
    /// Polls until it learns that one of its locks was broken.
    Lose,
}

impl Step {
    /// Whether it is a call, which runs once.
    pub(super) const fn is_call(self) -> bool {
        matches!(
            self,
            Self::Lock(_)
                | Self::Unlock(_)
                | Self::Release
                | Self::Return(_)
                | Self::Retain
                | Self::Break(..)
        ) || self.acquires().is_some()
    }

    /// Whether it polls until a certain notification comes.
    pub(super) const fn waits(self) -> bool {
        matches!(self, Self::Await | Self::Lose)
    }

    /// The lock that it acquires.
    pub(super) const fn acquires(self) -> Option<u8> {
        match self {
            Self::Acquire(lock) | Self::Share(lock) | Self::Permit(lock, _) | Self::Try(lock) => {
                Some(lock)
            }
            _ => None,
        }
    }

    /// The mode in which it acquires the lock.
    pub(super) fn mode(self) -> LockMode {
        match self {
            Self::Share(_) => LockMode::Shared,
            Self::Permit(_, most) => {
                LockMode::Permits(NonZeroU32::new(most).unwrap_or(NonZeroU32::MIN))
            }
            _ => LockMode::Exclusive,
        }
    }
}

/// The state of a client's attempts of a step at a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) struct Slot {
    pub(super) out: bool,
    pub(super) nth: u8,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub(super) struct Client {
    pub(super) session: Option<SessionId>,
    /// The pair in which the session was opened.
    pub(super) epoch: u8,
    /// The number of answered steps.
    pub(super) done: u8,
    /// Whether any server has been asked for the current step.
    pub(super) asked: bool,
    /// Whether the current step may have been executed, or may still be.
    pub(super) unsure: bool,
    /// Whether the session is gone: it was lost with a pair whose two servers were lost, or its
    /// client learned that it has ended.
    pub(super) lost: bool,
    /// Whether the session's lease has ended at a server.
    pub(super) ended: bool,
    /// The revision up to which polls have notified it.
    pub(super) through: Revision,
    /// The last view that it learned of, if it has a session with a lease.
    pub(super) view: Option<View>,
    /// For each step, the attempts at A and at B.
    pub(super) slots: Vec<[Slot; 2]>,
}

impl Client {
    pub(super) fn new(steps: usize) -> Self {
        Self {
            session: None,
            epoch: 0,
            done: 0,
            asked: false,
            unsure: false,
            lost: false,
            ended: false,
            through: Revision(0),
            view: None,
            slots: vec![[Slot::default(); 2]; steps],
        }
    }

    pub(super) fn is_finished(&self) -> bool {
        self.lost || usize::from(self.done) == self.slots.len()
    }

    /// Whether it has sent `step` to any server.
    pub(super) fn has_sent(&self, step: usize) -> bool {
        usize::from(self.done) > step || usize::from(self.done) == step && self.asked
    }

    /// Whether it may have released what it acquired by `step`, or closed its session.
    pub(super) fn may_have_released(&self, steps: &[Step], step: u8) -> bool {
        let later = (0..).zip(steps).skip(usize::from(step) + 1);
        let mut releases = later.filter(|(at, later)| match later {
            Step::Release | Step::Return(_) => acquired_by(steps, *at) == step,
            later => **later == Step::Close,
        });
        releases.any(|(at, _)| self.has_sent(at.into()))
    }
}

pub(super) fn slot_of(clients: &mut [Client], of: Attempt) -> &mut Slot {
    &mut clients[usize::from(of.client)].slots[usize::from(of.step)][of.at.index()]
}

/// Returns a client's id with an identity, as servers attach it, so that the state has identities
/// too.
fn id_of(client: u8) -> ClientId {
    ClientId::from_u128(u128::from(client) + 1).seen_as(Some("app"))
}

/// The id that a client gives to a call.
pub(super) fn call_id(client: u8, steps: &[Step], step: u8, session: SessionId) -> CallId {
    let before = &steps[..usize::from(step)];
    let calls = before.iter().filter(|step| step.is_call());
    let seq = Seq(calls.count() as u64);
    CallId {
        client: id_of(client),
        session,
        seq,
        first_incomplete: seq,
    }
}

/// The step that acquired what `step` releases.
pub(super) fn acquired_by(steps: &[Step], step: u8) -> u8 {
    let wanted = match steps[usize::from(step)] {
        Step::Return(lock) => Some(lock),
        _ => None,
    };
    let before = (0..step).zip(steps);
    let mut acquires = before.filter(|(_, step)| {
        let lock = step.acquires();
        lock.is_some() && (wanted.is_none() || lock == wanted)
    });
    acquires
        .next_back()
        .expect("something is acquired before")
        .0
}

pub(super) fn name_of(lock: u8) -> LockName {
    LockName::new(["x", "y", "z"][usize::from(lock)]).expect("a good name")
}

/// The number of locks.
pub(super) const LOCKS: u8 = 3;

/// The request of a client's step. `breaks` is the lock and token to break, if the step breaks one.
pub(super) fn request(
    number: u8,
    steps: &[Step],
    step: u8,
    state: &Client,
    breaks: Option<(u8, Token)>,
) -> Request {
    let session_id = state.session.unwrap_or_default();
    let id = call_id(number, steps, step, session_id);
    let client = id_of(number);
    let call = |verb, lock| Request::Call {
        id,
        verb,
        name: name_of(lock),
    };
    let of_step = steps[usize::from(step)];
    let acquire = |waits, lock| Request::Acquire {
        id,
        name: name_of(lock),
        options: AcquireOptions {
            mode: of_step.mode(),
            waits,
        },
    };
    let open = |lease: Option<Lease>| Request::OpenSession {
        client,
        terms: lease.map(SessionTerms::nameless),
    };
    match of_step {
        Step::Open => open(None),
        Step::Session => open(Some(Lease::new(LEASE).expect("a lease"))),
        Step::Lock(lock) => call(Verb::Lock, lock),
        Step::Unlock(lock) => call(Verb::Unlock, lock),
        Step::Acquire(lock) | Step::Share(lock) | Step::Permit(lock, _) => acquire(true, lock),
        Step::Try(lock) => acquire(false, lock),
        Step::Release | Step::Return(_) => Request::Release {
            id,
            acquired: call_id(number, steps, acquired_by(steps, step), session_id).seq,
        },
        Step::Retain => Request::Retain {
            id,
            acquired: call_id(number, steps, acquired_by(steps, step), session_id).seq,
            retention: Retention::new(RETENTION).expect("less than a day"),
        },
        Step::Break(..) => {
            let (lock, token) = breaks.unwrap_or_default();
            Request::Break {
                id,
                name: name_of(lock),
                token,
                reason: String::new(),
                address: None,
            }
        }
        Step::Await | Step::Poll | Step::Lose => Request::Poll {
            client,
            session: session_id,
            since: state.through,
            view: state.view.unwrap_or(View::first(ServerId::A)),
        },
        Step::Close => Request::CloseSession {
            client,
            session: session_id,
        },
    }
}

/// The first op number of the pair that forms next.
pub(super) const fn base(epoch: u8) -> OpNumber {
    OpNumber(100_000_000 * (epoch as u64 + 1))
}
