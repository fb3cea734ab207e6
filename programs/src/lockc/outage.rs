//! Decides how long a request for a lock is retried while no server answers.
//!
//! A waiter that gave up could not take over from the holder, so a request that has been in the
//! queue retries until its `-w` expires. A job that runs once retries in two more cases, because
//! its period would otherwise be skipped: with `-w` even before it has queued, and without `-w`
//! once it has queued. But a job must not miss another candidate's record of success: see
//! `outage_time_left`.

use std::time::Duration;

use lockservice::internals::clerk::outage_time_left;
use tokio::time::Instant;

/// The times of a job that runs once.
#[derive(Debug, Clone, Copy)]
pub(super) struct JobTimes {
    /// How long a success is remembered.
    pub(super) remembered: Duration,
    pub(super) lease: Duration,
}

/// Decides until when to ask again after no server has answered.
#[derive(Debug)]
pub(super) struct OutagePolicy {
    /// When `-w` ends.
    deadline: Option<Instant>,
    job: Option<JobTimes>,
    has_queued: bool,
    /// When a job gives up in this outage.
    job_ends: Option<Instant>,
}

impl OutagePolicy {
    pub(super) const fn new(deadline: Option<Instant>, job: Option<JobTimes>) -> Self {
        Self {
            deadline,
            job,
            has_queued: false,
            job_ends: None,
        }
    }

    /// Notes that the request has lost its queue entry, after a lease of silence at most.
    pub(super) fn note_lost(&mut self, now: Instant) {
        self.has_queued = true;
        self.job_ends = self.job.map(|job| job.end(now, job.lease));
    }

    /// Notes that a server has answered.
    pub(super) const fn note_contact(&mut self) {
        self.job_ends = None;
    }

    /// Returns until when to retry, after a request has had no answer for `silence`. `None` means
    /// to give up.
    pub(super) fn retry_until(&mut self, now: Instant, silence: Duration) -> Option<Instant> {
        if let Some(job) = self.job {
            self.job_ends.get_or_insert_with(|| job.end(now, silence));
        }
        let is_patient = self.has_queued || (self.deadline.is_some() && self.job.is_some());
        let end = self.deadline.into_iter().chain(self.job_ends).min()?;
        (is_patient && now < end).then_some(end)
    }
}

impl JobTimes {
    fn end(self, now: Instant, silence: Duration) -> Instant {
        now + outage_time_left(self.remembered, silence)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(3);

    fn job(remembered: u64) -> JobTimes {
        let remembered = Duration::from_secs(remembered);
        let lease = Duration::from_secs(10);
        JobTimes { remembered, lease }
    }

    #[test]
    fn a_waiter_goes_on_until_its_limit_and_a_job_for_half_its_record_since_the_last_contact() {
        let now = Instant::now();
        let at = |seconds| now + Duration::from_secs(seconds);
        // Each row has the value of `-w`, how long a success is remembered, whether the request has
        // been in the queue, and when the request gives up.
        for (wait, remembered, has_queued, end) in [
            (None, None, true, None),
            (Some(60), None, false, None),
            (Some(60), None, true, Some(60)),
            (None, Some(100), false, None),
            (None, Some(100), true, Some(40)),
            (None, Some(20), true, None),
            (Some(40), Some(100), false, Some(40)),
            (Some(60), Some(100), false, Some(47)),
        ] {
            let mut policy = OutagePolicy::new(wait.map(at), remembered.map(job));
            if has_queued {
                policy.note_lost(now);
            }
            assert_eq!(policy.retry_until(now, TIMEOUT), end.map(at), "{policy:?}");
            assert_eq!(policy.retry_until(at(end.unwrap_or(0)), TIMEOUT), None);
        }
    }

    #[test]
    fn each_outage_counts_by_itself() {
        let now = Instant::now();
        let mut policy = OutagePolicy::new(None, Some(job(60)));
        policy.note_lost(now);
        policy.note_contact();
        let later = now + Duration::from_hours(1);
        assert!(policy.retry_until(later, TIMEOUT).is_some());
    }
}
