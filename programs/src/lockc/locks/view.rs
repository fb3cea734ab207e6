//! Formats locks for people.

#[cfg(test)]
mod tests;

use std::fmt::Write as _;
use std::time::{Duration, SystemTime};

use crate::escape::escaped;
use crate::phrases::{HolderName, pause, roughly, stamp};
use crate::view::table::{Column, table};
use lockservice::inspect::{LockInfo, LockMode, QueueEntryInfo};
use lockservice::internals::service::Pause;
use lockservice::internals::types::Lifetime;
use lockservice::types::{ClientAddress, Token, UnixTime};

/// Returns a table with a row for each holder, for a terminal with `width` columns.
pub(in crate::lockc) fn listing_table(locks: &[LockInfo], width: Option<usize>) -> String {
    let mut rows = Vec::new();
    for lock in locks {
        let name = escaped(lock.name.as_str()).to_string();
        let waiters = lock.waiters.to_string();
        if lock.is_unowned {
            rows.push([&name, "nobody", "-", "-", &waiters, "", "", ""].map(str::to_owned));
        }
        let mode = lock_mode(lock);
        for holder in lock.holders() {
            let name = name.clone();
            let mode = mode.clone();
            let waiters = waiters.clone();
            let who = HolderName(holder).to_string();
            let weight = (holder.weight != 1).then(|| holder.weight.to_string());
            let token = token(holder);
            let weight = weight.unwrap_or_default();
            let retained = retention(holder);
            let value = value(holder);
            rows.push([name, who, mode, token, waiters, weight, retained, value]);
        }
    }
    let columns = [
        Column::Shrinks("NAME"),
        Column::Shrinks("HOLDER"),
        Column::Whole("MODE"),
        Column::Whole("TOKEN"),
        Column::Whole("WAITERS"),
        Column::Optional("WEIGHT"),
        Column::Optional("RETAINED"),
        Column::Optional("VALUE"),
    ];
    table(&columns, rows, width)
}

/// Returns a table with a row for each lock, which names its first holder.
pub(in crate::lockc) fn overview_table(locks: &[LockInfo], width: Option<usize>) -> String {
    let row = |lock: &LockInfo| {
        let first = lock.holders().next();
        let mut who = first.map_or_else(|| "nobody".to_owned(), |it| HolderName(it).to_string());
        if let others @ 1.. = lock.holders().skip(1).count() {
            let more = if lock.may_omit_holders() {
                " or more"
            } else {
                ""
            };
            who = format!("{who} +{others}{more}");
        }
        let name = escaped(lock.name.as_str()).to_string();
        let value = first.map_or_default(value);
        let retained = first.map_or_default(retention);
        let waiters = lock.waiters.to_string();
        [name, who, lock_mode(lock), waiters, retained, value]
    };
    let columns = [
        Column::Shrinks("NAME"),
        Column::Shrinks("HOLDER"),
        Column::Whole("MODE"),
        Column::Whole("WAITERS"),
        Column::Optional("RETAINED"),
        Column::Optional("VALUE"),
    ];
    table(&columns, locks.iter().map(row).collect(), width)
}

/// Describes a lock, with a table of its holders and waiters, for a terminal with `width` columns.
/// `now` is the time here.
pub(super) fn show_text(lock: &LockInfo, now: SystemTime, width: Option<usize>) -> String {
    let mut text = headline(lock, now);
    if lock.entries.is_empty() {
        return text;
    }
    // The table has no room for values and retention times, so they get lines of their own. For a
    // sole holder, the headline already shows both.
    let has_more = |it: &&QueueEntryInfo| it.value.is_some() || it.retained_for.is_some();
    for entry in unnamed_holders(lock).filter(has_more) {
        // Writing to a `String` cannot fail.
        let _ = write!(text, "\n  {}", holder(entry, now));
    }
    for entry in lock.queue().filter(has_more) {
        let _ = write!(
            text,
            "\n  {} waits{}",
            HolderName(entry),
            value_suffix(entry)
        );
    }
    let holders = lock.holders().map(|it| ("holds".to_owned(), it));
    let waiters = (1..).map(|at| format!("waits, {at}")).zip(lock.queue());
    let row = |(place, entry): (String, &QueueEntryInfo)| {
        let who = HolderName(entry).to_string();
        let since = entry
            .since
            .map_or_else(|| "-".to_owned(), |it| since(it, now));
        [place, who, address(entry), mode(entry), token(entry), since]
    };
    let rows = holders.chain(waiters).map(row).collect();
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
        let _ = write!(text, "\nand {unseen} more wait");
    }
    text
}

/// Describes a lock in one line. `now` is the time here.
pub(in crate::lockc) fn headline(lock: &LockInfo, now: SystemTime) -> String {
    let name = escaped(lock.name.as_str());
    let waiters = match lock.waiters {
        0 => "nobody waits".to_owned(),
        1 => "1 waits".to_owned(),
        count => format!("{count} wait"),
    };
    let at_least = if lock.may_omit_holders() {
        "at least "
    } else {
        ""
    };
    let usage = usage(lock).map_or_else(String::new, |(used, limit)| {
        format!("{at_least}{used} of {limit} permits in use; ")
    });
    match &lock.holders().collect::<Vec<_>>()[..] {
        _ if lock.is_unowned => format!("{name} is held, but by nobody; {waiters}"),
        [] => format!("{name} is free"),
        [sole] if let Some(pause) = pause(sole, now) => {
            format!("{name} was paused by {pause}; {waiters}")
        }
        [sole] => format!("{name} is held by {}; {usage}{waiters}", holder(sole, now)),
        all => format!(
            "{name} is held by {at_least}{} holders; {usage}{waiters}",
            all.len()
        ),
    }
}

/// The holders that [`headline`] only counts.
pub(super) fn unnamed_holders(lock: &LockInfo) -> impl Iterator<Item = &QueueEntryInfo> {
    let are_several = lock.holders().nth(1).is_some();
    lock.holders().filter(move |_| are_several)
}

/// How many permits of a pool the listed holders have, and how many there are.
fn usage(lock: &LockInfo) -> Option<(u64, u32)> {
    let limits = lock.holders().filter_map(|holder| match holder.mode {
        LockMode::Permits(limit) => Some(limit.get()),
        LockMode::Exclusive | LockMode::Shared => None,
    });
    let used = lock.holders().map(|holder| u64::from(holder.weight));
    Some((used.sum(), limits.min()?))
}

/// `exclusive`, `shared`, or for a pool `2/5 used`.
fn lock_mode(lock: &LockInfo) -> String {
    match (usage(lock), lock.holders().next().map(|it| it.mode)) {
        (Some((used, limit)), _) if lock.may_omit_holders() => format!("{used}+/{limit} used"),
        (Some((used, limit)), _) => format!("{used}/{limit} used"),
        (None, Some(LockMode::Shared)) => "shared".to_owned(),
        (None, Some(_)) => "exclusive".to_owned(),
        (None, None) => "-".to_owned(),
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
    } else if unnamed_holders(lock).next().is_some() {
        text.push_str("; `lockc show` lists their tokens");
    }
    text
}

/// ``deploy@web-3, pid 4711, `./nightly`, for 12 minutes, token 17``.
pub(super) fn holder(entry: &QueueEntryInfo, now: SystemTime) -> String {
    let mut text = HolderName(entry).to_string();
    if entry.mode != LockMode::Exclusive {
        text = format!("{text}, {}", mode(entry));
    }
    if let Some(since) = entry.since {
        let held = now.duration_since(since.time()).unwrap_or_default();
        text = format!("{text}, for {}", roughly(held));
    }
    if entry.retained_for.is_some_and(is_forever) {
        text.push_str(", retained forever");
    } else if let Some(left) = entry.retained_for {
        let until = stamp(now.checked_add(left).unwrap_or(now));
        let left = roughly(left);
        text = if entry.is_left {
            // A restore retains the lock of a holder that may still work, so this is no "released".
            format!("{text}, retained until about {until} (for {left})")
        } else {
            format!("{text}, at least until about {until} (for {left})")
        };
    }
    format!("{text}, token {}{}", token(entry), value_suffix(entry))
}

/// `49 seconds left`, if only its retention holds the lock.
fn retention(entry: &QueueEntryInfo) -> String {
    match entry.retained_for.filter(|_| entry.is_left) {
        None => String::new(),
        Some(left) if is_forever(left) => "forever".to_owned(),
        Some(left) => format!("{} left", roughly(left)),
    }
}

/// Whether a retention is that of a record or a pause which never ends.
pub(super) fn is_forever(left: Duration) -> bool {
    left == Lifetime::FOREVER.duration()
}

fn address(entry: &QueueEntryInfo) -> String {
    let address = entry.address.as_ref().map(ClientAddress::as_str);
    escaped(address.unwrap_or("-")).to_string()
}

fn token(entry: &QueueEntryInfo) -> String {
    entry
        .token
        .map_or_else(|| "-".to_owned(), |it| it.to_string())
}

fn value(entry: &QueueEntryInfo) -> String {
    if let Some(Pause { since, reason, .. }) = Pause::of(entry) {
        return format!("paused: {} ({})", escaped(reason), stamp(since.time()));
    }
    escaped(entry.value.as_deref().unwrap_or_default()).to_string()
}

/// Returns `, value "db-1:7000"` if the entry has a value. The quotes keep the value from being
/// read as part of the sentence.
pub(super) fn value_suffix(entry: &QueueEntryInfo) -> String {
    let value = entry.value.as_deref();
    value.map_or_else(String::new, |value| format!(", value {value:?}"))
}

/// Formats the age of a moment, and then the moment itself, so that a narrow terminal keeps the
/// age. Because of clock skew, the moment may be in the future by the local clock.
fn since(since: UnixTime, now: SystemTime) -> String {
    let since = since.time();
    let stamp = stamp(since);
    let ago = now.duration_since(since).unwrap_or_default().as_secs();
    let ago = humantime::format_duration(Duration::from_secs(ago));
    format!("{ago} ago, {stamp}")
}

/// Describes what a holder or waiter has asked for.
pub(super) fn mode(entry: &QueueEntryInfo) -> String {
    let mode = match entry.mode {
        LockMode::Exclusive => "exclusive".to_owned(),
        LockMode::Shared => "shared".to_owned(),
        LockMode::Permits(limit) => format!("pool of {limit}"),
    };
    match entry.weight {
        1 => mode,
        weight => format!("{mode}, weight {weight}"),
    }
}
