//! Decides whether a bystander is worse with today's client than with that of a release.

use std::time::Duration;

use super::Ruling;
use super::bystanders::Score;
use crate::history::Program;

/// What a caller does between two requests. Without it, a few milliseconds would halve a rate.
const THINK_TIME: Duration = Duration::from_millis(100);

/// Today's control may take 50 % longer than the release's, and this much more.
const CONTROL_SLACK: Duration = Duration::from_millis(5);

/// A bystander is worse if it fails in a way that it did not, or completes less than half as much.
pub(crate) fn compare(program: Program, release: &Score, today: &Score) -> Ruling {
    let fails_anew = !today.failures.is_subset(&release.failures);
    // A program exits once, so that has no rate.
    let is_slower = program != Program::Exit && 2.0 * rate(today) < rate(release);
    let is_comparable = today.control <= release.control * 3 / 2 + CONTROL_SLACK;
    // If the machine has caused the release's failure, that does not excuse today's.
    let is_excused = today.failures.is_empty() || release.is_conclusive;
    if today.is_conclusive && (fails_anew || (is_slower && is_comparable)) {
        Ruling::Failed
    } else if fails_anew || is_slower || !is_excused {
        Ruling::NoVerdict
    } else {
        Ruling::Passed
    }
}

/// Rules on repeated comparisons: one pass is enough, and a failure needs the majority.
pub(crate) fn combine(rulings: &[Ruling]) -> Ruling {
    let failed = rulings.iter().filter(|it| **it == Ruling::Failed).count();
    if rulings.contains(&Ruling::Passed) {
        Ruling::Passed
    } else if 2 * failed > rulings.len() {
        Ruling::Failed
    } else {
        Ruling::NoVerdict
    }
}

/// The requests that the callers would complete in a second if they kept asking.
fn rate(score: &Score) -> f64 {
    score.served as f64 / (score.latency + THINK_TIME).as_secs_f64()
}
