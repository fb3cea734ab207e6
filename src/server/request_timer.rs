//! Times requests: for monitoring, and to log the slow ones.

use std::time::Duration;

use super::Shared;
use super::owned_times::{OwnedRequest, OwnedTimes};
use crate::engine::RequestTrace;
use crate::metrics::Timer;
use crate::service::{Answer, Refusal, Request};
use crate::types::{ClientAddress, LockName};

/// A request in progress.
pub(super) struct RequestTimer<'a> {
    timer: Timer<'a>,
    slow: Option<Slow>,
    owned: Option<OwnedRequest>,
    shared: &'a Shared,
}

/// What to log if a request is slow.
struct Slow {
    /// The duration from which a request counts as slow.
    limit: Duration,
    lock: Option<LockName>,
    trace: RequestTrace,
}

impl<'a> RequestTimer<'a> {
    /// Starts to time a request, if request metrics or the log of slow requests are enabled.
    pub(super) fn begin(
        shared: &'a Shared,
        request: &Request,
        trace: &RequestTrace,
    ) -> Option<Box<Self>> {
        let requests = match shared.timing.slow_request {
            Some(_) => shared.metrics.requests(),
            None => shared.metrics.counted_requests()?,
        };
        let slow = shared.timing.slow_request.map(|limit| Slow {
            limit,
            lock: request.right().map(|(_, name)| name.clone()),
            trace: trace.clone(),
        });
        // The timer is boxed, so that a request that is not timed stays small.
        Some(Box::new(Self {
            timer: requests.begin(request),
            slow,
            owned: OwnedRequest::of(request),
            shared,
        }))
    }

    /// Counts the answer, and logs the request if it was slow.
    pub(super) fn end(
        self,
        answer: &Result<Answer, Refusal>,
        who: &ClientAddress,
        times: &OwnedTimes,
    ) {
        if let Some(request) = self.owned {
            times.note(request, self.timer.begun(), answer, &self.shared.metrics);
        }
        let method = self.timer.method();
        let Some(took) = self.timer.end(answer) else {
            return;
        };
        let Some(Slow { limit, lock, trace }) = self.slow else {
            return;
        };
        if took >= limit
            && let Some(spent) = trace.spent()
            && let Some(skipped) = self
                .shared
                .slow_requests
                .pass(&format!("{method} {lock:?}"))
        {
            tracing::warn!(
                method,
                lock = lock.as_ref().map(LockName::as_str),
                who = who.as_str(),
                queued = ?spent.queued,
                relayed = spent.is_relayed,
                trace_id = spent.trace.map(display),
                "slow request: it took {took:.1?}{skipped}"
            );
        }
    }
}
