//! A job with a time limit waits through outages, because its period would otherwise be skipped.
//!
//! But the candidate may be the only one that is cut off, while another one succeeds. So it gives
//! up before the record of that success can have ended. `lockc` follows the same rule.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::Candidate;
use crate::clerk::call::TimeLimit;
use crate::clerk::call::backoff::jittered;
use crate::clerk::error::{AcquireError, Unavailable};
use crate::config::RETRY_DELAY_MAX;
use crate::poison::locked;

/// A job gives up when the time since its last contact with a server reaches this fraction of its
/// record's lifetime. The fraction is a half, because the job may have last read the record a
/// quarter of the lifetime before that contact.
const OUTAGES_IN_RECORD: u32 = 2;

/// How much longer a job may wait for servers that have not answered for `silence`, if its success
/// is `remembered` for that time.
#[must_use]
pub fn outage_time_left(remembered: Duration, silence: Duration) -> Duration {
    (remembered / OUTAGES_IN_RECORD).saturating_sub(silence)
}

impl Candidate {
    /// Reads the record until a server answers, and returns whether the job is done. Errors at once
    /// if `error` is not that of an outage, or the request must not wait through one.
    pub(super) async fn outlast(&self, mut error: AcquireError) -> Result<bool, AcquireError> {
        let Some((deadline, silence)) = self.request.deadline().zip(self.silence(&error)) else {
            return Err(error);
        };
        // The last contact was between the last answered read and the next scheduled one. That
        // corrects `silence` for a lease that is very long, and for a process that was paused.
        let read = *locked(&self.last_read);
        let read_to_contact = read.elapsed().saturating_sub(silence);
        let read_to_contact = read_to_contact.min(self.record.read_interval());
        let silence = || read.elapsed().saturating_sub(read_to_contact);
        let left = || {
            let left = outage_time_left(self.record.lifetime.duration(), silence());
            left.min(deadline.saturating_duration_since(Instant::now()))
        };
        if left().is_zero() {
            return Err(error);
        }
        tracing::warn!(name = ?self.name, %error, "the job waits for a server");
        while !left().is_zero() {
            sleep(jittered(RETRY_DELAY_MAX).min(left() / 2)).await;
            let limit = self.call_limit().within(TimeLimit::new(left()));
            match self.is_recorded(limit).await {
                // The machine was suspended during the read, so a record may have come and gone.
                Ok(false) if left().is_zero() => {}
                Err(failed) if self.silence(&failed).is_some() => error = failed,
                answer => return answer,
            }
        }
        if let AcquireError::Unavailable(Unavailable::Unanswered { after, .. }) = &mut error {
            *after = silence();
        }
        Err(error)
    }

    /// How long the servers may have been silent before `error`; none if it shows no outage.
    fn silence(&self, error: &AcquireError) -> Option<Duration> {
        match error {
            AcquireError::SessionLost => Some(self.request.clerk.shared.terms.lease.duration()),
            AcquireError::Unavailable(reason @ Unavailable::Unanswered { after, .. }) => {
                reason.is_outage().then_some(*after)
            }
            _ => None,
        }
    }
}
