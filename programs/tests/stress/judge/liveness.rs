//! The promises that requests end, and that work gets done: on time, and steady.

use std::time::Duration;

use super::Finding;
use crate::history::{Attempt, Comparison, Effect, History, Round, Span};
use crate::protocol::{LEASE, Outcome};
use crate::ways::{Language, Way};

/// The 3 s by which a request may exceed its time limit, and 2 s for the scheduler.
const OVERRUN: Duration = Duration::from_secs(5);

/// Half of a smaller count says nothing about a rate.
const MIN_BASELINE: usize = 6;

/// If the control needs longer for a cycle, the rates are limited by the machine, not by the
/// client.
const MAX_MEAN_CYCLE: Duration = Duration::from_millis(50);

/// A wait ends soon after its time limit, whatever the servers and the network do.
pub(super) fn on_time(history: &History, it: &Attempt) -> Option<Finding> {
    let limit = time_limit(it)?;
    // Only a refusal counts as the end of a wait without work, because a command can be granted its
    // lock and be terminated before it reports anything.
    let was_refused = matches!(
        it.outcome,
        Some(Outcome::Busy | Outcome::Skipped | Outcome::Unavailable(_))
    );
    let refused = it.finished.filter(|_| was_refused);
    let span = Span::new(it.asked, it.began.or(refused)?);
    let is_exempt = history.is_unresponsive(it.client, span) || is_exception(history, it, span);
    (span.length() > limit + OVERRUN && !is_exempt).then(|| {
        let finding = Finding::new("on time", "a wait outlasted its time limit", &[it]);
        finding.inconclusive_if(history.has_machine_stalled(span))
    })
}

fn time_limit(it: &Attempt) -> Option<Duration> {
    let limit = match (it.client.language, it.request.wait_ms?) {
        // `ifAvailable` is no time limit, so Node's driver gives a try that of its cancellation.
        (Language::Node, 0) => it.request.cancel_ms.unwrap_or(0),
        (_, limit) => limit,
    };
    Some(Duration::from_millis(limit))
}

/// Whether the request has waited for something that its time limit does not cover.
fn is_exception(history: &History, it: &Attempt, span: Span) -> bool {
    match it.client.language {
        // Resuming a ticket is a second call, which the time limit does not cover.
        _ if it.request.way == Way::Ticket => true,
        // `--wait` limits only the time in the queue, and each call has its own `--timeout`.
        Language::Lockc => history.is_disturbed(it.client, span),
        // `timeout=0` expires only if the servers are silent, and servers with slow disks still
        // answer reads.
        Language::Python => it.request.wait_ms == Some(0) && history.has(Effect::Degraded, span),
        Language::Rust | Language::Node => false,
    }
}

/// Each request ends, with a result that the manual names.
pub(super) fn answered(history: &History, it: &Attempt) -> Option<Finding> {
    match it.outcome {
        Some(Outcome::Unexpected(_)) => Some(Finding::new("steady", "an unexpected error", &[it])),
        Some(_) => None,
        None => {
            let last = Span::new(history.end, history.end).and_before(LEASE);
            let finding = Finding::new("steady", "a request never ended", &[it]);
            Some(finding.inconclusive_if(history.has_service_stalled(last)))
        }
    }
}

/// A client completes half as much as its baseline, in at least one round of each comparison.
pub(super) fn steady(history: &History) -> Vec<Finding> {
    let comparisons = history.comparisons.iter();
    let failed = comparisons.filter(|it| !it.rounds.iter().any(is_steady));
    let finding = |Comparison { what, rounds }: &Comparison| {
        let counts = rounds
            .iter()
            .map(|it| format!("{} of {}", it.completed, it.baseline));
        let what = format!("{what} completed {}", counts.collect::<Vec<_>>().join(", "));
        let valid = rounds.iter().filter(|it| is_valid(history, it)).count();
        Finding::new("steady", what, &[]).inconclusive_if(2 * valid <= rounds.len())
    };
    failed.map(finding).collect()
}

pub(crate) const fn is_steady(round: &Round) -> bool {
    round.baseline >= MIN_BASELINE && 2 * round.completed >= round.baseline
}

fn is_valid(history: &History, round: &Round) -> bool {
    let cycles = history
        .controls
        .cycles
        .iter()
        .filter(|it| it.overlaps(round.span));
    let taken: Duration = cycles.clone().map(|it| it.length()).sum();
    let allowed: Duration = cycles.map(|_| MAX_MEAN_CYCLE).sum();
    round.baseline >= MIN_BASELINE && taken < allowed && !history.has_machine_stalled(round.span)
}
