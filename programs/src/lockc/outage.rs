//! For how long a request for a lock goes on while no server answers.
//!
//! A waiter that gave up could not take over, so one that was in the queue waits until its `-w`
//! ends. A job also does so from its start, as its period would be skipped, and from the queue
//! without `-w`. But a job must not miss another candidate's record: see [`OUTAGES_IN_RECORD`].

use std::time::Duration;

use tokio::time::Instant;

/// A job gives up after this fraction of the time for which a success is remembered. A half: it may
/// have been cut off alone, and last read the record a quarter of that time before.
const OUTAGES_IN_RECORD: u32 = 2;

/// Decides whether to ask again after no server has answered.
#[derive(Debug)]
pub(super) struct OutagePolicy {
    /// When `-w` ends.
    deadline: Option<Instant>,
    /// For a job, how long a success is remembered.
    remembered: Option<Duration>,
    has_queued: bool,
    /// When the first request of this outage failed.
    since: Option<Instant>,
}

impl OutagePolicy {
    pub(super) const fn new(deadline: Option<Instant>, remembered: Option<Duration>) -> Self {
        Self {
            deadline,
            remembered,
            has_queued: false,
            since: None,
        }
    }

    /// Notes that the request was in the queue until now.
    pub(super) const fn note_queued(&mut self) {
        (self.has_queued, self.since) = (true, None);
    }

    /// Whether to ask again at the time `at`.
    pub(super) fn retries(&mut self, at: Instant) -> bool {
        let outage = at - *self.since.get_or_insert(at);
        let is_patient = match (self.deadline, self.remembered) {
            (None, None) => false,
            (Some(_), Some(_)) => true,
            (Some(_), None) | (None, Some(_)) => self.has_queued,
        };
        is_patient
            && self.deadline.is_none_or(|it| at < it)
            && (self.remembered).is_none_or(|it| outage < it / OUTAGES_IN_RECORD)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_waiter_outlasts_an_outage_until_its_limit_and_a_job_for_half_of_its_record() {
        let now = Instant::now();
        let at = |seconds| now + Duration::from_secs(seconds);
        // `-w`, how long a success is remembered, whether it has queued, and when it gives up.
        for (wait, remembered, has_queued, end) in [
            (None, None, true, 0),
            (Some(60), None, false, 0),
            (Some(60), None, true, 60),
            (None, Some(100), false, 0),
            (None, Some(100), true, 50),
            (Some(40), Some(100), false, 40),
            (Some(60), Some(100), false, 50),
        ] {
            let mut policy = OutagePolicy::new(wait.map(at), remembered.map(Duration::from_secs));
            if has_queued {
                policy.note_queued();
            }
            let found = (0..100).find(|it| !policy.retries(at(*it)));
            assert_eq!(found, Some(end), "{policy:?}");
        }
    }

    #[test]
    fn each_outage_counts_by_itself() {
        let (now, minute) = (Instant::now(), Duration::from_mins(1));
        let mut policy = OutagePolicy::new(None, Some(minute));
        for at in [now, now + minute] {
            policy.note_queued();
            assert!(policy.retries(at));
        }
    }
}
