//! Formats locks for people.

#[cfg(test)]
mod tests;

use std::fmt::{self, Write as _};
use std::time::{Duration, SystemTime};

use crate::escape::escaped;
use crate::view::table::{Column, table};
use lockservice::service::{LockInfo, LockMode, QueueEntryInfo};
use lockservice::types::{ClientAddress, Token, UnixTime};

/// Returns a table with a row for each holder, for a terminal with `width` columns.
pub(in crate::lockc) fn listing_table(locks: &[LockInfo], width: Option<usize>) -> String {
    let mut rows = Vec::new();
    for lock in locks {
        let name = escaped(lock.name.as_str()).to_string();
        let waiters = lock.waiters.to_string();
        if lock.is_unowned {
            let [nobody, none] = ["nobody", "-"].map(str::to_owned);
            rows.push([name.clone(), nobody, none.clone(), none, waiters.clone()]);
        }
        for holder in lock.holders() {
            let [who, mode, token] = cells(holder);
            rows.push([name.clone(), who, mode, token, waiters.clone()]);
        }
    }
    let columns = [
        Column::Shrinks("NAME"),
        Column::Shrinks("HOLDER"),
        Column::Whole("MODE"),
        Column::Whole("TOKEN"),
        Column::Whole("WAITERS"),
    ];
    table(&columns, rows, width)
}

/// Describes a lock, with a table of its holders and waiters, for a terminal with `width` columns.
/// `now` is the time here.
pub(super) fn show_text(lock: &LockInfo, now: SystemTime, width: Option<usize>) -> String {
    let mut text = headline(lock, now);
    if lock.entries.is_empty() {
        return text;
    }
    let mut rows: Vec<[String; 6]> = Vec::new();
    for holder in lock.holders() {
        let [who, mode, token] = cells(holder);
        let since = holder.since.map_or_else(String::new, |it| since(it, now));
        let address = address(holder);
        rows.push(["holds".to_owned(), who, address, mode, token, since]);
    }
    for (at, waiter) in (1..).zip(lock.queue()) {
        let [who, mode, token] = cells(waiter);
        let (at, address) = (format!("waits, {at}"), address(waiter));
        rows.push([at, who, address, mode, token, "-".to_owned()]);
    }
    text.push_str("\n\n");
    let columns = [
        Column::Whole("PLACE"),
        Column::Shrinks("WHO"),
        Column::Shrinks("FROM"),
        Column::Whole("MODE"),
        Column::Whole("TOKEN"),
        Column::Shrinks("SINCE"),
    ];
    text.push_str(&table(&columns, rows, width));
    let unseen = lock.omitted_waiters();
    if unseen > 0 {
        // A string takes what is written to it.
        let _ = write!(text, "\nand {unseen} more wait");
    }
    text
}

/// Describes a lock in one line. `now` is the time here.
pub(super) fn headline(lock: &LockInfo, now: SystemTime) -> String {
    let name = escaped(lock.name.as_str());
    let waiters = match lock.waiters {
        0 => "nobody waits".to_owned(),
        1 => "1 waits".to_owned(),
        count => format!("{count} wait"),
    };
    let mut holders: Vec<_> = lock.holders().map(|it| holder(it, now)).collect();
    if lock.may_omit_holders() {
        holders.push("possibly more".to_owned());
    }
    match &holders[..] {
        _ if lock.is_unowned => format!("{name} is held, but by nobody; {waiters}"),
        [] => format!("{name} is free"),
        holders => format!("{name} is held by {}; {waiters}", holders.join("; by ")),
    }
}

/// Explains why a lock was not broken by `token`.
pub(super) fn not_broken(lock: &LockInfo, token: Token, now: SystemTime) -> String {
    let name = escaped(lock.name.as_str());
    let mut text = format!(
        "token {token} does not hold {name}: {}",
        headline(lock, now)
    );
    if lock.is_unowned {
        text.push_str("; `lockc unlock` frees it");
    }
    text
}

/// ``deploy@web-3, pid 4711, `./nightly`, for 12 minutes, token 17``.
fn holder(entry: &QueueEntryInfo, now: SystemTime) -> String {
    let mut text = HolderName(entry).to_string();
    if entry.mode != LockMode::Exclusive {
        text = format!("{text}, {}", mode(entry.mode));
    }
    if let Some(since) = entry.since {
        let held = now.duration_since(since.time()).unwrap_or_default();
        text = format!("{text}, for {}", roughly(held));
    }
    if let Some(left) = entry.retained_for {
        let until = stamp(now.checked_add(left).unwrap_or(now));
        let left = roughly(left);
        text = if entry.is_left {
            format!("{text}, released, but retained until about {until} (for {left})")
        } else {
            format!("{text}, at least until about {until} (for {left})")
        };
    }
    let [.., token] = cells(entry);
    format!("{text}, token {token}")
}

/// Formats a span in the largest unit that fits into it twice.
fn roughly(span: Duration) -> String {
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

fn address(entry: &QueueEntryInfo) -> String {
    let address = entry.address.as_ref().map(ClientAddress::as_str);
    escaped(address.unwrap_or("-")).to_string()
}

fn cells(entry: &QueueEntryInfo) -> [String; 3] {
    let token = entry
        .token
        .map_or_else(|| "-".to_owned(), |token| token.to_string());
    [HolderName(entry).to_string(), mode(entry.mode), token]
}

/// Formats how long ago a moment was, which a narrow terminal keeps, and the moment. The clocks of
/// machines differ, so it may be in the future here.
fn since(since: UnixTime, now: SystemTime) -> String {
    let since = since.time();
    let stamp = stamp(since);
    let ago = now.duration_since(since).unwrap_or_default().as_secs();
    let ago = humantime::format_duration(Duration::from_secs(ago));
    format!("{ago} ago, {stamp}")
}

fn stamp(time: SystemTime) -> String {
    let stamp = humantime::format_rfc3339_seconds(time).to_string();
    stamp.replace('T', " ").replace('Z', " UTC")
}

/// Shows whose entry it is: by the name of its session; without one, by the beginning of the
/// client's id and the number of the session.
pub(in crate::lockc) struct HolderName<'a>(pub(in crate::lockc) &'a QueueEntryInfo);

impl fmt::Display for HolderName<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(name) = &self.0.name {
            return write!(f, "{}", escaped(name.as_str()));
        }
        write!(f, "{}/{}", self.0.client, self.0.session)
    }
}

/// Describes a mode to people.
pub(super) fn mode(mode: LockMode) -> String {
    match mode {
        LockMode::Exclusive => "exclusive".to_owned(),
        LockMode::Shared => "shared".to_owned(),
        LockMode::Permits(most) => format!("1 of {most}"),
    }
}
