//! Lines in which the requests for one lock take a step in the order of the program.
//!
//! A runtime wakes waiting requests in any order. So a request that is ready before its turn leaves
//! its step in the line, and the first request runs the steps that are ready behind its own
//! (flat combining). If each request woke the next instead, a line would advance by only one
//! request for each pass of a busy runtime over its tasks.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::{Arc, Mutex};

use foldhash::fast::RandomState;
use tokio::runtime;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use tracing::Span;

use crate::clerk::call::driven::expect_runtime;
use crate::clerk::call::single_flight::locked;
use crate::service::LockMode;
use crate::types::LockName;

/// How many steps one request runs before it wakes the next. 8: a line then advances by hundreds a
/// second on a busy runtime, and a crowd for one lock does not fill that runtime's queue of tasks.
const STEPS_IN_ONE_POLL: usize = 8;

/// Each runtime has its own lines, so one that is blocked holds up no other.
type LineId = (runtime::Id, LockName);

/// Returns whether its request leaves the line.
type Step = Box<dyn FnOnce() -> bool + Send>;

/// A line for each lock that has requests before one step.
#[derive(Debug, Default)]
pub(super) struct Lines(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    lines: HashMap<LineId, Line, RandomState>,
    last_number: u64,
}

#[derive(Debug, Default)]
struct Line {
    members: BTreeMap<u64, Member>,
    /// The number of the last request that has joined, and is not a reader.
    last_writer: u64,
}

struct Member {
    first: CancellationToken,
    /// None until the request is ready, and once the step has begun.
    step: Option<Step>,
}

/// The place of a request in its line. Dropping it leaves the line.
#[derive(Debug)]
pub(in crate::clerk) struct Place {
    lines: Arc<Lines>,
    line: LineId,
    mode: LockMode,
    number: u64,
    first: CancellationToken,
}

impl Lines {
    pub(super) fn contains(&self, name: &LockName) -> bool {
        let lines = &locked(&self.0).lines;
        !lines.is_empty() && lines.contains_key(&line_of(name))
    }

    pub(super) fn join(self: &Arc<Self>, name: &LockName, mode: LockMode) -> Place {
        let id = line_of(name);
        let first = CancellationToken::new();
        let state = &mut *locked(&self.0);
        state.last_number += 1;
        let line = state.lines.entry(id.clone()).or_default();
        if mode != LockMode::Shared {
            line.last_writer = state.last_number;
        }
        if line.members.is_empty() {
            first.cancel();
        }
        let member = Member {
            first: first.clone(),
            step: None,
        };
        line.members.insert(state.last_number, member);
        Place {
            lines: self.clone(),
            line: id,
            mode,
            number: state.last_number,
            first,
        }
    }

    /// Runs the steps at the front of a line, up to the first request that is not ready.
    fn advance(&self, line: &LineId) {
        for _ in 0..STEPS_IN_ONE_POLL {
            let Some((number, step)) = self.take_first_step(line) else {
                return;
            };
            if !step() {
                return;
            }
            self.remove(line, number);
        }
    }

    fn take_first_step(&self, line: &LineId) -> Option<(u64, Step)> {
        let mut state = locked(&self.0);
        let (number, member) = state.lines.get_mut(line)?.members.iter_mut().next()?;
        Some((*number, member.step.take()?))
    }

    fn remove(&self, id: &LineId, number: u64) {
        let mut state = locked(&self.0);
        let Some(line) = state.lines.get_mut(id) else {
            return;
        };
        let member = line.members.remove(&number);
        let next = line.members.values().next().map(|it| it.first.clone());
        if next.is_none() {
            state.lines.remove(id);
        }
        // The mutex is unlocked first, because dropping a step can block while a runtime shuts
        // down.
        drop(state);
        next.inspect(CancellationToken::cancel);
        drop(member);
    }
}

fn line_of(name: &LockName) -> LineId {
    (expect_runtime().id(), name.clone())
}

impl Place {
    /// The lock of its request, and the mode.
    pub(super) fn request(&self) -> (LockName, LockMode) {
        (self.line.1.clone(), self.mode)
    }

    pub(super) fn is_among_readers(&self) -> bool {
        let state = locked(&self.lines.0);
        let line = state.lines.get(&self.line);
        line.is_some_and(|it| it.members.keys().next() > Some(&it.last_writer))
    }

    pub(super) fn is_first(&self) -> bool {
        self.first.is_cancelled()
    }

    /// Waits until all earlier requests have left the line.
    pub(super) async fn first(&self) {
        self.first.cancelled().await;
    }

    pub(super) fn line_length(&self) -> usize {
        let state = locked(&self.lines.0);
        state.lines.get(&self.line).map_or(0, |it| it.members.len())
    }

    pub(super) fn is_last(&self) -> bool {
        let state = locked(&self.lines.0);
        let line = state.lines.get(&self.line);
        line.and_then(|it| it.members.keys().next_back()) == Some(&self.number)
    }

    /// Runs `step` once all earlier requests have left the line. If the step succeeds, this request
    /// leaves too. Otherwise it stays the first.
    ///
    /// # Cancel safety
    ///
    /// The step may run until the place is dropped. Its result is then dropped.
    pub(super) async fn in_turn<T: Send + 'static, E: Send + 'static>(
        &self,
        step: impl FnOnce() -> Result<T, E> + Send + 'static,
    ) -> Result<T, E> {
        let (finish, mut finished) = oneshot::channel();
        let span = Span::current();
        self.set_step(Box::new(move || {
            let result = span.in_scope(step);
            let leaves = result.is_ok();
            let _ = finish.send(result);
            leaves
        }));
        let result = tokio::select! {
            biased;
            result = &mut finished => result,
            () = self.first() => {
                self.lines.advance(&self.line);
                finished.await
            }
        };
        result.expect("a step stays in its line until it runs")
    }

    fn set_step(&self, step: Step) {
        let mut state = locked(&self.lines.0);
        let line = state.lines.get_mut(&self.line);
        let member = line.and_then(|it| it.members.get_mut(&self.number));
        member.expect("a place is for one step").step = Some(step);
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.lines.remove(&self.line, self.number);
    }
}

impl fmt::Debug for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Member").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use futures::poll;

    use super::*;

    /// Polls each of 20 requests once, from the last to the first. Returns the steps that have run.
    async fn steps_if_one_fails(failing: usize) -> Vec<usize> {
        let lines = Arc::new(Lines::default());
        let name = LockName::new("x").expect("a name");
        let places = [(); 20].map(|()| lines.join(&name, LockMode::Shared));
        let (note, notes) = std::sync::mpsc::sync_channel(places.len());
        let mut turns = Vec::new();
        for (number, place) in places.iter().enumerate().rev() {
            let note = note.clone();
            let mut turn = Box::pin(place.in_turn(move || {
                note.send(number).expect("there is room");
                if number == failing { Err(()) } else { Ok(()) }
            }));
            let _ = poll!(&mut turn);
            turns.push(turn);
        }
        notes.try_iter().collect()
    }

    #[tokio::test]
    async fn one_poll_runs_some_ready_steps_in_order_and_none_behind_one_that_fails() {
        assert_eq!(steps_if_one_fails(2).await, [0, 1, 2]);
        assert_eq!(steps_if_one_fails(19).await, [0, 1, 2, 3, 4, 5, 6, 7]);
    }
}
