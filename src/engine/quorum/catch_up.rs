//! Tells a replica that keeps up under load from one that has not caught up.
//!
//! Under load every replica lacks some entries at any moment, so its lag does not say which it is.
//! It is in sync if it reaches, within a limit, what was committed when it was last looked at.

use std::time::Duration;

use tokio::time::Instant;

/// The progress of one replica.
#[derive(Debug)]
pub(super) struct CatchUp {
    /// What was committed at `set_at`.
    target: Option<u64>,
    set_at: Instant,
    is_in_sync: bool,
}

impl CatchUp {
    /// Begins to track a replica, which is not in sync before it has reached `committed`.
    pub(super) const fn new(now: Instant, committed: Option<u64>) -> Self {
        Self {
            target: committed,
            set_at: now,
            is_in_sync: false,
        }
    }

    /// Notes the last entry that the replica has `reached`, and returns whether it is in sync.
    pub(super) fn observe(
        &mut self,
        now: Instant,
        reached: Option<u64>,
        committed: Option<u64>,
        limit: Duration,
    ) -> bool {
        let is_late = now - self.set_at >= limit;
        if reached >= self.target {
            self.is_in_sync = !is_late || reached >= committed;
            (self.target, self.set_at) = (committed, now);
        } else if is_late {
            self.is_in_sync = false;
        }
        self.is_in_sync
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Observes a replica each second, while 100 entries a second are committed after 1,000.
    fn verdicts<const N: usize>(reached: [u64; N]) -> [bool; N] {
        let start = Instant::now();
        let mut replica = CatchUp::new(start, Some(1_000));
        std::array::from_fn(|index| {
            let second = index as u64;
            let (now, committed) = (start + Duration::from_secs(second), 1_000 + 100 * second);
            let limit = Duration::from_secs(3);
            replica.observe(now, Some(reached[index]), Some(committed), limit)
        })
    }

    #[test]
    fn a_replica_that_always_lags_a_little_is_in_sync() {
        let lagging = verdicts([950, 1_050, 1_150, 1_250, 1_350]);
        assert_eq!(lagging, [false, true, true, true, true]);
    }

    #[test]
    fn a_replica_is_not_in_sync_before_it_has_what_was_committed_while_it_caught_up() {
        let returning = verdicts([0, 400, 800, 1_200, 1_390]);
        assert_eq!(returning, [false, false, false, false, true]);
        assert_eq!(verdicts([0, 0, 0, 1_300]), [false, false, false, true]);
    }

    #[test]
    fn a_replica_that_stops_is_in_sync_until_the_limit() {
        let stuck = verdicts([1_000; 6]);
        assert_eq!(stuck[..3], [true; 3]);
        assert_eq!(stuck[4..], [false; 2]);
    }
}
