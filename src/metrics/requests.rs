//! Counts the requests of clients, by method and result.

#![warn(clippy::wildcard_enum_match_arm)]

use std::time::{Duration, Instant};

use super::{Counters, Histogram};
use crate::service::{Answer, Refusal, Request};

/// The results of a request: `ok`, or why it was refused.
const RESULTS: [&str; 6] = [
    "ok",
    "not_ready",
    "interrupted",
    "overloaded",
    "denied",
    "invalid",
];

const fn result(answer: &Result<Answer, Refusal>) -> &'static str {
    match answer {
        Ok(_) => "ok",
        Err(Refusal::NotReady | Refusal::NoCluster) => "not_ready",
        Err(Refusal::Interrupted | Refusal::Internal) => "interrupted",
        Err(Refusal::Overloaded(_) | Refusal::WindowFull) => "overloaded",
        Err(Refusal::Denied(_)) => "denied",
        Err(
            Refusal::UnknownSession
            | Refusal::GivenUp
            | Refusal::InvalidName(_)
            | Refusal::Owned
            | Refusal::Outdated(_)
            | Refusal::Overweight { .. }
            | Refusal::NoLease,
        ) => "invalid",
    }
}

/// The requests of clients.
#[derive(Debug)]
pub struct RequestMetrics(Vec<MethodMetrics>);

/// The requests of one method.
#[derive(Debug)]
pub struct MethodMetrics {
    /// Its name.
    pub method: &'static str,
    /// How many there were, by their result.
    pub results: Counters,
    /// How long they took. Empty for `poll` and `watch`, which wait on purpose.
    pub durations: Histogram,
}

impl Default for RequestMetrics {
    fn default() -> Self {
        let mut names = Request::METRICS.to_vec();
        names.dedup();
        let methods = names.into_iter().map(|method| MethodMetrics {
            method,
            results: Counters::new(&RESULTS),
            durations: Histogram::of_calls(),
        });
        Self(methods.collect())
    }
}

impl RequestMetrics {
    /// The metrics of each method.
    pub fn methods(&self) -> impl Iterator<Item = &MethodMetrics> {
        self.0.iter()
    }

    /// Begins to time a request.
    pub(crate) fn begin(&self, request: &Request) -> Timer<'_> {
        let method = request.metric();
        let found = self.0.iter().find(|it| it.method == method);
        Timer {
            method: found.expect("the table lists every method"),
            begun: Instant::now(),
        }
    }
}

/// A request in progress. Without an answer it does not count: its client has gone.
#[derive(Debug)]
pub(crate) struct Timer<'a> {
    method: &'a MethodMetrics,
    begun: Instant,
}

impl Timer<'_> {
    pub(crate) const fn method(&self) -> &'static str {
        self.method.method
    }

    pub(crate) const fn begun(&self) -> Instant {
        self.begun
    }

    /// Counts the answer. Returns how long it took; none if the request waits on purpose.
    pub(crate) fn end(self, answer: &Result<Answer, Refusal>) -> Option<Duration> {
        self.method.results.add(result(answer));
        if matches!(self.method.method, "poll" | "watch") {
            return None;
        }
        let duration = self.begun.elapsed();
        self.method.durations.record(duration);
        Some(duration)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::exchanges;

    #[test]
    fn every_request_and_answer_is_counted_by_its_method_and_result() {
        let metrics = RequestMetrics::default();
        let exchanges = exchanges(&"a".parse().expect("a name"));
        for (request, answer) in &exchanges {
            metrics.begin(request).end(&Ok(answer.clone()));
        }
        let count = |it: &MethodMetrics| it.results.iter().map(|(_, count)| count).sum::<u64>();
        assert!(metrics.methods().all(|it| count(it) > 0));
        let all = metrics.methods().map(count).sum::<u64>();
        assert_eq!(all, exchanges.len() as u64);
    }
}
