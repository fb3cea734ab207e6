//! Identifies who asks for a lock, to warn of self-deadlock.

use std::thread::{self, ThreadId};

use tokio::task;

/// A task, or a thread in `block_on`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::clerk) enum Caller {
    Task(task::Id),
    Thread(ThreadId),
}

impl Caller {
    pub(in crate::clerk) fn current() -> Self {
        task::try_id().map_or_else(|| Self::Thread(thread::current().id()), Self::Task)
    }

    pub(in crate::clerk) const fn task(self) -> Option<task::Id> {
        match self {
            Self::Task(task) => Some(task),
            Self::Thread(_) => None,
        }
    }
}
