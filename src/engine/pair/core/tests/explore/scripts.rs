//! The scripts of the clients: the steps of each.

use super::clients::Step::{
    self, Acquire, Await, Break, Lock, Lose, Open, Permit, Release, Retain, Return, Session, Share,
    Unlock,
};

pub(super) const TWO_CALLS: &[&[Step]] = &[&[Open, Lock(0), Unlock(0)]];
/// One holds a lock, and another waits for it.
pub(super) const HOLDER_AND_WAITER: &[&[Step]] = &[
    &[Session, Acquire(0), Release],
    &[Session, Acquire(0), Await],
];

/// The holder never releases the lock.
pub(super) const SILENT_HOLDER_AND_WAITER: &[&[Step]] = &[
    &[Session, Acquire(0)],
    &[Session, Acquire(0), Await, Release],
];

/// One retains a lock and releases it, and another waits for it.
pub(super) const RETAINED_AND_RELEASED: &[&[Step]] = &[
    &[Session, Acquire(0), Retain, Release],
    &[Session, Acquire(0), Await],
];

/// One retains a lock and is silent from then on, and another waits for it.
pub(super) const RETAINED_BY_A_SILENT_HOLDER: &[&[Step]] = &[
    &[Session, Acquire(0), Retain],
    &[Session, Acquire(0), Await, Release],
];

/// One retains a lock and releases it, and another breaks it.
pub(super) const RETAINED_AND_BROKEN: &[&[Step]] = &[
    &[Session, Acquire(0), Retain, Release],
    &[Session, Acquire(0), Break(0, 1), Await],
];

/// One holds a lock, and two wait for it.
pub(super) const QUEUE: &[&[Step]] = &[
    &[Session, Acquire(0), Release],
    &[Session, Acquire(0), Await, Release],
    &[Session, Acquire(0), Await],
];

/// One holds a lock, one leaves the queue, and one waits behind that.
pub(super) const QUEUE_THAT_ONE_LEAVES: &[&[Step]] = &[
    &[Session, Acquire(0), Release],
    &[Session, Acquire(0), Release],
    &[Session, Acquire(0), Await],
];

/// The one between the others is silent, so its lease ends while it waits or holds the lock.
pub(super) const QUEUE_BEHIND_A_SILENT_ONE: &[&[Step]] = &[
    &[Session, Acquire(0), Release],
    &[Session, Acquire(0)],
    &[Session, Acquire(0), Await],
];

/// Two hold the two permits of a lock, and one waits.
pub(super) const PERMITS: &[&[Step]] = &[
    &[Session, Permit(0, 2), Release],
    &[Session, Permit(0, 2)],
    &[Session, Permit(0, 2), Await],
];

/// Three hold the three permits of a lock, and one waits.
pub(super) const THREE_PERMITS: &[&[Step]] = &[
    &[Session, Permit(0, 3), Release],
    &[Session, Permit(0, 3)],
    &[Session, Permit(0, 3)],
    &[Session, Permit(0, 3), Await],
];

/// Two hold permits of three; one waits that allows only two holders, and one behind it.
pub(super) const LEAST_PERMITS: &[&[Step]] = &[
    &[Session, Permit(0, 3), Release],
    &[Session, Permit(0, 3)],
    &[Session, Permit(0, 2), Await, Release],
    &[Session, Permit(0, 3), Await],
];

/// Two share a lock, and another waits for it exclusively.
pub(super) const SHARED: &[&[Step]] = &[
    &[Session, Share(0), Release],
    &[Session, Share(0), Release],
    &[Session, Acquire(0), Await],
];

/// One shares a lock, another waits for it exclusively, and then a third wants to share it.
pub(super) const SHARER_AND_LATE_SHARER: &[&[Step]] = &[
    &[Session, Share(0), Release],
    &[Session, Acquire(0), Await, Release],
    &[Session, Share(0), Await],
];

/// One waits for a lock and breaks it; its holder releases it when it learns of that.
pub(super) const BROKEN: &[&[Step]] = &[
    &[Session, Acquire(0), Lose, Release],
    &[Session, Acquire(0), Break(0, 1), Await],
];

/// The holder releases the lock meanwhile.
pub(super) const RELEASED_AND_BROKEN: &[&[Step]] = &[
    &[Session, Acquire(0), Release],
    &[Session, Acquire(0), Break(0, 1), Await],
];

/// Each holds what the other waits for, until one gives up.
pub(super) const CROSSWISE: &[&[Step]] = &[
    &[Session, Acquire(0), Acquire(1), Await],
    &[Session, Acquire(1), Acquire(0), Return(0), Return(1)],
];

pub(super) const TWO_CLIENTS: &[&[Step]] = &[&[Open, Lock(0)], &[Open, Lock(0)]];
