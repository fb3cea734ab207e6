//! Single-flight initialisation: one caller makes a value that several need.
//!
//! The value is made when the first caller needs it, and again once it is no longer usable. Callers
//! that need it meanwhile wait for the same work. When all of them are dropped, so is the work.

use std::sync::{Arc, Mutex};

use futures::FutureExt;
use futures::future::{BoxFuture, Shared, WeakShared};

use crate::poison::locked;

#[derive(Debug)]
pub(in crate::clerk) struct SingleFlight<T, E> {
    state: Mutex<State<T, E>>,
}

#[derive(Debug)]
enum State<T, E> {
    Empty,
    Underway(WeakShared<Work<T, E>>),
    Ready(Arc<T>),
}

/// Makes the value.
pub(in crate::clerk) type Work<T, E> = BoxFuture<'static, Result<Arc<T>, E>>;

impl<T, E> Default for SingleFlight<T, E> {
    fn default() -> Self {
        Self {
            state: Mutex::new(State::Empty),
        }
    }
}

impl<T, E: Clone> SingleFlight<T, E> {
    /// Returns the value if there is one and it `is_usable`; otherwise makes one.
    ///
    /// # Cancel safety
    ///
    /// Safe: the work continues if others wait for it, and is dropped otherwise.
    pub(in crate::clerk) async fn get(
        &self,
        is_usable: impl FnOnce(&T) -> bool,
        make: impl FnOnce() -> Work<T, E>,
    ) -> Result<Arc<T>, E> {
        let work = match self.ready_or_work(is_usable, make) {
            Ok(ready) => return Ok(ready),
            Err(work) => work,
        };
        let outcome = work.clone().await;
        self.store_result(&work, &outcome);
        outcome
    }

    /// Returns the value if there is one.
    pub(in crate::clerk) fn peek(&self) -> Option<Arc<T>> {
        match &*locked(&self.state) {
            State::Ready(ready) => Some(ready.clone()),
            State::Underway(_) | State::Empty => None,
        }
    }

    /// Removes the value if there is one, and returns it.
    pub(in crate::clerk) fn take(&self) -> Option<Arc<T>> {
        self.take_if(|| true)
    }

    /// The same on a `condition`. Nobody gets the value while it is checked.
    pub(in crate::clerk) fn take_if(&self, condition: impl FnOnce() -> bool) -> Option<Arc<T>> {
        let mut state = locked(&self.state);
        let taken = match &*state {
            State::Ready(ready) if condition() => ready.clone(),
            _ => return None,
        };
        *state = State::Empty;
        Some(taken)
    }

    fn ready_or_work(
        &self,
        is_usable: impl FnOnce(&T) -> bool,
        make: impl FnOnce() -> Work<T, E>,
    ) -> Result<Arc<T>, Shared<Work<T, E>>> {
        let mut state = locked(&self.state);
        match &*state {
            State::Ready(ready) if is_usable(ready) => return Ok(ready.clone()),
            State::Underway(work) => {
                if let Some(work) = work.upgrade() {
                    return Err(work);
                }
            }
            State::Ready(_) | State::Empty => {}
        }
        let work = make().shared();
        if let Some(weak) = work.downgrade() {
            *state = State::Underway(weak);
        }
        Err(work)
    }

    /// Keeps the value, unless other work has begun since.
    fn store_result(&self, work: &Shared<Work<T, E>>, outcome: &Result<Arc<T>, E>) {
        let mut state = locked(&self.state);
        let current = match &*state {
            State::Underway(weak) => weak.upgrade(),
            State::Ready(_) | State::Empty => None,
        };
        if current.is_some_and(|current| current.ptr_eq(work)) {
            *state = outcome.clone().map_or(State::Empty, State::Ready);
        }
    }
}
