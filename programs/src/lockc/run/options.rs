//! The options of `lockc run`, which are like those of flock(1).

#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::num::NonZeroU32;
use std::time::Duration;

use clap::{ArgAction, Args, ValueHint};

use crate::options::{self, DurationError};
use lockservice::config::LEASE;
use lockservice::service::LockMode;
use lockservice::types::{LockName, LockValue, Retention, RetentionError, SessionId};

/// The default grace is this fraction of the lease.
pub(in crate::lockc) const GRACE_IN_LEASE: u32 = 5;

/// The longest grace is this fraction of the lease. A half: a lock that is renewed in time always
/// has more than that left, and one whose renewal is repeated has about as much.
const LONGEST_GRACE_IN_LEASE: u32 = 2;

/// The exit code if others hold the lock, as for flock(1).
const CONFLICT: u8 = 1;

/// The shortest time to connect, however short the wait for the lock. Twice the default
/// `--peer-timeout`: by then, the backup of a dead server answers.
const SHORTEST_CONNECT: Duration = Duration::from_secs(2);

/// The options of `lockc run`.
#[derive(Debug, Args)]
pub(in crate::lockc) struct RunOptions {
    /// Lock name: 1 to 1,024 bytes of UTF-8
    pub(super) name: LockName,
    /// Fail immediately if others hold the lock
    #[arg(short, long, conflicts_with = "wait")]
    pub(super) nonblock: bool,
    /// Fail if the lock is not granted within this many seconds; default: no limit
    ///
    /// `0.5`, or a duration: `500ms`
    #[arg(
        short,
        long,
        value_name = "SECS",
        value_parser = options::span,
        allow_hyphen_values = true
    )]
    pub(super) wait: Option<Duration>,
    /// Acquire a shared lock
    #[arg(short, long)]
    pub(super) shared: bool,
    /// Allow at most N concurrent holders; if requests differ, the smallest number applies
    #[arg(long, value_name = "N", conflicts_with = "shared")]
    pub(super) permits: Option<NonZeroU32>,
    /// Take N of the permits instead of one
    #[arg(
        long,
        value_name = "N",
        requires = "permits",
        conflicts_with = "shared"
    )]
    weight: Option<NonZeroU32>,
    /// Publish this text with the lock, such as an address: up to 1,024 bytes
    #[arg(long, value_name = "TEXT")]
    pub(super) value: Option<LockValue>,
    /// Exit with this code if others hold the lock; default: 1
    ///
    /// The command itself may exit with 1. With 0, a held lock is not a failure, and nothing is
    /// printed.
    #[arg(short = 'E', long, value_name = "CODE", allow_negative_numbers = true)]
    pub(super) conflict_exit_code: Option<u8>,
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
    /// It gets SIGTERM that long before the lease ends, and is killed at the end.
    #[arg(
        long,
        value_name = "DURATION",
        value_parser = options::duration,
        allow_hyphen_values = true
    )]
    grace: Option<Duration>,
    /// Keep the lock held for at least this long after the grant, at most a day
    ///
    /// The servers do so even if the command ends earlier, or this machine is lost. This is for a
    /// job that several machines start on the same schedule, and that must run only once despite
    /// clock skew. `lockc break` releases the lock earlier. A failover adds up to a minute, a
    /// planned handover up to a second, and time without a primary or leader does not count.
    #[arg(long, value_name = "DURATION", value_parser = retention, allow_hyphen_values = true)]
    pub(super) at_least: Option<Duration>,
    /// The session that this program runs inside
    #[arg(long, env = "LOCK_SESSION", hide = true, default_value = "")]
    outer: Outer,
    /// Whether the user has set `--timeout`.
    #[arg(skip)]
    pub(in crate::lockc) has_timeout: bool,
    /// The command, and its arguments
    #[arg(
        value_name = "COMMAND",
        required = true,
        trailing_var_arg = true,
        action = ArgAction::Append,
        value_hint = ValueHint::CommandWithArguments
    )]
    pub(super) command: Vec<OsString>,
}

/// The session that this program runs inside, if any.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Outer(Option<SessionId>);

impl From<&str> for Outer {
    /// `lockc run` sets a number. Any other value is ignored.
    fn from(text: &str) -> Self {
        Self(text.parse().ok().map(SessionId))
    }
}

/// Why a text is no value for `--at-least`.
#[derive(Debug, PartialEq, thiserror::Error)]
enum RetentionTextError {
    #[error(transparent)]
    Duration(#[from] DurationError),
    #[error(transparent)]
    TooLong(#[from] RetentionError),
}

fn retention(text: &str) -> Result<Duration, RetentionTextError> {
    Ok(Retention::new(options::duration(text)?)?.duration())
}

/// The time limits of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Terms {
    /// How long the lock lasts without a renewal.
    pub(super) lease: Duration,
    /// How long the command may take to end.
    pub(super) grace: Duration,
}

/// The grace is so long that a command would be ended although renewals are in time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "--grace {} is too long for --lease {}: it must be at most half of it",
    humantime::format_duration(self.0.grace),
    humantime::format_duration(self.0.lease)
)]
pub(super) struct GraceError(Terms);

/// There is no name before the command, as in `lockc run -- make test`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the lock name must come before `--`: lockc run NAME -- COMMAND")]
pub(super) struct NoNameError;

impl RunOptions {
    /// Checks that the name was not taken from the command. `line`: the whole command line.
    pub(super) fn check_name(
        &self,
        line: impl Iterator<Item = OsString>,
    ) -> Result<(), NoNameError> {
        // A name that looks like an option can stand only there.
        if self.name.as_str().starts_with('-') {
            return Ok(());
        }
        let behind = line.skip_while(|arg| arg != "--").skip(1);
        if behind.count() > self.command.len() {
            return Err(NoNameError);
        }
        Ok(())
    }

    /// The exit code if others hold the lock.
    pub(super) fn conflict_exit_code(&self) -> u8 {
        self.conflict_exit_code.unwrap_or(CONFLICT)
    }

    /// The session that this program runs inside, if any.
    pub(super) const fn outer(&self) -> Option<SessionId> {
        self.outer.0
    }

    /// How long to try to connect: not much longer than to wait for the lock, unless the user has
    /// set a timeout. Later steps always get the whole timeout, as the lock may be granted by then.
    pub(super) fn connect_limit(&self) -> Option<Duration> {
        let wait = self.nonblock.then_some(Duration::ZERO).or(self.wait)?;
        (!self.has_timeout).then(|| wait.max(SHORTEST_CONNECT))
    }

    /// Whether to wait for the lock.
    pub(super) fn waits(&self) -> bool {
        !self.nonblock && self.wait != Some(Duration::ZERO)
    }

    pub(super) const fn mode(&self) -> LockMode {
        match self.permits {
            Some(permits) => LockMode::Permits(permits),
            None if self.shared => LockMode::Shared,
            None => LockMode::Exclusive,
        }
    }

    pub(super) fn weight(&self) -> u32 {
        self.weight.map_or(1, NonZeroU32::get)
    }

    pub(super) fn terms(&self) -> Result<Terms, GraceError> {
        let lease = *self.lease;
        let grace = self.grace.unwrap_or(lease / GRACE_IN_LEASE);
        let terms = Terms { lease, grace };
        if grace > lease / LONGEST_GRACE_IN_LEASE {
            return Err(GraceError(terms));
        }
        Ok(terms)
    }
}
