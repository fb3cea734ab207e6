//! The control for checks that depend on time.
//!
//! A busy machine makes a correct client late. So while such a check runs, the control repeats what
//! a client does: it wakes from a timer, starts a process, and asks the same servers. A check that
//! fails while the control is prompt fails its cell. If the control was late too, the cell has no
//! verdict, and the table plays it again after the others. A late control never passes a cell.

use std::time::Duration;

use libtest_mimic::Failed;
use lockservice::Clerk;
use lockservice_test_support::wait::{Verdict, ensure};
use tokio::process::Command;
use tokio::time::{Instant, sleep_until, timeout};

/// What the table adds to each bound, for the start of a process, its pipes and the judge's calls.
const TOLERANCE: Duration = Duration::from_secs(1);

/// The pause between two probes. No stall that uses up the tolerance fits into it.
const PAUSE: Duration = Duration::from_millis(400);

/// The longest probe that counts as prompt. On an idle machine, one takes a few milliseconds.
const PROMPT: Duration = Duration::from_millis(100);

/// Begins the message of a cell without a verdict.
const NO_VERDICT: &str = "no verdict";

/// Whether a failure may be the machine's, and not the client's.
pub(crate) fn is_inconclusive(failed: &Failed) -> bool {
    failed
        .message()
        .is_some_and(|it| it.starts_with(NO_VERDICT))
}

/// Runs checks beside the probes of a client that no fault reaches.
#[derive(Clone, Copy)]
pub(crate) struct Control<'a>(pub(crate) &'a Clerk);

impl Control<'_> {
    /// Checks that `step` succeeds within `bound`.
    pub(crate) async fn within<T>(
        self,
        bound: Duration,
        what: &str,
        step: impl Future<Output = Verdict<T>>,
    ) -> Verdict<T> {
        self.beside(async {
            let begun = Instant::now();
            let late = format!("expected {what} within {bound:?}");
            let result = timeout(bound + TOLERANCE, step).await.map_err(|_| &late)?;
            // `timeout` returns the result of a step that is ready, even after the deadline.
            ensure!(begun.elapsed() <= bound + TOLERANCE, "{late}");
            result
        })
        .await
    }

    /// Runs a `step` that a stall of the machine could fail.
    pub(crate) async fn beside<T>(self, step: impl Future<Output = Verdict<T>>) -> Verdict<T> {
        let mut due = Instant::now() + PAUSE;
        let mut slowest = Duration::ZERO;
        let probing = async {
            loop {
                sleep_until(due).await;
                self.probe().await?;
                slowest = slowest.max(due.elapsed());
                due = Instant::now() + PAUSE;
            }
        };
        let verdict = tokio::select! {
            biased;
            verdict = step => verdict,
            failed = probing => failed,
        };
        // A probe that is still in progress also counts toward the slowest time.
        let slowest = slowest.max(due.elapsed());
        match verdict {
            Err(failed) if slowest > PROMPT => {
                let failure = failed.message().unwrap_or_default();
                Err(format!("{NO_VERDICT}, as the control took {slowest:.2?}: {failure}").into())
            }
            verdict => verdict,
        }
    }

    async fn probe(self) -> Verdict {
        Command::new("true").status().await?;
        self.0.show("control").await?;
        Ok(())
    }
}
