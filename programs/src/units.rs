//! Warns of durations that are valid, but probably have the wrong unit.
//!
//! cron mails whatever a job writes to stderr, so a value that a user may well mean gets no
//! warning. Neither does one whose unit is spelled out, such as `1month` or `500s`.

use std::time::Duration;

use crate::environment::Setting;
use lockservice::settings::{MONTHS_HINT, abbreviates_months, span};

/// What the help calls the values that may be durations.
pub(super) const DURATION_NAMES: [&str; 4] = ["DURATION", "PERIOD", "SECS", "TIME"];

/// The options whose usual values are a second or less, so that users think in milliseconds.
const SHORT_DURATIONS: [&str; 2] = ["peer-timeout", "slow"];

/// The least bare number that is more plausible as milliseconds for those options.
const LEAST_MILLISECONDS: u64 = 100;

/// The longest `--within` that is plausible in months: `14M` suits a yearly job, and `15M` is
/// rather a quarter of an hour.
const LONGEST_WITHIN: Duration = Duration::from_hours(14 * 31 * 24);

/// Returns a warning for each setting whose unit is probably a mistake.
pub(super) fn warnings(settings: &[Setting]) -> impl Iterator<Item = String> {
    settings.iter().filter_map(warning)
}

fn warning(setting: &Setting) -> Option<String> {
    let option = setting.option.as_str();
    let text = setting.text.trim();
    let is_duration = |name: &&str| setting.value_name.starts_with(name);
    if !DURATION_NAMES.iter().any(is_duration) {
        return None;
    }
    let hint = if has_months(text) && !may_mean_months(option, text) {
        MONTHS_HINT.to_owned()
    } else if SHORT_DURATIONS.contains(&option) && text.parse::<u64>().ok()? >= LEAST_MILLISECONDS {
        format!("a number without a unit means seconds; write {text}ms or {text}s")
    } else {
        return None;
    };
    Some(match &setting.variable {
        Some(variable) => format!("{variable}={text}: {hint}"),
        None => format!("--{option} {text}: {hint}"),
    })
}

/// Whether `text` is a duration or an offset with the unit `M`.
pub(super) fn has_months(text: &str) -> bool {
    abbreviates_months(text.trim_start_matches(['+', '-']))
}

fn may_mean_months(option: &str, text: &str) -> bool {
    match option {
        "remember" => true,
        // A negative offset makes up for a missed run, which may be that of a monthly job.
        "at" => text.starts_with('-'),
        "within" => span(text).is_ok_and(|age| age <= LONGEST_WITHIN),
        _ => false,
    }
}
