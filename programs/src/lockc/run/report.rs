//! What `lockc run` says about a job that runs once.

use rustix::process::Signal;
use signal_hook::low_level::signal_name;

use super::occurrence::Occurrence;
use super::options::RunOptions;
use crate::exit::complain;
use crate::text::counted;
use lockservice::internals::types::Lifetime;

/// Reports that the command has succeeded already, for its key or in its period. Warns, even with
/// `--quiet`, if a wrong time zone seems to be the cause.
pub(super) fn skipped(options: &RunOptions, occurrence: Option<&Occurrence>) {
    let start = occurrence.and_then(Occurrence::start);
    let key = options.once.as_deref().unwrap_or_default();
    let occasion = match start.map(humantime::format_rfc3339_seconds) {
        Some(start) => format!("in the period that began at {start}"),
        None => format!("for the key `{key}`"),
    };
    let name = options.name.as_str();
    let message = format!("not run: {name} has succeeded already {occasion}");
    say(options, &message);
    if let Some(mismatch) = occurrence.and_then(|it| it.zone_mismatch.as_ref()) {
        complain("lockc", &format!("warning: {name} was skipped: {mismatch}"));
    }
}

/// Reports how long a new success is remembered.
pub(super) fn recorded(options: &RunOptions, lifetime: Lifetime) {
    let name = options.name.as_str();
    let time = how_long(lifetime);
    let message = format!("{name} has succeeded, which is remembered {time}");
    say(options, &message);
}

/// Reports, even with `--quiet`, that an exit code of 0 does not count.
pub(super) fn stopped(options: &RunOptions, signal: Signal) {
    let name = options.name.as_str();
    let signal = signal_name(signal.as_raw()).unwrap_or("a signal");
    let message = format!("{name} was stopped by {signal}, so it is not recorded, and stays due");
    complain("lockc", &message);
}

/// Warns, even with `--quiet`, of a key with a `$(` that no shell has expanded. Such a key would be
/// the same for every run.
pub(super) fn unexpanded_key(options: &RunOptions) {
    if let Some(key) = options.once.as_ref().filter(|it| it.contains("$(")) {
        let message = format!("the key `{key}` is constant, as no shell has expanded it");
        complain("lockc", &message);
    }
}

fn say(options: &RunOptions, message: &str) {
    if !options.quiet {
        complain("lockc", &message);
    }
}

/// `forever`, or the time in the largest unit that divides it.
fn how_long(lifetime: Lifetime) -> String {
    let time = match lifetime.duration().as_secs() {
        _ if lifetime == Lifetime::FOREVER => return "forever".to_owned(),
        seconds if seconds % 86_400 == 0 => counted(seconds / 86_400, "day"),
        seconds if seconds % 3_600 == 0 => counted(seconds / 3_600, "hour"),
        seconds if seconds % 60 == 0 => counted(seconds / 60, "minute"),
        seconds => counted(seconds, "second"),
    };
    format!("for {time}")
}
