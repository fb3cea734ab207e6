//! Checks the history of each round in the background, while the next round runs.

use tokio::task::{JoinHandle, spawn_blocking};

use lockservice::internals::checker::history::History;
use lockservice::internals::checker::rounds::{HistoryChecker, ViolationReport};

type Verdict = Result<(), Box<ViolationReport>>;

/// Checks one round at a time. After a violation it checks nothing more.
#[derive(Debug)]
pub(super) struct BackgroundChecker {
    checking: Option<JoinHandle<(HistoryChecker, Verdict)>>,
}

impl BackgroundChecker {
    pub(super) fn new() -> Self {
        let checking = spawn_blocking(|| (HistoryChecker::default(), Ok(())));
        Self {
            checking: Some(checking),
        }
    }

    /// Waits for the verdict on the previous round, and begins to check this one.
    pub(super) async fn check(&mut self, round: History) -> Verdict {
        let Some(checking) = self.checking.take() else {
            return Ok(());
        };
        let (mut checker, verdict) = checking.await.expect("the checker does not panic");
        verdict?;
        self.checking = Some(spawn_blocking(move || {
            let verdict = checker.judge(&round);
            (checker, verdict)
        }));
        Ok(())
    }

    /// Waits for the verdict on the last round.
    pub(super) async fn finish(mut self) -> Verdict {
        self.check(History::default()).await
    }
}
