//! Keeps the renewals of a fleet from starving the election that they wait for.
//!
//! An election takes dozens of steps, and each waits for all tasks that are ready. Thousands of
//! holders that are refused and retry make that seconds. So refusals of renewals queue, and leave
//! at a fixed rate. Each is tried once more when it leaves, and the first success frees them all. A
//! lone client hardly waits, and so still gets away from a member that is cut off.

use std::time::Duration;

use tokio::sync::{Notify, Semaphore};
use tokio::time::sleep;

use crate::service::{Answers, Refusal};

/// The interval of refusals. 2 ms: their retries take a few percent of a core.
const REFUSAL_INTERVAL: Duration = Duration::from_millis(2);

/// The renewals that wait for a leader.
#[derive(Debug)]
pub(super) struct Renewals {
    turn: Semaphore,
    served: Notify,
}

impl Renewals {
    pub(super) fn new() -> Self {
        Self {
            turn: Semaphore::new(1),
            served: Notify::new(),
        }
    }

    /// Makes an attempt at a renewal, and another in its turn if no leader has answered.
    pub(super) async fn paced<F: Future<Output = Answers>>(
        &self,
        attempt: impl Fn() -> F,
    ) -> Answers {
        let answers = attempt().await;
        if !is_unled(&answers) {
            return answers;
        }
        let turn = async {
            let _turn = self.turn.acquire().await;
            sleep(REFUSAL_INTERVAL).await;
        };
        tokio::select! {
            biased;
            () = self.served.notified() => {}
            () = turn => {}
        }
        let answers = attempt().await;
        if !is_unled(&answers) {
            self.served.notify_waiters();
        }
        answers
    }
}

fn is_unled(answers: &Answers) -> bool {
    matches!(answers[..], [Err(Refusal::NotReady | Refusal::Interrupted)])
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use tokio::time::Instant;

    use super::*;
    use crate::service::Answer;

    #[tokio::test(start_paused = true)]
    async fn few_renewals_are_refused_in_an_election_and_the_rest_succeed_at_its_end() {
        let (renewals, elected) = (Renewals::new(), Instant::now() + 10 * REFUSAL_INTERVAL);
        let attempt = || async {
            let has_leader = Instant::now() >= elected;
            vec![has_leader.then_some(Answer::Done).ok_or(Refusal::NotReady)]
        };
        let answers = join_all((0..1_000).map(|_| renewals.paced(attempt))).await;
        assert_eq!(answers.iter().filter(|it| is_unled(it)).count(), 9);
        assert_eq!(Instant::now(), elected);
    }
}
