//! Decides when to log a lasting problem: after a grace period, then periodically, and at its end.

use std::time::Duration;

use tokio::time::Instant;

/// How long a problem lasts before it is logged. 2 s: an election or a restart is usually over by
/// then, and with the time to notice it, the warning comes within 5 s.
const GRACE: Duration = Duration::from_secs(2);

/// How often the warning is repeated.
const REMIND: Duration = Duration::from_mins(1);

/// The course of one problem.
#[derive(Debug, Default)]
pub(super) struct Episode {
    since: Option<Instant>,
    logged: Option<Instant>,
}

/// How long a problem has lasted, in whole seconds.
pub(super) type Age = humantime::FormattedDuration;

impl Episode {
    /// Notes that the problem exists. Returns its age if a warning is due.
    pub(super) fn lasts(&mut self, now: Instant) -> Option<Age> {
        let since = *self.since.get_or_insert(now);
        let due = self.logged.map_or(since + GRACE, |at| at + REMIND);
        (now >= due).then(|| {
            self.logged = Some(now);
            age(now - since)
        })
    }

    /// Notes that the problem does not exist. Returns its age if a warning was logged.
    #[cfg(any(test, feature = "quorum"))]
    pub(super) fn ends(&mut self, now: Instant) -> Option<Age> {
        let Self { since, logged } = std::mem::take(self);
        logged.and(since).map(|since| age(now - since))
    }
}

fn age(time: Duration) -> Age {
    humantime::format_duration(Duration::from_secs(time.as_secs()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_is_logged_after_two_seconds_then_every_minute_and_once_at_its_end() {
        let mut episode = Episode::default();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let warnings = (0..130).filter_map(|second| episode.lasts(at(second)));
        let warnings: Vec<_> = warnings.map(|age| age.to_string()).collect();
        assert_eq!(warnings, ["2s", "1m 2s", "2m 2s"]);
        let end = episode.ends(at(130)).map(|age| age.to_string());
        assert_eq!(end.as_deref(), Some("2m 10s"));
        assert!(episode.ends(at(131)).is_none());

        assert!(episode.lasts(at(132)).is_none(), "it begins anew");
        assert!(episode.ends(at(133)).is_none(), "a blip is not logged");
    }
}
