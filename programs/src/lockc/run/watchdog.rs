//! The watchdog: a process that ends the command in time, whatever happens to `lockc run`.
//!
//! Through a pipe, `lockc run` tells it which [`Job`] to watch, and until when the job may run. If
//! that deadline comes near without being postponed, or if the pipe breaks, the watchdog ends all
//! its groups: by SIGTERM, and by SIGKILL after the grace or at the deadline, whichever comes
//! first. So a command is gone before the lease of its lock can end, even if `lockc run` was killed
//! or stopped, or hangs.
//!
//! It uses the clock that continues while the machine is suspended.

mod countdown;
mod handle;
mod watch;

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use rustix::process::Pid;

pub(super) use self::handle::{Report, Watchdog};
pub(super) use self::watch::watch;
use super::job::{Job, Origin, Reach};
pub(super) use super::process::WATCHDOG as PROGRAM;
use super::terminal;
use super::unix_session::UnixSession;
use crate::platform;

/// A moment, by a clock that all processes of this machine share.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Moment(Duration);

impl Moment {
    /// The start of the machine.
    pub(super) const START: Self = Self(Duration::ZERO);

    pub(super) fn now() -> Self {
        Self(platform::since_boot())
    }

    pub(super) const fn after(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(duration))
    }

    pub(super) const fn before(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(duration))
    }
}

/// A command to the watchdog, on a line of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WatchdogCommand {
    /// Watch this job.
    Hold(Origin),
    /// Give the terminal back to this group.
    Home(Pid),
    /// Let the job run until then.
    Until(Moment),
    /// Send this process no SIGTERM at `End`: it has got one.
    Asked(Pid),
    /// End this session too, if the job is cut short.
    Session(UnixSession),
    /// Note that the job gets a SIGTERM now, by which an outer run may announce its deadline.
    AskedByOuter,
    /// End the rest of the job, because its command has exited.
    End(Reach),
    /// End the job, because its lock ends.
    Cut,
    /// Forget the job: it is gone.
    LetGo,
}

impl fmt::Display for WatchdogCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Hold(origin) => write!(f, "hold {origin}"),
            Self::Home(group) => write!(f, "home {group}"),
            Self::Until(Moment(since_start)) => write!(f, "until {}", since_start.as_nanos()),
            Self::Asked(pid) => write!(f, "asked {pid}"),
            Self::Session(session) => write!(f, "session {session}"),
            Self::End(Reach::OwnGroup) => f.write_str("end own"),
            Self::End(Reach::AllGroups) => f.write_str("end all"),
            Self::AskedByOuter => f.write_str("by outer"),
            Self::Cut => f.write_str("cut short"),
            Self::LetGo => f.write_str("let go"),
        }
    }
}

/// The error for a line that is not a [`WatchdogCommand`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("not a command to a watchdog")]
pub(super) struct WatchdogCommandError;

impl FromStr for WatchdogCommand {
    type Err = WatchdogCommandError;

    fn from_str(line: &str) -> Result<Self, WatchdogCommandError> {
        let command = match line.split_once(' ') {
            Some(("hold", origin)) => Origin::parse(origin).map(Self::Hold),
            Some(("home", number)) => number.parse().ok().and_then(Pid::from_raw).map(Self::Home),
            Some(("until", nanos)) => nanos
                .parse()
                .ok()
                .map(|nanos| Self::Until(Moment(Duration::from_nanos(nanos)))),
            Some(("asked", pid)) => pid.parse().ok().and_then(Pid::from_raw).map(Self::Asked),
            Some(("session", it)) => UnixSession::parse(it).map(Self::Session),
            Some(("by", "outer")) => Some(Self::AskedByOuter),
            Some(("cut", "short")) => Some(Self::Cut),
            Some(("let", "go")) => Some(Self::LetGo),
            Some(("end", "own")) => Some(Self::End(Reach::OwnGroup)),
            Some(("end", "all")) => Some(Self::End(Reach::AllGroups)),
            _ => None,
        };
        command.ok_or(WatchdogCommandError)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_order_is_understood_as_it_was_given() {
        let origin = Origin::parse("17 16 900 5 true").expect("an origin");
        for command in [
            WatchdogCommand::Hold(origin),
            WatchdogCommand::Home(rustix::process::getpid()),
            WatchdogCommand::Until(Moment::now()),
            WatchdogCommand::End(Reach::OwnGroup),
            WatchdogCommand::End(Reach::AllGroups),
            WatchdogCommand::Asked(rustix::process::getpid()),
            WatchdogCommand::Session(UnixSession::parse("18 901 true").expect("a session")),
            WatchdogCommand::AskedByOuter,
            WatchdogCommand::Cut,
            WatchdogCommand::LetGo,
        ] {
            assert_eq!(command.to_string().parse(), Ok(command));
        }
        for line in [
            "",
            "hold",
            "hold 0 1 1 1 true",
            "hold x",
            "home 0",
            "until ",
            "until -1",
            "end it",
        ] {
            assert_eq!(
                line.parse::<WatchdogCommand>(),
                Err(WatchdogCommandError),
                "{line}"
            );
        }
    }
}
