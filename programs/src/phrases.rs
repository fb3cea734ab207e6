//! Formats times and holders for people, in the same way in all commands.

use std::fmt;
use std::time::{Duration, SystemTime};

use crate::escape::escaped;
use lockservice::inspect::{EndedGrant, QueueEntryInfo};
use lockservice::internals::service::Pause;
use lockservice::internals::types::Lifetime;
use lockservice::types::UnixTime;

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

/// `12 minutes ago`. A time in the future, by a clock that is ahead, was 0 seconds ago.
pub(crate) fn ago(time: UnixTime, now: SystemTime) -> String {
    let age = now.duration_since(time.time()).unwrap_or_default();
    format!("{} ago", roughly(age))
}

/// `ops@ws 2 days ago: new schema`, if `holder` is a pause. One that ends also says when.
pub(crate) fn pause(holder: &QueueEntryInfo, now: SystemTime) -> Option<String> {
    let pause = Pause::of(holder)?;
    let left = holder
        .retained_for
        .filter(|it| *it != Lifetime::FOREVER.duration());
    let left = left.map_or_default(|it| format!(", {} left", roughly(it)));
    let since = ago(pause.since, now);
    let reason = escaped(pause.reason);
    Some(format!("{} {since}{left}: {reason}", HolderName(holder)))
}

/// Who held an ended grant, as [`HolderName`] shows a holder.
pub(crate) fn former_holder(grant: &EndedGrant) -> String {
    match &grant.session_name {
        Some(name) => escaped(name.as_str()).to_string(),
        None => format!("{}/{}", grant.client, grant.session),
    }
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
