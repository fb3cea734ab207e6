//! Waits that fail one cell, and cost little while hundreds of cells wait at once.

use std::time::Duration;

use libtest_mimic::Failed;
use tokio::time::{sleep, timeout};

/// The result of a cell, or of one of its steps.
pub type Verdict<T = ()> = Result<T, Failed>;

/// Far longer than any step takes, even on a busy machine, and far shorter than a long lease.
pub const PATIENCE: Duration = Duration::from_secs(90);

/// The pause between two evaluations of a condition doubles from the first to the longest.
const FIRST_PAUSE: Duration = Duration::from_millis(25);
const LONGEST_PAUSE: Duration = Duration::from_millis(500);

/// Fails the cell with a message unless the condition holds.
#[macro_export]
macro_rules! ensure {
    ($condition:expr, $($message:tt)+) => {
        if !$condition {
            return Err(format!($($message)+).into());
        }
    };
}
pub use ensure;

/// Fails unless `step` completes within [`PATIENCE`].
pub async fn within<T>(what: &str, step: impl Future<Output = T>) -> Verdict<T> {
    let result = timeout(PATIENCE, step).await;
    result.map_err(|_| format!("waited {PATIENCE:?} in vain for {what}").into())
}

/// Evaluates `condition` until it holds.
pub async fn until(what: &str, mut condition: impl AsyncFnMut() -> Verdict<bool>) -> Verdict {
    let polling = async {
        let mut pause = FIRST_PAUSE;
        while !condition().await? {
            sleep(pause).await;
            pause = LONGEST_PAUSE.min(pause * 2);
        }
        Ok(())
    };
    within(what, polling).await?
}
