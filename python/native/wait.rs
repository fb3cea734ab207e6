//! Time limits, which Python gives in seconds.

use std::time::Duration;

use tokio::time::timeout;

use crate::failure::Failure;

/// The servers have at least this long to reply, however short the wait for a lock is. Otherwise
/// `acquire(timeout=0.001)` would fail for a lock that is free.
const SHORTEST_REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// Python has checked that `seconds` is a number, and not negative.
pub(crate) fn duration(seconds: f64) -> Duration {
    Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX)
}

/// How long a request waits for its lock; none for no limit.
#[derive(Clone, Copy)]
pub(crate) struct Wait(Option<Duration>);

type Limit<R> = fn(R, Duration) -> R;

impl Wait {
    pub(crate) fn new(seconds: Option<f64>) -> Self {
        Self(seconds.map(duration))
    }

    pub(crate) fn is_zero(self) -> bool {
        self.0 == Some(Duration::ZERO)
    }

    pub(crate) fn short(self) -> Option<Duration> {
        (self.0).filter(|it| !it.is_zero() && *it < SHORTEST_REPLY_TIMEOUT)
    }

    pub(crate) fn limit<R>(self, request: R, whole: Limit<R>, queue_only: Limit<R>) -> R {
        match (self.short(), self.0) {
            (Some(wait), _) => queue_only(request, wait),
            (None, Some(wait)) if !wait.is_zero() => whole(request, wait),
            _ => request,
        }
    }

    /// Limits the wait for the servers, where [`limit`](Self::limit) has not: for a short wait,
    /// and for a try.
    pub(crate) async fn run<T>(
        self,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let brief = self.0.filter(|wait| *wait < SHORTEST_REPLY_TIMEOUT);
        let Some(limit) = brief.map(|wait| wait + SHORTEST_REPLY_TIMEOUT) else {
            return work.await;
        };
        let silent = |_| Failure::new("Unavailable", format!("no server answered in {limit:?}"));
        timeout(limit, work).await.map_err(silent)?
    }
}
