//! Estimates the age of a connection, which may have waited in the kernel's backlog.
//!
//! A server of a pair takes a new connection for proof that its network works (rule M15). While all
//! slots are in use, a connection may be accepted long after its handshake, and after an outage has
//! begun.

use std::collections::VecDeque;
use std::pin::pin;

use futures::FutureExt as _;
use tokio::task::coop::unconstrained;
use tokio::time::Instant;

/// More connections than can wait at a listener: 16,384 each for IPv4 and IPv6. Without this bound,
/// no connection would count as new while the backlog is never empty.
const CAPACITY: usize = 40_000;

#[derive(Default)]
pub(super) struct Backlog {
    /// The times of the last accepts, since the backlog was empty.
    accepts: VecDeque<Instant>,
}

impl Backlog {
    /// Runs `accept`. Also returns the earliest time at which its connection can have been made.
    pub(super) async fn next<T>(&mut self, accept: impl Future<Output = T>) -> (T, Instant) {
        // A task that has spent its budget would take a full backlog for an empty one.
        let mut accept = pin!(unconstrained(accept));
        let accepted = if let Some(waiting) = accept.as_mut().now_or_never() {
            waiting
        } else {
            self.accepts.clear();
            accept.await
        };
        if self.accepts.len() == CAPACITY {
            self.accepts.pop_front();
        }
        self.accepts.push_back(Instant::now());
        (accepted, self.accepts[0])
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::task::coop::consume_budget;
    use tokio::time::sleep;

    use super::*;

    const WAIT: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn a_connection_is_new_if_the_backlog_was_empty() {
        let mut backlog = Backlog::default();
        let ((), first) = backlog.next(sleep(WAIT)).await;
        let ((), second) = backlog.next(sleep(WAIT)).await;
        assert_eq!([first + WAIT, second], [Instant::now(); 2]);
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_connections_are_old_until_more_have_come_than_can_wait() {
        let mut backlog = Backlog::default();
        let ((), old) = backlog.next(sleep(WAIT)).await;
        sleep(WAIT).await;
        let mut times = Vec::new();
        for _ in 0..3 * 16_384 {
            times.push(backlog.next(consume_budget()).await.1);
        }
        assert_eq!(times[2 * 16_384], old);
        assert_eq!(times.last(), Some(&Instant::now()));
    }
}
