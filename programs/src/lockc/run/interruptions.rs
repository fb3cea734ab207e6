//! Decides whether signals have stopped a command. It has no clock or I/O.
//!
//! SIGHUP and SIGQUIT ask some commands to end, and others to reload or to dump their threads. So
//! such a signal has *caused* an exit only if that is a failure, or comes within the grace period.
//!
//! | signal | a job is not recorded | the command's other process groups end |
//! |---|---|---|
//! | SIGTERM | always | always |
//! | SIGINT | always: even a query that it cancels was skipped | if it caused the exit |
//! | SIGHUP, SIGQUIT | if it caused the exit | if it caused the exit |

use std::time::Duration;

use rustix::process::Signal;
use tokio::time::Instant;

/// The signals that a running command has got.
#[derive(Debug, Default)]
pub(super) struct Interruptions {
    /// The first signal that prevents a record, however late the command exits.
    first_stop: Option<Signal>,
    has_term: bool,
    /// The last signal that may cause an exit, and its time.
    last_possible_cause: Option<(Signal, Instant)>,
}

/// What the signals before a command's exit mean.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Verdict {
    /// The signal after which the command may have left work undone.
    pub(super) stopped_by: Option<Signal>,
    /// Whether the command has exited because it was asked to.
    pub(super) was_asked: bool,
}

impl Interruptions {
    pub(super) fn note(&mut self, signal: Signal, now: Instant) {
        match signal {
            Signal::TERM => {
                self.first_stop.get_or_insert(signal);
                self.has_term = true;
            }
            Signal::INT => {
                self.first_stop.get_or_insert(signal);
                self.last_possible_cause = Some((signal, now));
            }
            Signal::HUP | Signal::QUIT => self.last_possible_cause = Some((signal, now)),
            _ => {}
        }
    }

    /// Judges a command that exits `now`.
    pub(super) fn verdict(&self, has_failed: bool, now: Instant, grace: Duration) -> Verdict {
        let is_cause = |(_, at): &(Signal, Instant)| has_failed || now <= *at + grace;
        let cause = self.last_possible_cause.filter(is_cause);
        Verdict {
            stopped_by: self.first_stop.or_else(|| Some(cause?.0)),
            was_asked: self.has_term || cause.is_some(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_signal_means_what_the_table_says() {
        const GRACE: u64 = 2_000;
        let [term, int, hup, quit] = [Signal::TERM, Signal::INT, Signal::HUP, Signal::QUIT];
        for (signals, exit_after, has_failed, stopped_by, was_asked) in [
            (&[][..], 0, true, None, false),
            (&[Signal::USR1, Signal::WINCH], 0, true, None, false),
            (&[term], GRACE + 1, false, Some(term), true),
            (&[int], GRACE, false, Some(int), true),
            (&[int], GRACE + 1, false, Some(int), false),
            (&[int], GRACE + 1, true, Some(int), true),
            (&[hup], GRACE, false, Some(hup), true),
            (&[hup], GRACE + 1, false, None, false),
            (&[hup], GRACE + 1, true, Some(hup), true),
            (&[quit], GRACE, false, Some(quit), true),
            (&[quit], GRACE + 1, false, None, false),
            (&[hup, quit], 0, false, Some(quit), true),
            (&[hup, int, term], GRACE + 1, false, Some(int), true),
        ] {
            let begun = Instant::now();
            let mut interruptions = Interruptions::default();
            for signal in signals {
                interruptions.note(*signal, begun);
            }
            let exit = begun + Duration::from_millis(exit_after);
            let verdict = interruptions.verdict(has_failed, exit, Duration::from_millis(GRACE));
            let expected = Verdict {
                stopped_by,
                was_asked,
            };
            assert_eq!(verdict, expected, "{signals:?}, {exit_after}, {has_failed}");
        }
    }
}
