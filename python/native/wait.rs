//! Time limits, which Python gives in seconds.

use std::time::Duration;

use lockservice::Clerk;
use tokio::time::{sleep, timeout};

use crate::failure::Failure;

/// The servers have at least this long to reply, however short the wait for a lock is. Otherwise
/// `acquire(timeout=0.001)` would fail for a lock that is free.
const SHORTEST_REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause before each probe of the servers. Most non-blocking attempts end sooner, and so cost
/// no probe.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);

/// Python has checked that `seconds` is a number, and not negative.
pub(crate) fn duration(seconds: f64) -> Duration {
    Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX)
}

/// How long a request waits for its lock.
#[derive(Clone, Copy)]
pub(crate) enum Wait {
    Unlimited,
    AtMost(Duration),
    /// A try without a time limit of its own, so that it survives a failover.
    NonBlocking,
}

type Limit<R> = fn(R, Duration) -> R;

impl Wait {
    pub(crate) fn new(seconds: Option<f64>) -> Self {
        seconds.map(duration).map_or(Self::Unlimited, Self::AtMost)
    }

    pub(crate) fn of_acquire(blocking: bool, seconds: Option<f64>) -> Self {
        if blocking {
            Self::new(seconds)
        } else {
            Self::NonBlocking
        }
    }

    pub(crate) fn is_zero(self) -> bool {
        matches!(self, Self::NonBlocking | Self::AtMost(Duration::ZERO))
    }

    pub(crate) fn short(self) -> Option<Duration> {
        match self {
            Self::AtMost(wait) if !wait.is_zero() && wait < SHORTEST_REPLY_TIMEOUT => Some(wait),
            _ => None,
        }
    }

    pub(crate) fn limit<R>(self, request: R, whole: Limit<R>, queue_only: Limit<R>) -> R {
        match (self.short(), self) {
            (Some(wait), _) => queue_only(request, wait),
            (None, Self::AtMost(wait)) if !wait.is_zero() => whole(request, wait),
            _ => request,
        }
    }

    /// Limits the wait for the servers, where [`limit`](Self::limit) has not: for a short wait,
    /// and for a timeout of zero. `work` asks for the locks `names`.
    pub(crate) async fn run<T>(
        self,
        clerk: Clerk,
        names: Vec<String>,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        if let Some(wait) = self.short() {
            let limit = wait + SHORTEST_REPLY_TIMEOUT;
            return timeout(limit, work)
                .await
                .map_err(|_| unanswered(&clerk, limit))?;
        }
        match (self, names.first()) {
            (Self::AtMost(Duration::ZERO), Some(name)) => tokio::select! {
                biased;
                result = work => result,
                () = silence(&clerk, name) => Err(unanswered(&clerk, SHORTEST_REPLY_TIMEOUT)),
            },
            _ => work.await,
        }
    }
}

/// Ends when the servers leave a read of `name` unanswered. A refusal is an answer too, and so
/// are the answers to the calls that the read waits behind.
///
/// A try can take many round trips, so its own duration does not show that the servers are silent.
async fn silence(clerk: &Clerk, name: &str) {
    loop {
        sleep(PROBE_INTERVAL).await;
        let answer = timeout(SHORTEST_REPLY_TIMEOUT, Box::pin(clerk.show(name))).await;
        if answer.is_err() && clerk.backlog(SHORTEST_REPLY_TIMEOUT).is_none() {
            return;
        }
    }
}

fn unanswered(clerk: &Clerk, limit: Duration) -> Failure {
    match clerk.backlog(limit) {
        Some(reason) => Failure::new("Unavailable", reason),
        None => Failure::new("Unavailable", format!("no server answered in {limit:?}")),
    }
}
