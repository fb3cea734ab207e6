//! Formats times and holders for people, in the same way in all commands.

use std::fmt;
use std::time::{Duration, SystemTime};

use crate::escape::escaped;
use lockservice::inspect::QueueEntryInfo;

/// Formats a span in the largest unit that fits into it twice.
pub(crate) fn roughly(span: Duration) -> String {
    let seconds = span.as_secs();
    let (count, unit) = match seconds {
        0..=119 => (seconds, "second"),
        120..=7_199 => (seconds / 60, "minute"),
        7_200..=172_799 => (seconds / 3_600, "hour"),
        _ => (seconds / 86_400, "day"),
    };
    let plural = if count == 1 { "" } else { "s" };
    format!("{count} {unit}{plural}")
}

pub(crate) fn stamp(time: SystemTime) -> String {
    let stamp = humantime::format_rfc3339_seconds(time).to_string();
    stamp.replace('T', " ").replace('Z', " UTC")
}

/// Shows whose entry it is: by the name of its session; without one, by the beginning of the
/// client's id and the number of the session.
pub(crate) struct HolderName<'a>(pub(super) &'a QueueEntryInfo);

impl fmt::Display for HolderName<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(name) = &self.0.name {
            return write!(f, "{}", escaped(name.as_str()));
        }
        write!(f, "{}/{}", self.0.client, self.0.session)
    }
}
