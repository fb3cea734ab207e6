//! The promise that ordinary programs are served, whatever else their client does.

use std::collections::BTreeSet;
use std::fmt::{self, Display, Formatter};
use std::time::Duration;

use super::Finding;
use crate::controls::PROBE_INTERVAL;
use crate::history::{Attempt, Bystander, Client, Effect, History, Program, Sample, Span};
use crate::protocol::{LEASE, Outcome};
use crate::ways::Language;

/// A library may delay an exit by 1 s. The rest is for the scheduler.
pub(crate) const PROMPT_EXIT: Duration = Duration::from_secs(4);

/// The time within which the contract ends a try.
const PROMPT_TRY: Duration = Duration::from_secs(3);

/// A request may wait for a free lock twice as long as its slowest control, and this much more.
const SLACK: Duration = Duration::from_secs(1);

/// If a driver takes this long to begin a request, its process lacks processor time.
const DRIVER_LAG: Duration = Duration::from_millis(250);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Failure {
    /// The request was late, or ended without a lock that it could have had.
    Late,
    /// A try has got a held lock, or has called a free lock held.
    WrongAnswer,
    Unavailable,
    Lost,
    Unexpected,
}

/// How a bystander has fared.
#[derive(Debug, Clone, Default)]
pub(crate) struct Score {
    pub(crate) requests: usize,
    pub(crate) served: usize,
    pub(crate) failures: BTreeSet<Failure>,
    /// Whether the controls rule out that the machine has caused the failures.
    pub(crate) is_conclusive: bool,
    /// The mean time of a request, from the call to its return.
    pub(crate) latency: Duration,
    /// The same for the free lock that the test itself has taken meanwhile.
    pub(crate) control: Duration,
}

impl Display for Score {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} served", self.served, self.requests)?;
        self.failures
            .iter()
            .try_for_each(|it| write!(f, ", {it:?}"))?;
        let latency = self.latency.as_millis();
        let control = self.control.as_millis();
        write!(f, ", {latency} ms (control {control} ms)")
    }
}

/// All requests of a bystander are served, in at least one of its samples.
pub(super) fn served(history: &History) -> Vec<Finding> {
    let finding = |it: &Bystander| {
        let last = it.samples.last()?;
        let fails = |attempt: &&Attempt| failure(history, it.program, last, attempt).is_some();
        let example: Vec<_> = history
            .select(&last.requests)
            .filter(fails)
            .take(1)
            .collect();
        let scores: Vec<_> = scores(history, it).map(|it| it.to_string()).collect();
        let finding = Finding::new("served", format!("{it}: {}", scores.join("; ")), &example);
        Some(finding.inconclusive_if(!score(history, it).is_conclusive))
    };
    let failed = history
        .bystanders
        .iter()
        .filter(|it| !is_served(history, it));
    failed.filter_map(finding).collect()
}

pub(crate) fn is_served(history: &History, it: &Bystander) -> bool {
    scores(history, it).any(|it| it.failures.is_empty())
}

/// Returns the score of the best sample. It is conclusive if most samples are.
pub(crate) fn score(history: &History, it: &Bystander) -> Score {
    let conclusive = scores(history, it).filter(|it| it.is_conclusive).count();
    let best = scores(history, it).max_by_key(|it| it.served);
    Score {
        is_conclusive: 2 * conclusive > it.samples.len(),
        ..best.unwrap_or_default()
    }
}

fn scores(history: &History, it: &Bystander) -> impl Iterator<Item = Score> {
    it.samples.iter().map(|sample| match it.program {
        Program::Exit => score_exit(history, it.client, sample.span),
        program => score_requests(history, program, sample),
    })
}

fn score_exit(history: &History, client: Client, span: Span) -> Score {
    // A blocking job in Rust and a cancelled task in Python wait for a server for up to a lease.
    let may_wait =
        client.language != Language::Node && history.has(Effect::Disconnected(client), span);
    let is_late = span.length() > PROMPT_EXIT + if may_wait { LEASE } else { Duration::ZERO };
    Score {
        requests: 1,
        served: usize::from(!is_late),
        failures: is_late.then_some(Failure::Late).into_iter().collect(),
        is_conclusive: !history.has_machine_stalled(span),
        latency: span.length(),
        control: mean_cycle(history, span),
    }
}

fn score_requests(history: &History, program: Program, sample: &Sample) -> Score {
    let requests = || history.select(&sample.requests);
    let failures = || requests().filter_map(|it| failure(history, program, sample, it));
    let calls = requests().map(|it| Span::new(it.asked, it.finished.unwrap_or(sample.span.to)));
    Score {
        requests: sample.requests.len(),
        served: sample.requests.len() - failures().count(),
        failures: failures().collect(),
        is_conclusive: has_control(history, program, sample),
        latency: mean(calls),
        control: mean_cycle(history, sample.span),
    }
}

fn failure(history: &History, program: Program, sample: &Sample, it: &Attempt) -> Option<Failure> {
    let mut holders = history.select(&sample.holders);
    let holder = holders.find(|holder| holder.request.names == it.request.names);
    match (&it.outcome, program) {
        (Some(Outcome::Done | Outcome::Busy), Program::Tries) => {
            let wrong = (it.is_done() == holder.is_some()).then_some(Failure::WrongAnswer);
            (wait(it) >= PROMPT_TRY).then_some(Failure::Late).or(wrong)
        }
        (Some(Outcome::Done), _) => {
            // Without controls, the time limit is the only bound.
            let slowest = history.select(&sample.controls).map(wait).max()?;
            let free = holder
                .map_or(Some(it.asked), |it| it.finished)?
                .max(it.asked);
            (it.began? > free + 2 * slowest + SLACK).then_some(Failure::Late)
        }
        (Some(Outcome::Busy | Outcome::GaveUp) | None, _) => Some(Failure::Late),
        (Some(Outcome::Unavailable(_)), _) => Some(Failure::Unavailable),
        (Some(Outcome::Lost(_)), _) => Some(Failure::Lost),
        (Some(_), _) => Some(Failure::Unexpected),
    }
}

/// Whether the controls show that the requests of a sample could have been served.
fn has_control(history: &History, program: Program, sample: &Sample) -> bool {
    let requests = || history.select(&sample.requests);
    let mut controls = history.select(&sample.controls);
    let is_calm = !history.was_interrupted(sample.span)
        && requests().all(|it| it.asked < it.submitted + DRIVER_LAG);
    match program {
        // Readers of distinct names pass through the same queues, so they are a control even on a
        // machine that the client's own load saturates.
        Program::Readers | Program::SharedHandlers => {
            is_calm || controls.all(|it| it.is_done() && 2 * wait(it) + SLACK < limit(it))
        }
        Program::Waiters => {
            let is_freed = |(waiter, holder): (&Attempt, &Attempt)| {
                let deadline = waiter.asked + limit(waiter);
                holder.finished.is_some_and(|it| it + SLACK <= deadline)
            };
            is_calm
                && requests()
                    .zip(history.select(&sample.holders))
                    .all(is_freed)
        }
        // A try passes through the same queue as the client's other requests.
        Program::Tries => is_calm && controls.all(|it| wait(it) < SLACK),
        Program::Handlers | Program::Exit => is_calm,
    }
}

fn wait(it: &Attempt) -> Duration {
    Span::new(it.asked, it.began.or(it.finished).unwrap_or_default()).length()
}

fn limit(it: &Attempt) -> Duration {
    it.request
        .wait_ms
        .map_or(Duration::MAX, Duration::from_millis)
}

fn mean_cycle(history: &History, span: Span) -> Duration {
    // A short span can lie between two cycles.
    let span = span.and_before(PROBE_INTERVAL);
    let cycles = history.controls.cycles.iter().copied();
    mean(cycles.filter(|it| it.overlaps(span)))
}

fn mean(spans: impl Iterator<Item = Span>) -> Duration {
    let (sum, count) = spans.fold((Duration::ZERO, 0), |(sum, count), it| {
        (sum + it.length(), count + 1)
    });
    sum.checked_div(count).unwrap_or_default()
}
