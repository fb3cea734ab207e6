//! Decides when a process group gets SIGTERM, and when SIGKILL. It has no clock or I/O.

use std::time::Duration;

use super::Moment;

/// What to do with the group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Due {
    /// Nothing before this moment.
    Nothing(Moment),
    /// Ask it to end.
    Terminate,
    /// Kill it.
    Kill,
}

/// The time that a group has left.
///
/// The group has a deadline, which each renewal postpones. One grace before the deadline it is
/// asked to end. After that, the deadline cannot be postponed any more.
#[derive(Debug)]
pub(super) struct Countdown {
    grace: Duration,
    until: Moment,
    kill_at: Option<Moment>,
    asked_by_outer: Option<Moment>,
}

impl Countdown {
    /// Begins with a deadline in the past; [`Self::postpone`] sets it.
    pub(super) const fn new(grace: Duration) -> Self {
        Self {
            grace,
            until: Moment::START,
            kill_at: None,
            asked_by_outer: None,
        }
    }

    /// Sets the deadline.
    pub(super) const fn postpone(&mut self, until: Moment) {
        self.until = until;
    }

    /// Notes that the group is asked to end. Returns false if it had been asked already.
    pub(super) fn end(&mut self, now: Moment) -> bool {
        if self.kill_at.is_some() {
            return false;
        }
        self.kill_at = Some(self.until.min(now.after(self.grace)));
        true
    }

    pub(super) const fn note_asked_by_outer(&mut self, now: Moment) {
        self.asked_by_outer = Some(now);
    }

    /// Whether an outer run has just announced the deadline. One outage ends the leases of both
    /// runs, and a second SIGTERM for it would cut the group's cleanup short.
    pub(super) fn is_announced(&self, now: Moment) -> bool {
        self.asked_by_outer
            .is_some_and(|at| now <= at.after(self.grace))
    }

    /// Whether the group was asked to end.
    pub(super) const fn is_over(&self) -> bool {
        self.kill_at.is_some()
    }

    pub(super) fn due(&self, now: Moment) -> Due {
        match self.kill_at {
            Some(kill_at) if now >= kill_at => Due::Kill,
            Some(kill_at) => Due::Nothing(kill_at),
            None if now.after(self.grace) >= self.until => Due::Terminate,
            None => Due::Nothing(self.until.before(self.grace)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(seconds: u64) -> Moment {
        Moment::START.after(Duration::from_secs(seconds))
    }

    fn countdown(until: Moment) -> Countdown {
        let mut countdown = Countdown::new(Duration::from_secs(2));
        countdown.postpone(until);
        countdown
    }

    #[test]
    fn a_group_is_asked_to_end_one_grace_before_its_deadline_and_then_killed() {
        let mut countdown = countdown(at(10));
        assert_eq!(countdown.due(at(1)), Due::Nothing(at(8)));
        assert_eq!(countdown.due(at(8)), Due::Terminate);
        assert!(countdown.end(at(8)));
        assert_eq!(countdown.due(at(8)), Due::Nothing(at(10)));
        assert_eq!(countdown.due(at(10)), Due::Kill);
    }

    #[test]
    fn a_group_that_must_end_has_the_grace_but_never_more_than_its_deadline() {
        for (now, kill_at) in [(1, 3), (9, 10), (10, 10), (11, 10)] {
            let mut countdown = countdown(at(10));
            assert!(countdown.end(at(now)));
            assert_eq!(countdown.due(Moment::START), Due::Nothing(at(kill_at)));
        }
    }

    #[test]
    fn the_deadline_is_postponed_until_the_end_has_begun() {
        let mut countdown = countdown(at(10));
        countdown.postpone(at(20));
        assert_eq!(countdown.due(at(8)), Due::Nothing(at(18)));
        assert!(countdown.end(at(18)));
        countdown.postpone(at(30));
        assert!(!countdown.end(at(19)));
        assert_eq!(countdown.due(at(20)), Due::Kill);
    }

    #[test]
    fn the_signal_of_an_outer_run_announces_a_deadline_only_for_one_grace() {
        let mut countdown = countdown(at(10));
        assert!(!countdown.is_announced(at(1)));
        countdown.note_asked_by_outer(at(5));
        assert!(countdown.is_announced(at(7)));
        assert!(!countdown.is_announced(at(8)));
    }

    #[test]
    fn without_a_deadline_the_end_comes_at_once() {
        let mut countdown = Countdown::new(Duration::from_secs(2));
        assert_eq!(countdown.due(at(1)), Due::Terminate);
        assert!(countdown.end(at(1)));
        assert_eq!(countdown.due(at(1)), Due::Kill);
    }
}
