//! Admission by lateness: a server whose renewals run late refuses sessions with a lease, as each
//! would add renewals. It then admits them at a rising rate, like TCP's slow start.
//!
//! The measure is how long clients wait for their turn at the processor. A slow disk or network
//! does not show in it, and refusing sessions would not help against those.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use tokio::time::Instant;

use crate::poison::locked;
use crate::service::Request;
use crate::throttle::Warnings;

/// The wait for a turn from which a renewal is late. It is far below the 2.5 s after which a holder
/// hedges, because the wait rises abruptly near the server's capacity.
const LATE: Duration = Duration::from_millis(150);

/// A renewal takes one turn to be read, and one to be answered.
const TURNS_PER_RENEWAL: usize = 2;

/// For how long after a late turn sessions are refused. 3 s: with the default lease, all holders
/// have renewed on time by then. Holders renew in bursts, so a lull does not show that there is
/// room for new sessions.
const HOLD_OFF: Duration = Duration::from_secs(3);

/// After [`HOLD_OFF`], the number of admitted sessions is at most this factor times the square of
/// the elapsed seconds: 1,000 within 5 s, and 36,000 within 30 s. A new session costs far more than
/// a renewal. If all waiting clients were admitted at once, holders would queue behind them for
/// seconds.
const SLOW_START: f64 = 40.0;

/// Decides whether a server is overloaded, and which new sessions it admits then.
#[derive(Debug, Default)]
pub(crate) struct OverloadControl {
    /// The renewals in the current slice of turns.
    renewals: AtomicUsize,
    /// `None` if renewals were never late.
    recovery: Mutex<Option<Recovery>>,
    warnings: Warnings,
}

impl OverloadControl {
    /// Counts a request, and returns whether it is admitted.
    pub(super) fn admits(&self, request: &Request) -> bool {
        match request {
            Request::KeepAlive { .. } | Request::Holdings { .. } => {
                self.renewals.fetch_add(1, Ordering::Relaxed);
                true
            }
            Request::OpenSession { terms: Some(_), .. } => {
                let mut recovery = self.recovery();
                recovery.as_mut().is_none_or(|it| it.admits(Instant::now()))
            }
            _ => true,
        }
    }

    /// Checks for overload after a slice of `turns` turns. `wait` is how long a client waited for
    /// the last turn.
    pub(crate) fn end_slice(&self, turns: usize, wait: Duration) {
        let renewals = self.renewals.swap(0, Ordering::Relaxed);
        // Only a slice of mostly renewals shows overload. A wait that new sessions cause ends by
        // itself, and ends sooner if they are admitted.
        let is_mostly_renewals = renewals * TURNS_PER_RENEWAL >= turns / 2;
        if is_mostly_renewals && wait > LATE {
            self.hold_off();
        }
    }

    /// Begins a hold-off, or extends the current one.
    fn hold_off(&self) {
        let now = Instant::now();
        let last = self.recovery().replace(Recovery {
            from: now + HOLD_OFF,
            admitted: 0,
        });
        let is_new = last.is_none_or(|last| last.from <= now);
        if is_new && let Some(skipped) = self.warnings.pass("overloaded") {
            // With this module's default `tracing` target, the warning would go into the audit log.
            tracing::warn!(
                target: "lockservice::server",
                "overloaded: renewals wait over {LATE:?} for the processor, so new sessions are \
                 refused for now; give this server more CPU time, or use longer leases{skipped}"
            );
        }
    }

    fn recovery(&self) -> MutexGuard<'_, Option<Recovery>> {
        locked(&self.recovery)
    }
}

/// The time since renewals were last late.
#[derive(Debug)]
struct Recovery {
    /// When the hold-off ends.
    from: Instant,
    admitted: u64,
}

impl Recovery {
    /// Counts a session, if there is room for it by `now`.
    #[expect(clippy::cast_precision_loss, reason = "it only paces")]
    fn admits(&mut self, now: Instant) -> bool {
        let seconds = now.saturating_duration_since(self.from).as_secs_f64();
        let has_room = (self.admitted as f64) < SLOW_START * seconds * seconds;
        self.admitted += u64::from(has_room);
        has_room
    }
}
