//! Checks a history against the promises. It has no clock and no I/O.
//!
//! What looks like a broken promise is one of three things. If a disturbance exempts it, it is
//! nothing. If it depends on time, and a control was late too, it is *inconclusive*. Otherwise it
//! is a violation.

pub(crate) mod bystanders;
mod circumstances;
mod holding;
mod liveness;
pub(crate) mod regressions;
mod safety;
pub(crate) mod tests;

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};

pub(crate) use self::liveness::is_steady;
use crate::history::{Attempt, History};

/// From the best to the worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Ruling {
    Passed,
    NoVerdict,
    Failed,
}

#[derive(Debug)]
pub(crate) struct Finding {
    pub(crate) promise: &'static str,
    pub(crate) is_conclusive: bool,
    what: String,
    evidence: Vec<Attempt>,
}

impl Finding {
    fn new(promise: &'static str, what: impl Into<String>, evidence: &[&Attempt]) -> Self {
        Self {
            promise,
            is_conclusive: true,
            what: what.into(),
            evidence: evidence.iter().copied().cloned().collect(),
        }
    }

    const fn inconclusive_if(mut self, has_control_failed: bool) -> Self {
        self.is_conclusive = !has_control_failed;
        self
    }
}

impl Display for Finding {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let kind = if self.is_conclusive {
            "broken promise"
        } else {
            "no verdict on"
        };
        write!(f, "{kind} `{}`: {}", self.promise, self.what)?;
        self.evidence
            .iter()
            .try_for_each(|it| write!(f, "\n    {it}"))
    }
}

pub(crate) fn examine(history: &History) -> Vec<Finding> {
    let of_all = [
        safety::exclusive,
        safety::once,
        safety::in_order,
        holding::freed,
        holding::nothing_left,
        liveness::steady,
        bystanders::served,
    ];
    let of_each = [
        holding::kept,
        holding::told,
        liveness::on_time,
        liveness::answered,
    ];
    let mut findings: Vec<_> = of_all.iter().flat_map(|rule| rule(history)).collect();
    for rule in of_each {
        findings.extend(history.attempts.iter().filter_map(|it| rule(history, it)));
    }
    findings
}

pub(crate) fn rule(findings: &[Finding]) -> Ruling {
    if findings.is_empty() {
        Ruling::Passed
    } else if findings.iter().any(|it| it.is_conclusive) {
        Ruling::Failed
    } else {
        Ruling::NoVerdict
    }
}

/// Groups the attempts by each of their keys, in the order in which their work began.
fn grouped<'a, K: Ord, I: IntoIterator<Item = K>>(
    history: &'a History,
    keys: impl Fn(&'a Attempt) -> I,
) -> BTreeMap<K, Vec<&'a Attempt>> {
    let mut attempts: Vec<_> = history.attempts.iter().collect();
    attempts.sort_by_key(|it| it.began);
    let mut groups: BTreeMap<K, Vec<_>> = BTreeMap::new();
    for attempt in attempts {
        for key in keys(attempt) {
            groups.entry(key).or_default().push(attempt);
        }
    }
    groups
}
