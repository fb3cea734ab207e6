//! The promises on how a grant ends: kept, told, and freed.

use std::time::Duration;

use super::circumstances::Health;
use super::{Finding, grouped};
use crate::history::{Attempt, History, Span};
use crate::protocol::{Conduct, LEASE, Outcome, Time};

/// How long something may take that is promised "at once".
const PROMPTLY: Duration = Duration::from_secs(4);

/// The time that work gets to stop after `at_most`. `lockc` has the longest such grace period.
const GRACE: Duration = Duration::from_secs(2);

/// A healthy holder never loses its lock, whatever other requests its program makes.
pub(super) fn kept(history: &History, it: &Attempt) -> Option<Finding> {
    // A command's signal does not prove a loss: the command gets the same signal when its `lockc`
    // is cancelled or killed.
    let has_lost = it.is_lost() || (it.was_told && !it.is_command());
    if !has_lost || history.first_break(it).is_some() {
        return None;
    }
    let was_told_of_loss = it.was_told && !it.is_cancelled_command();
    let noticed = if was_told_of_loss {
        it.ended
    } else {
        it.finished
    }?;
    if at_most(it).is_some_and(|limit| noticed >= it.asked + limit) {
        return None;
    }
    let health = history.health(it, Span::new(it.held.or(it.began)?, noticed));
    let finding = Finding::new("kept", "a healthy holder lost its lock", &[it]);
    (health != Health::Exempt).then(|| finding.inconclusive_if(health == Health::Unknown))
}

/// A loss reaches the work, and is never reported as a success.
pub(super) fn told(history: &History, it: &Attempt) -> Option<Finding> {
    let finding = |what| Finding::new("told", what, &[it]);
    if it.was_told && it.is_done() && !it.is_cancelled_command() {
        return Some(finding("a loss was reported as a success"));
    }
    let held = it.held?;
    if !it.is_command() && limit_of(it).is_some_and(|limit| held > limit) {
        return Some(finding("a holder was assured of its lock beyond `at_most`"));
    }
    let (what, span) = match history.first_break(it) {
        Some(broken) if held > broken.to + LEASE + PROMPTLY => {
            ("a break went unnoticed", Span::new(broken.to, held))
        }
        _ if it.was_told => (
            "a loss did not interrupt the work",
            Span::new(held, it.ended?),
        ),
        _ => return None,
    };
    let is_late = span.length() > PROMPTLY && !history.is_unresponsive(it.client, span);
    is_late.then(|| finding(what).inconclusive_if(history.has_machine_stalled(span)))
}

/// The servers do not list a grant that its program has given up, or has held beyond its limit.
pub(super) fn freed(history: &History) -> Vec<Finding> {
    let holders = grouped(history, |it| &it.grants);
    let listed = history.listed.iter();
    listed
        .filter_map(|(grant, listed)| check_freed(history, holders.get(grant)?.last()?, *listed))
        .collect()
}

fn check_freed(history: &History, it: &Attempt, listed: Time) -> Option<Finding> {
    let hangs = it.request.conduct == Conduct::Hang;
    let due = if hangs {
        limit_of(it)? + GRACE
    } else {
        it.ended?
    };
    let span = Span::new(due, listed);
    // One undisturbed period is enough for a client to release its lock, so only the last period
    // before the listing can exempt the client.
    let last = Span::new(listed, listed).and_before(PROMPTLY);
    let is_exempt = it.outcome == Some(Outcome::Killed)
        // After a release has failed permanently, the lock stays held until its lease expires.
        || history.is_disturbed(it.client, last.and_before(LEASE))
        || (!hangs && history.is_unresponsive(it.client, last));
    (span.length() > PROMPTLY && !is_exempt).then(|| {
        let finding = Finding::new("freed", format!("a lock was still held from {span}"), &[it]);
        finding.inconclusive_if(history.has_service_stalled(last.and_before(LEASE)))
    })
}

/// At the end, no lock, waiter or session is left, although the clients still run.
pub(super) fn nothing_left(history: &History) -> Vec<Finding> {
    let last = Span::new(history.end, history.end).and_before(LEASE);
    let finding = |it| Finding::new("freed", format!("left at the end: {it}"), &[]);
    let findings = history.leftovers.iter().map(finding);
    findings
        .map(|it| it.inconclusive_if(history.has_service_stalled(last)))
        .collect()
}

fn at_most(it: &Attempt) -> Option<Duration> {
    it.request.at_most_ms.map(Duration::from_millis)
}

/// The latest time at which `at_most` can end, as the grant precedes the work.
fn limit_of(it: &Attempt) -> Option<Time> {
    Some(it.began? + at_most(it)?)
}
