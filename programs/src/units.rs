//! Warns of durations that are valid, but probably have the wrong unit.
//!
//! cron mails whatever a job writes to stderr, so a value that a user may well mean gets no
//! warning. Neither does one whose unit is spelled out, such as `500s`.

use crate::environment::Setting;

/// The options whose usual values are a second or less, so that users think in milliseconds.
const SHORT_DURATIONS: [&str; 2] = ["peer-timeout", "slow"];

/// The least bare number that is more plausible as milliseconds for those options.
const LEAST_MILLISECONDS: u64 = 100;

/// Returns a warning for each setting whose unit is probably a mistake.
pub(super) fn warnings(settings: &[Setting]) -> impl Iterator<Item = String> {
    settings.iter().filter_map(warning)
}

fn warning(setting: &Setting) -> Option<String> {
    let option = setting.option.as_str();
    let text = setting.text.trim();
    if !SHORT_DURATIONS.contains(&option) || text.parse::<u64>().ok()? < LEAST_MILLISECONDS {
        return None;
    }
    let hint = format!("a number without a unit means seconds; write {text}ms or {text}s");
    Some(match &setting.variable {
        Some(variable) => format!("{variable}={text}: {hint}"),
        None => format!("--{option} {text}: {hint}"),
    })
}
