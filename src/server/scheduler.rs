//! Keeps thousands of clients from delaying the engine and the other servers.
//!
//! Tokio runs ready tasks in order. When a whole fleet is ready, each step of a heartbeat or an
//! election would wait for all of it, and a busy server would count as dead. So clients take turns:
//! a slice of them runs, and then everything else.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::{Mutex, MutexGuard};
use std::task::Poll;
use std::time::Duration;

use futures::{pending, poll};
use tokio::sync::{Notify, Semaphore};
use tokio::task::yield_now;
use tokio::time::Instant;

use crate::poison::locked;

/// How often clients' connections are polled in a slice. 128: some milliseconds of work.
const SLICE: usize = 128;

/// Hands out the turns of clients, first come, first served.
#[derive(Debug)]
pub(super) struct Scheduler {
    turns: Semaphore,
    exhausted: Notify,
    /// How long the last client waited for its turn; zero once the queue has drained.
    wait: Mutex<Duration>,
}

impl Scheduler {
    pub(super) fn new() -> Self {
        Self {
            turns: Semaphore::new(SLICE),
            exhausted: Notify::new(),
            wait: Mutex::default(),
        }
    }

    /// Begins the next slice whenever one is used up. Reports the number of its turns, and how long
    /// the last client has waited for one.
    pub(super) async fn run(&self, report: impl Fn(usize, Duration)) -> Infallible {
        loop {
            while self.turns.available_permits() > 0 {
                self.exhausted.notified().await;
            }
            self.turns.add_permits(SLICE);
            // If turns are left over, fewer clients than one slice were queued. The last recorded
            // wait is then out of date, or was not caused by clients.
            if self.turns.available_permits() > 0 {
                *self.wait() = Duration::ZERO;
            }
            let wait = *self.wait();
            report(SLICE, wait);
            yield_now().await;
        }
    }

    fn wait(&self) -> MutexGuard<'_, Duration> {
        locked(&self.wait)
    }

    /// Runs `work`, and takes a turn for each poll.
    pub(super) async fn in_turns<F: Future>(&self, mut work: Pin<&mut F>) -> F::Output {
        loop {
            let mut turn = self.turns.try_acquire().ok();
            if turn.is_none() {
                let queued = Instant::now();
                turn = self.turns.acquire().await.ok();
                if self.turns.available_permits() == 0 {
                    *self.wait() = queued.elapsed();
                }
            }
            turn.expect("the semaphore is never closed").forget();
            if self.turns.available_permits() == 0 {
                self.exhausted.notify_one();
            }
            if let Poll::Ready(output) = poll!(work.as_mut()) {
                return output;
            }
            pending!();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    use tokio::task::JoinSet;

    use super::*;

    #[tokio::test]
    async fn other_tasks_run_between_slices_and_every_client_gets_its_turn() {
        let scheduler = Arc::new(Scheduler::new());
        let served = Arc::<AtomicUsize>::default();
        let running = scheduler.clone();
        tokio::spawn(async move { running.run(|_, _| {}).await });
        let mut clients = JoinSet::new();
        for _ in 0..20 * SLICE {
            let scheduler = scheduler.clone();
            let served = served.clone();
            let work = async move { served.fetch_add(1, Relaxed) };
            clients.spawn(async move { scheduler.in_turns(pin!(work)).await });
        }
        let mut before = 0;
        while before < clients.len() {
            let served = served.clone();
            let now = tokio::spawn(async move { served.load(Relaxed) });
            let now = now.await.expect("no panic");
            assert!(now - before <= 2 * SLICE, "from {before} to {now}");
            before = now;
        }
    }
}
