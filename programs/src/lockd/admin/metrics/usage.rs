//! Limits and quotas, and how much of each is used.

use std::collections::BTreeMap;
use std::fmt;

use super::labelled;
use super::output::{Output, Server};

/// How many identities have series of their own.
const MAX_IDENTITIES: usize = 200;

/// Both metrics come from one list, so every limit has a usage with the same labels and unit.
pub(super) fn limits(output: &mut Output<'_, '_>) -> fmt::Result {
    let help = "The limits of the server. Requests and connections beyond them are refused.";
    output.gauges("lockd_limit", help, |server| {
        let limits = resources(server).filter_map(|(name, _, limit)| Some((name, limit?)));
        labelled("resource", limits)
    })?;
    output.gauges("lockd_usage", "What counts against each limit.", |server| {
        let usage = resources(server).filter_map(|(name, used, _)| Some((name, used?)));
        labelled("resource", usage)
    })
}

/// The name, usage and limit of each resource.
fn resources(server: &Server) -> impl Iterator<Item = (&'static str, Option<u64>, Option<u64>)> {
    let status = server.status.as_ref();
    let usage = status.and_then(|status| status.usage);
    let [(_, connections), _] = server.connections;
    let resources = server.limits.map(|mut limits| {
        // In a pair, the smaller of the two servers' limits applies.
        if let Some(different) = status.and_then(|status| status.different_limits) {
            limits.clients = limits.clients.min(different.theirs.clients);
            limits.locks = limits.locks.min(different.theirs.locks);
        }
        [
            (
                "connections",
                Some(connections as u64),
                Some(limits.connections as u64),
            ),
            ("calls", usage.map(|it| it.calls), Some(limits.calls as u64)),
            ("sessions", usage.map(|it| it.clients), Some(limits.clients)),
            ("locks", usage.map(|it| it.locks), Some(limits.locks)),
            (
                "state_bytes",
                status.map(|it| it.state_bytes),
                status.and_then(|it| it.state_limit),
            ),
        ]
    });
    let budgets = server.budgets.iter();
    let budgets = budgets.map(|&(name, used, limit)| (name, Some(used as u64), Some(limit as u64)));
    resources.into_iter().flatten().chain(budgets)
}

/// What the clients of each identity of the access policy use, and what they may use.
pub(super) fn identities(output: &mut Output<'_, '_>) -> fmt::Result {
    let sample = |identity: &str, resource: &str, value: u64| {
        let labels = [("identity", identity), ("resource", resource)];
        let labels = labels.map(|(label, value)| (label, value.to_owned()));
        (labels.to_vec(), value as f64)
    };
    output.gauges(
        "lockd_identity_usage",
        "What the clients of an identity use. Only connections are those of this server alone.",
        |server| {
            let mut used = BTreeMap::<_, u64>::new();
            for (index, it) in server.usage.iter().enumerate() {
                let identity = if index < MAX_IDENTITIES {
                    &it.name
                } else {
                    "other"
                };
                *used.entry((identity, "connections")).or_default() += it.connections as u64;
                *used.entry((identity, "sessions")).or_default() += it.sessions;
                *used.entry((identity, "locks")).or_default() += it.locks;
            }
            let used = used.into_iter();
            used.map(|((identity, resource), used)| sample(identity, resource, used))
                .collect()
        },
    )?;
    output.gauges(
        "lockd_identity_quota",
        "What the clients of an identity may use.",
        |server| {
            let identities = server.usage.iter().take(MAX_IDENTITIES);
            let quotas = identities.flat_map(|it| {
                let quotas = [
                    ("connections", it.quotas.connections),
                    ("sessions", it.quotas.sessions),
                    ("locks", it.quotas.locks),
                ];
                let quotas = quotas.into_iter();
                quotas.filter_map(|(resource, quota)| {
                    Some(sample(&it.name, resource, quota?.get().into()))
                })
            });
            quotas.collect()
        },
    )
}
