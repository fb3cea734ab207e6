//! Fetches the names of locks, jobs and members from the servers, for shell completion.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::timeout;

use super::word_kind::Candidate;
use crate::cluster::Cluster;
use crate::escape::escaped;
use crate::lockc::members::for_leader;
use lockservice::clerk::ClerkBuilder;
use lockservice::inspect::LockInfo;
use lockservice::internals::record::split;
use lockservice::internals::service::{Records, Search};

/// The most names that are offered: more than a person reads.
const MAX_NAMES: usize = 1_000;

/// Returns the printable names of locks that begin with `prefix`, as far as they are found in this
/// time, in their order. Empty if no server answers.
pub(super) async fn names(cluster: &Cluster, prefix: &str, within: Duration) -> Vec<String> {
    let mut locks = Vec::new();
    let builder = cluster.clerk().timeout(within);
    // After a timeout, the locks that were found so far are still offered.
    let _ = timeout(within, find(builder, prefix, &mut locks)).await;
    let names = locks.iter().map(|lock| lock.name.as_str());
    let names = names.filter(|name| is_printable(name)).map(str::to_owned);
    let mut names: Vec<_> = names.take(MAX_NAMES).collect();
    names.sort();
    names.dedup();
    names
}

/// Returns the jobs whose records are among the [`names`].
pub(super) async fn jobs(cluster: &Cluster, prefix: &str, within: Duration) -> BTreeSet<String> {
    let job = |name: String| Some(split(&name.parse().ok()?)?.0.to_owned());
    let names = names(cluster, prefix, within).await;
    names.into_iter().filter_map(job).collect()
}

/// Returns the ids of the members, with their addresses as help. Empty if no leader answers.
pub(super) async fn members(cluster: &Cluster, within: Duration) -> Vec<Candidate> {
    let members = for_leader(cluster, within).list().await;
    let candidates = members.into_iter().flatten().map(|it| Candidate {
        word: it.member.to_string(),
        help: Some(escaped(&it.address.to_string()).to_string()),
    });
    candidates.collect()
}

/// Collects the locks whose names begin with `prefix`. Ignores errors, as nobody would read them.
async fn find(builder: ClerkBuilder, prefix: &str, locks: &mut Vec<LockInfo>) {
    if let Ok(clerk) = builder.connect().await {
        let _ = clerk
            .find_locks(Search::new(prefix, Records::All), MAX_NAMES, locks)
            .await;
        clerk.close().await;
    }
}

/// Whether a terminal shows the name unchanged, on one line.
fn is_printable(name: &str) -> bool {
    escaped(name).to_string() == name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_act_on_a_terminal_are_not_offered() {
        for (name, expected) in [
            ("jobs/nightly", true),
            ("it's \"a\" $name", true),
            ("straße", true),
            ("a\nb", false),
            ("a\tb", false),
            ("\u{1b}[31m", false),
            ("a\u{202e}b", false),
        ] {
            assert_eq!(is_printable(name), expected, "{name:?}");
        }
    }
}
