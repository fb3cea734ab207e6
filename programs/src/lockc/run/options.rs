//! The options of `lockc run`.

#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::slice;
use std::time::{Duration, SystemTime};

use clap::builder::ArgPredicate;
use clap::{ArgAction, Args, ValueHint};
use jiff::tz::TimeZone;

use super::at::At;
use crate::jobs;
use crate::lockc::once_per::OncePer;
use crate::lockc::request::RequestOptions;
use crate::lockc::zone;
use crate::options::{self, DurationError};
use lockservice::internals::clerk::Remember;
use lockservice::internals::config::LEASE;
use lockservice::types::{LockName, Retention, RetentionError};

/// The default grace is this fraction of the lease.
pub(in crate::lockc) const GRACE_IN_LEASE: u32 = 5;

/// The longest grace is this fraction of the lease. The fraction is a half, because a lock that is
/// renewed in time always has more than half of its lease left, and a lock whose renewal has to be
/// retried has about half.
const LONGEST_GRACE_IN_LEASE: u32 = 2;

/// The fraction of a lease that the kernel may take to end killed processes.
const KERNEL_MARGIN: u32 = 64;

/// The options of `lockc run`.
#[derive(Debug, Args)]
pub(in crate::lockc) struct RunOptions {
    /// Lock name: 1 to 1,024 bytes of UTF-8
    // Without `--`, the option `--any` consumes all remaining words as names. `check_name` reports
    // that mistake.
    #[arg(
        required = false,
        required_unless_present = "any",
        default_value_if("any", ArgPredicate::IsPresent, "-")
    )]
    pub(super) name: LockName,
    #[command(flatten)]
    pub(in crate::lockc) request: RequestOptions,
    /// Run only until the command has succeeded once in this period: `1h`, `@daily`, `0 3 * * MON`
    ///
    /// Whoever comes later in the period, on any machine, exits with 0 without running it. After a
    /// failure, the next candidate runs it. The command also runs again if a signal has asked it to
    /// stop, if its machine dies before the success is recorded, or if a pair loses both servers.
    /// This machine's clock at the start of `lockc` decides the period, and `LOCK_PERIOD` has its
    /// first second.
    ///
    /// A schedule has the five fields of crontab(5). A period lasts from one of its times to the
    /// next, and a start up to a minute early counts for the coming one. `lockc` schedules nothing.
    ///
    /// A duration is whole seconds, from 1s to 366d. Its periods count from the Unix epoch, so a
    /// week begins on Thursday at 00:00 UTC.
    #[arg(
        long,
        value_name = "PERIOD",
        value_parser = OncePer::parse,
        allow_hyphen_values = true,
        group = "occasion",
        conflicts_with_all = ["shared", "permits", "any", "at_least"]
    )]
    pub(super) once_per: Option<OncePer>,
    /// Time zone of the schedule, such as Europe/Berlin; default: this machine's
    #[arg(
        long,
        value_name = "ZONE",
        value_parser = zone::named,
        requires = "once_per",
        conflicts_with = "once"
    )]
    pub(super) time_zone: Option<TimeZone>,
    /// Like --once-per, for a key such as a date or a version; requires --remember
    #[arg(
        long,
        value_name = "KEY",
        group = "occasion",
        conflicts_with_all = ["shared", "permits", "any", "at_least"]
    )]
    pub(super) once: Option<String>,
    /// Take the period that contains this time, or the start of `lockc` plus or minus this offset
    ///
    /// Use it to make up for a missed period. An offset is written `-1h` or `+5m`. A time is Unix
    /// time in seconds, RFC 3339, or a date. With a schedule, a date selects that day's first run;
    /// with a duration, it is midnight in UTC.
    #[arg(
        long,
        value_name = "TIME",
        value_parser = At::parse,
        allow_hyphen_values = true,
        requires = "once_per",
        conflicts_with = "once"
    )]
    pub(super) at: Option<At>,
    /// How long a success is remembered, or `forever`; required with --once
    ///
    /// Whole seconds, from a second or one period to 3660d. The default for --once-per is two
    /// periods, and at least a period and a minute.
    /// `lockc ls NAME/.once` lists the records of successes; `lockc break --record` removes one.
    #[arg(
        long,
        value_name = "DURATION|forever",
        value_parser = jobs::remember,
        allow_hyphen_values = true,
        requires = "occasion"
    )]
    pub(super) remember: Option<Remember>,
    /// Do not report a success, or that the command has succeeded already
    #[arg(short, long, requires = "occasion")]
    pub(super) quiet: bool,
    /// Take any one of these locks, in place of NAME; `LOCK_NAME` says which
    ///
    /// It takes the first that is free, or else waits for all of them. `--` must follow.
    #[arg(long, value_name = "NAME", num_args = 1.., conflicts_with_all = ["shared", "permits"])]
    pub(super) any: Vec<LockName>,
    /// How long the lock stays held if this machine fails: 100ms to 1h
    #[arg(
        long,
        value_name = "DURATION",
        default_value_t = LEASE.into(),
        value_parser = options::lease,
        allow_hyphen_values = true
    )]
    lease: humantime::Duration,
    /// Grace period for the command to exit if the lock is lost; default: a fifth of the lease
    ///
    /// It gets SIGTERM that long before the lease ends, and is killed at the end. Processes that
    /// outlive the command have the same time to exit.
    #[arg(long, value_name = "DURATION", value_parser = grace, allow_hyphen_values = true)]
    grace: Option<Duration>,
    /// Keep the lock held for at least this long after the grant, at most a day
    ///
    /// The servers do so even if the command ends earlier, or this machine is lost. `lockc break`
    /// releases the lock earlier. A failover adds up to a minute, a planned handover up to a
    /// second, and time without a primary or leader does not count.
    ///
    /// For a scheduled job, prefer --once-per. This time must be above the lateness of any machine,
    /// or the job runs twice, and below the period less that lateness, or a run is skipped.
    #[arg(long, value_name = "DURATION", value_parser = retention, allow_hyphen_values = true)]
    pub(super) at_least: Option<Duration>,
    /// End the command if it still runs this long after the grant; default: no limit
    ///
    /// The command then gets SIGTERM, and SIGKILL after the grace period. The lock is released, no
    /// success is recorded, and the exit code is 75.
    #[arg(long, value_name = "DURATION", value_parser = options::span, allow_hyphen_values = true)]
    at_most: Option<Duration>,
    /// Pass signals on to the command alone, not to its process group
    ///
    /// For a command that stops its own workers, as Celery does. A lost lock, --at-most and the
    /// command's exit still end the whole group, and Ctrl-Z still suspends it.
    #[arg(long)]
    single_child: bool,
    /// The command, and its arguments
    #[arg(
        value_name = "COMMAND",
        required_unless_present = "any",
        trailing_var_arg = true,
        action = ArgAction::Append,
        value_hint = ValueHint::CommandWithArguments
    )]
    command: Vec<OsString>,
}

/// Why a text is not a valid value for `--at-least`.
#[derive(Debug, PartialEq, thiserror::Error)]
enum RetentionTextError {
    #[error(transparent)]
    Duration(#[from] DurationError),
    #[error(transparent)]
    TooLong(#[from] RetentionError),
    #[error("the retention must be at least 1ms, and at most a day")]
    OutOfRange,
}

fn retention(text: &str) -> Result<Duration, RetentionTextError> {
    let duration = options::duration_or(text, RetentionTextError::OutOfRange)?;
    Ok(Retention::new(duration)?.duration())
}

/// Why a text is not a valid value for `--grace`, whatever the lease is.
#[derive(Debug, PartialEq, thiserror::Error)]
enum GraceError {
    #[error(transparent)]
    Duration(#[from] DurationError),
    #[error("it must be from 1ms to half of the lease")]
    OutOfRange,
}

fn grace(text: &str) -> Result<Duration, GraceError> {
    options::duration_or(text, GraceError::OutOfRange)
}

/// The time limits of a command, and how it is signalled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Terms {
    /// How long the lock lasts without a renewal.
    pub(super) lease: Duration,
    /// How long the command may take to end.
    pub(super) grace: Duration,
    /// How long after the grant the command is asked to end.
    pub(super) at_most: Option<Duration>,
    /// Whether the limits of an outer `lockc run` apply too.
    pub(super) is_nested: bool,
    /// Whether forwarded signals spare the rest of the command's group.
    pub(super) is_single_child: bool,
}

impl Terms {
    /// How long before the end of its lock the command is killed.
    pub(super) fn kernel_margin(self) -> Duration {
        self.lease / KERNEL_MARGIN
    }

    /// How long the guard may hold the lock. The watchdog sends SIGTERM one grace and the kernel's
    /// margin before a lock ends, so with this limit it does so at `--at-most`.
    pub(super) fn hold_limit(self) -> Option<Duration> {
        let to_end = self.grace + self.kernel_margin();
        self.at_most.map(|time| time.saturating_add(to_end))
    }
}

/// Why the time limits of a command are invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum TermsError {
    /// A command would be ended although renewals are in time.
    #[error(
        "--grace {} is too long for --lease {}: it must be at most half of it",
        humantime::format_duration(*.grace),
        humantime::format_duration(*.lease)
    )]
    LongGrace { grace: Duration, lease: Duration },
    #[error("--at-most must be longer than zero; leave it out for no limit")]
    ZeroAtMost,
    #[error(
        "--at-most {} must not be shorter than --at-least {}",
        humantime::format_duration(*.at_most),
        humantime::format_duration(*.at_least)
    )]
    AtMostBelowAtLeast {
        at_most: Duration,
        at_least: Duration,
    },
}

/// The names and the command are not on their sides of `--`, as in `lockc run -- make test`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the lock name must come before `--`: lockc run NAME -- COMMAND, or lockc run --any NAME... \
     -- COMMAND"
)]
pub(super) struct NoNameError;

impl RunOptions {
    /// Checks that no word of the command was taken for the name, or with `--any`, that no name was
    /// taken for the command. `line` is the whole command line.
    pub(super) fn check_name(
        &self,
        line: impl Iterator<Item = OsString>,
    ) -> Result<(), NoNameError> {
        let behind = line.skip_while(|arg| arg != "--").skip(1);
        let is_behind = behind.count() > self.command.len();
        let is_right = if self.any.is_empty() {
            // A name that looks like an option can only be given after `--`.
            !is_behind || self.name.as_str().starts_with('-')
        } else {
            is_behind
        };
        is_right.ok_or(NoNameError)
    }

    /// The candidate locks, of which the run takes one.
    pub(super) fn names(&self) -> &[LockName] {
        if self.any.is_empty() {
            slice::from_ref(&self.name)
        } else {
            &self.any
        }
    }

    /// The command, and its arguments. With `--any`, the parser takes the first word for the name.
    pub(super) fn command(&self) -> Vec<OsString> {
        let program = (!self.any.is_empty()).then(|| self.name.as_str().into());
        program.into_iter().chain(self.command.clone()).collect()
    }

    /// The time that selects the period of a program that starts at `now`.
    pub(super) fn time(&self, now: SystemTime) -> SystemTime {
        self.at.map_or(now, |at| at.time(now))
    }

    pub(super) fn terms(&self) -> Result<Terms, TermsError> {
        let lease = *self.lease;
        let grace = self.grace.unwrap_or(lease / GRACE_IN_LEASE);
        if grace > lease / LONGEST_GRACE_IN_LEASE {
            return Err(TermsError::LongGrace { grace, lease });
        }
        match (self.at_most, self.at_least) {
            (Some(Duration::ZERO), _) => Err(TermsError::ZeroAtMost),
            (Some(at_most), Some(at_least)) if at_most < at_least => {
                Err(TermsError::AtMostBelowAtLeast { at_most, at_least })
            }
            (at_most, _) => Ok(Terms {
                lease,
                grace,
                at_most,
                is_nested: self.request.outer().is_some(),
                is_single_child: self.single_child,
            }),
        }
    }
}
