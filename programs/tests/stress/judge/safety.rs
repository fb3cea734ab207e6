//! The promises that relate attempts to each other: exclusive, once, and in order.

use super::circumstances::Health;
use super::{Finding, grouped};
use crate::history::{Attempt, Effect, History, Span};
use crate::protocol::{Conduct, LEASE, Outcome, Time};
use crate::ways::Way;

/// No work begins while conflicting work is still assured of its lock, and tokens rise.
pub(super) fn exclusive(history: &History) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (name, mut holders) in grouped(history, |it| it.grants.iter().map(|it| &it.name)) {
        holders.retain(|it| it.held.is_some() && history.first_break(it).is_none());
        let check = |first, second| check_succession(history, name, first, second);
        findings.extend(check_conflicts(&holders, check));
    }
    findings
}

fn check_succession(
    history: &History,
    name: &str,
    first: &Attempt,
    second: &Attempt,
) -> Option<Finding> {
    let token = |it: &Attempt| Some(it.grants.iter().find(|it| it.name == name)?.token);
    let what = if second.began < first.held {
        "two holders worked at once, and neither was told"
    } else if token(second) < token(first) {
        "a later holder had a lower token"
    } else if token(second) == token(first) && !may_pass_on(first, second) {
        "two holders had the same token"
    } else {
        return None;
    };
    let span = Span::new(second.began?, second.began?).and_before(LEASE);
    let commands: Vec<_> = [first, second]
        .into_iter()
        .filter(|it| it.is_command())
        .collect();
    let is_exempt = history.has_lost_state_of(first, span)
        || history.has_lost_state_of(second, span)
        || commands
            .iter()
            .any(|it| history.has(Effect::Suspended(it.client), span));
    let depends_on_time = history.is_pair || !commands.is_empty();
    let finding = Finding::new("exclusive", what, &[first, second]);
    (!is_exempt)
        .then(|| finding.inconclusive_if(depends_on_time && history.has_machine_stalled(span)))
}

/// A mutex passes its grant on, unless it knows that the work was cut short.
fn may_pass_on(first: &Attempt, second: &Attempt) -> bool {
    let request = &first.request;
    let has_panicked = request.conduct == Conduct::Panic && request.cancel_ms.is_none();
    let is_orderly = match request.way {
        Way::Mutex => !has_panicked,
        Way::MutexClosure => first.has_succeeded,
        _ => false,
    };
    is_orderly && first.client == second.client && second.request.way.is_mutex()
}

/// A job does not begin after its success, and is not skipped without one.
pub(super) fn once(history: &History) -> Vec<Finding> {
    let jobs = grouped(history, |Attempt { request, .. }| {
        request
            .way
            .is_job()
            .then_some((&request.names, &request.key))
    });
    let mut findings = Vec::new();
    for candidates in jobs.values() {
        for (index, it) in candidates.iter().enumerate() {
            let is_earlier_success = |run: &&Attempt| run.has_succeeded && run.ended <= it.finished;
            if it.outcome == Some(Outcome::Skipped) && !candidates.iter().any(is_earlier_success) {
                findings.push(Finding::new(
                    "once",
                    "a job was skipped before any success",
                    &[it],
                ));
            }
            // Work that was never assured of its lock is skipped, because its grant may have come
            // long before the work began.
            let next = candidates[index + 1..].iter().find(|it| it.held.is_some());
            findings.extend(next.and_then(|next| check_repetition(history, it, next)));
        }
    }
    findings
}

fn check_repetition(history: &History, first: &Attempt, second: &Attempt) -> Option<Finding> {
    let span = Span::new(first.ended?, second.began?);
    let health = history.health(first, span);
    // SIGTERM may reach `lockc` between the work's last check and the command's exit. `lockc` then
    // records nothing, and tells its caller so by dying of the signal.
    let was_stopped = first.is_cancelled_command() && first.outcome == Some(Outcome::GaveUp);
    let had_to_record = first.has_succeeded
        && !first.was_told
        && !was_stopped
        && !first.is_lost()
        && first.outcome != Some(Outcome::Killed)
        && !history.has(Effect::Suspended(first.client), span)
        // An `at_most` limit may have expired just after the work last checked its lock.
        && first.request.at_most_ms.is_none()
        && health != Health::Exempt;
    let is_exempt = history.has_lost_state_of(first, span.and_before(LEASE))
        || history.has_lost_state_of(second, span.and_before(LEASE))
        || history.first_break(first).is_some()
        || history.first_break(second).is_some();
    let finding = Finding::new(
        "once",
        "a job ran again after its success",
        &[first, second],
    );
    let finding = finding.inconclusive_if(!first.is_done() && health == Health::Unknown);
    ((first.is_done() || had_to_record) && !is_exempt).then_some(finding)
}

/// Conflicting requests of one client for one name are served in the order in which it made them.
pub(super) fn in_order(history: &History) -> Vec<Finding> {
    let queues = grouped(history, |it| {
        let way = it.request.way;
        let has_order = way.is_plain() && !it.is_command() && it.held.is_some();
        // A mutex has a local queue of its own, so its requests are ordered separately.
        has_order.then_some((it.client.index, &it.request.names, way.is_mutex()))
    });
    let check = |first, second| check_order(history, first, second);
    queues
        .values()
        .flat_map(|served| check_conflicts(served, check))
        .collect()
}

fn check_order(history: &History, first: &Attempt, second: &Attempt) -> Option<Finding> {
    if first.asked <= second.asked || history.first_break(second).is_some() {
        return None;
    }
    // A request that has to be retried loses its place in the order.
    let span = Span::new(second.asked, first.began?).and_before(LEASE);
    let is_exempt = history.is_disturbed(first.client, span)
        || has_unreported_break(history, second, first.began?);
    let finding = Finding::new(
        "in order",
        "a request overtook an earlier one",
        &[first, second],
    );
    (!is_exempt).then(|| finding.inconclusive_if(history.has_service_stalled(span)))
}

/// Whether a grant of the `waiter`'s lock was broken `before` that time, and no program has seen
/// that grant. It may have been the waiter's, whose client has then queued it again.
fn has_unreported_break(history: &History, waiter: &Attempt, before: Time) -> bool {
    let is_reported = |grant| history.attempts.iter().any(|it| it.grants.contains(grant));
    history.disturbances.iter().any(|it| {
        it.span.overlaps(Span::new(waiter.asked, before))
            && matches!(&it.effect, Effect::Broken(grant)
                if waiter.request.names.contains(&grant.name) && !is_reported(grant))
    })
}

/// Checks each holder against the conflicting ones before it, back to the last exclusive one.
fn check_conflicts<'a>(
    holders: &[&'a Attempt],
    check: impl Fn(&'a Attempt, &'a Attempt) -> Option<Finding>,
) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut last_exclusive = 0;
    for (index, second) in holders.iter().enumerate() {
        let earlier = holders[last_exclusive..index].iter();
        let mut conflicting = earlier.filter(|it| !(it.request.shared && second.request.shared));
        findings.extend(conflicting.find_map(|first| check(first, second)));
        if !second.request.shared {
            last_exclusive = index;
        }
    }
    findings
}
