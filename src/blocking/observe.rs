//! Observers and watches, for threads.

use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt};
use tokio::time::timeout;

use super::Clerk;
use super::runtime::RuntimeThread;
use crate::clerk::WatchEvent;
use crate::clerk::{self, InspectError};
use crate::service::QueueEntryInfo;
use crate::types::{LockName, NameError};

impl Clerk {
    /// Returns an iterator over the holders of the lock `name`: now, and after each change. See
    /// [`clerk::Clerk::observe`].
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # fn example(clerk: &lockservice::blocking::Clerk) {
    /// for holders in clerk.observe("db/leader") {
    ///     match holders {
    ///         Ok(holders) => println!("{:?}", holders.first().map(|leader| &leader.value)),
    ///         Err(error) => eprintln!("the leader is unknown: {error}"),
    ///     }
    /// }
    /// # }
    /// ```
    pub fn observe(&self, name: impl TryInto<LockName, Error: Into<NameError>>) -> Observation {
        Observation {
            states: self.clerk.observe(name),
            runtime: self.runtime.clone(),
        }
    }

    /// Returns an iterator over the changes of the locks whose names begin with `prefix`. See
    /// [`clerk::Clerk::watch`].
    pub fn watch(&self, prefix: &str) -> Watch {
        Watch {
            events: self.clerk.watch(prefix),
            runtime: self.runtime.clone(),
        }
    }
}

/// The holders of a lock, now and after each change. [`Clerk::observe`] creates it.
///
/// `next` blocks, and panics in a task of Tokio. The iterator ends when the clerk is closed.
#[derive(Debug)]
#[must_use = "iterators are lazy"]
pub struct Observation {
    // Fields drop in order, and the stream needs the runtime's thread, so the stream comes first.
    states: clerk::Observation,
    runtime: Arc<RuntimeThread>,
}

impl Observation {
    /// Waits for the next state, for at most `limit`. Returns none if there is none by then.
    ///
    /// # Errors
    ///
    /// [`InspectError`], as from the iterator.
    ///
    /// # Panics
    ///
    /// In a task of Tokio.
    pub fn next_within(
        &mut self,
        limit: Duration,
    ) -> Result<Option<Vec<QueueEntryInfo>>, InspectError> {
        self.runtime.block_on(next_within(&mut self.states, limit))
    }
}

impl Iterator for Observation {
    type Item = Result<Vec<QueueEntryInfo>, InspectError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.runtime.block_on(StreamExt::next(&mut self.states))
    }
}

/// The changes of some locks. [`Clerk::watch`] creates it.
///
/// `next` blocks, and panics in a task of Tokio. The iterator ends when the clerk is closed.
#[derive(Debug)]
#[must_use = "iterators are lazy"]
pub struct Watch {
    // Fields drop in order, and the watch needs the runtime's thread, so the watch comes first.
    events: clerk::Watch,
    runtime: Arc<RuntimeThread>,
}

impl Watch {
    /// Waits for the next event, for at most `limit`. Returns none if there is none by then.
    ///
    /// # Errors
    ///
    /// [`InspectError`], as from the iterator.
    ///
    /// # Panics
    ///
    /// In a task of Tokio.
    pub fn next_within(&mut self, limit: Duration) -> Result<Option<WatchEvent>, InspectError> {
        self.runtime.block_on(next_within(&mut self.events, limit))
    }
}

impl Iterator for Watch {
    type Item = Result<WatchEvent, InspectError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.runtime.block_on(StreamExt::next(&mut self.events))
    }
}

async fn next_within<T>(
    stream: &mut (impl Stream<Item = Result<T, InspectError>> + Unpin),
    limit: Duration,
) -> Result<Option<T>, InspectError> {
    let next = async { stream.next().await.unwrap_or(Err(InspectError::Closed)) };
    timeout(limit, next).await.ok().transpose()
}
