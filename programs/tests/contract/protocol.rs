//! The lines between the table and a driver.
//!
//! A driver creates one client, says [`Report::Ready`], and lives until its stdin ends. Beside the
//! variables of `lockc` and `LOCK_URLS`, it gets:
//!
//! | variable | value |
//! |---|---|
//! | `CONTRACT_NAMES` | the lock, or several for a way that takes any or all, separated by spaces |
//! | `CONTRACT_LEASE` | the lease, in whole seconds from 10 |
//! | `CONTRACT_UNBLOCK` | a file that ends [`Order::Block`] once it exists |
//! | `CONTRACT_AT_MOST` | if set, the longest time to hold the lock, in whole seconds |
//! | `CONTRACT_HANGS` | if set, the work says `held`, hangs until that file exists, and then ends |
//! | `CONTRACT_CRASHES` | if set, [`Order::Crash`] will come, so the work may need another thread |
//!
//! Each [`Order::Acquire`] begins an *attempt*, which ends with one of the reports from
//! [`Report::Released`] on. The driver is then idle, and ignores a `release`.

use std::fmt::{self, Display, Formatter};
use std::time::Duration;

use lockservice::Token;

/// What the table tells a driver to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    /// `acquire [MILLISECONDS]`: waits for the lock, and works under it. A limit of 0 is a try.
    Acquire(Option<Duration>),
    /// `release`: the work ends normally.
    Release,
    /// `check`: asks whether the work runs, and still takes the lock for its own.
    Check,
    /// `cancel`: drops the attempt, whether it waits, holds or releases.
    Cancel,
    /// `block`: blocks the driver's thread.
    Block,
    /// `cancel-block`: gives the lock up, and then blocks the thread without yielding.
    CancelAndBlock,
    /// `end`: ends the runtime or loop of the attempt. The process and its client live on.
    End,
    /// `again`: the work waits for its own lock.
    Again,
    /// `close`: closes the client beside the attempt. Work that the library runs, and that can
    /// outlast `close`, does so: the driver says [`Report::Running`] once `close` has returned.
    Close,
    /// `crash`: an uncaught error or a panic outside the work ends the program. If the exit waits
    /// for the work, the driver says [`Report::Running`].
    Crash,
    /// SIGTERM to the process group, which is not a line.
    Terminate,
    /// SIGKILL to the process group, which is not a line.
    Kill,
}

const ORDERS: [(&str, Order); 12] = [
    ("acquire", Order::Acquire(None)),
    ("release", Order::Release),
    ("check", Order::Check),
    ("cancel", Order::Cancel),
    ("block", Order::Block),
    ("cancel-block", Order::CancelAndBlock),
    ("end", Order::End),
    ("again", Order::Again),
    ("close", Order::Close),
    ("crash", Order::Crash),
    ("SIGTERM", Order::Terminate),
    ("SIGKILL", Order::Kill),
];

impl Order {
    pub(crate) fn parse(line: &str) -> Self {
        if let Some(millis) = line.strip_prefix("acquire ") {
            return Self::Acquire(Some(Duration::from_millis(millis.parse().expect(line))));
        }
        ORDERS.iter().find(|it| it.0 == line).expect(line).1
    }
}

impl Display for Order {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Acquire(Some(limit)) => write!(f, "acquire {}", limit.as_millis()),
            _ => f.write_str(ORDERS.iter().find(|it| it.1 == *self).ok_or(fmt::Error)?.0),
        }
    }
}

/// What a driver says. Its line is the name in lower case, and any argument after a space.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Report {
    /// The client is connected, if it can be.
    Ready,
    /// The work has begun, with this token if the way tells it one.
    Held(Option<Token>),
    /// Yes to [`Order::Check`].
    Working,
    /// No to [`Order::Check`].
    Idle,
    /// The thread is about to block.
    Blocked,
    /// The program was told that it waits for itself.
    Warned,
    /// The attempt was given up, but its work runs until [`Order::Release`].
    Running,
    /// The way has reported success.
    Released,
    /// The way has reported the loss of the lock, during the work or at its end.
    Lost,
    /// Others held the lock until the time limit.
    Busy,
    /// The attempt was given up, and its work has ended.
    Cancelled,
    /// No server answered, or the servers are at a limit.
    Unavailable(String),
    /// Any other error.
    Failed(String),
    /// The driver has died, or has said something that is not a report. No client's error is this.
    Defunct(String),
}

const REPORTS: [(&str, Report); 11] = [
    ("ready", Report::Ready),
    ("held", Report::Held(None)),
    ("working", Report::Working),
    ("idle", Report::Idle),
    ("blocked", Report::Blocked),
    ("warned", Report::Warned),
    ("running", Report::Running),
    ("released", Report::Released),
    ("lost", Report::Lost),
    ("busy", Report::Busy),
    ("cancelled", Report::Cancelled),
];

impl Report {
    /// Returns `Defunct` for a line that is not a report.
    pub(crate) fn parse(line: &str) -> Self {
        let (word, rest) = line.split_once(' ').unwrap_or((line, ""));
        match (word, rest.parse()) {
            ("held", Ok(token)) => Self::Held(Some(token)),
            ("unavailable", _) => Self::Unavailable(rest.to_owned()),
            ("failed", _) => Self::Failed(rest.to_owned()),
            _ => match REPORTS.into_iter().find(|it| it.0 == line) {
                Some((_, report)) => report,
                None => Self::Defunct(format!("expected a report, found {line:?}")),
            },
        }
    }
}

impl Display for Report {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Held(Some(token)) => write!(f, "held {token}"),
            Self::Unavailable(why) => write!(f, "unavailable {why}"),
            Self::Failed(why) => write!(f, "failed {why}"),
            Self::Defunct(why) => write!(f, "defunct: {why}"),
            _ => f.write_str(REPORTS.iter().find(|it| it.1 == *self).ok_or(fmt::Error)?.0),
        }
    }
}
