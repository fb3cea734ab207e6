//! Each rule finds a broken promise in a small history, and stops at its bound and its exemptions.
//!
//! Times are in milliseconds.

use std::time::Duration;

use libtest_mimic::Trial;

use super::{Ruling, examine, rule};
use crate::history::{
    Attempt, Client, Comparison, Disturbance, Effect, Grant, History, Round, Span,
};
use crate::protocol::{Conduct, Outcome, Request};
use crate::ways::{Language, Way};

const ONE: Client = Client {
    index: 1,
    language: Language::Rust,
};
const OTHER: Client = Client {
    index: 2,
    language: Language::Node,
};
const COMMAND: Client = Client {
    index: 3,
    language: Language::Lockc,
};

/// Lists tests by name, as `#[test]` needs the harness that this executable replaces.
macro_rules! trials {
    ($($test:ident,)+) => {
        vec![$(Trial::test(concat!("judge::", stringify!($test)), || {
            $test();
            Ok(())
        })),+]
    };
}

// It follows the macro, which it uses.
mod bystanders;

pub(crate) fn all() -> Vec<Trial> {
    let mut tests = trials![
        work_overlaps_only_after_a_break_or_a_loss_of_state,
        a_stall_explains_an_overlap_only_of_a_command_or_on_a_pair,
        readers_overlap_each_other_but_no_writer,
        tokens_rise_unless_a_mutex_passes_on_after_orderly_work,
        a_job_runs_again_only_if_its_success_could_not_be_recorded,
        a_job_is_skipped_only_after_a_success,
        a_request_does_not_overtake_one_of_its_own_client,
        a_holder_survives_a_short_outage_and_any_load_of_its_own,
        a_loss_has_no_verdict_if_the_control_fails_without_a_fault,
        a_loss_reaches_the_work_and_its_caller,
        a_limit_ends_a_grant_neither_early_nor_late,
        a_grant_is_not_listed_long_after_its_work,
        nothing_remains_at_the_end,
        a_wait_ends_on_time_even_without_servers,
        short_delays_of_a_control_add_up,
        a_rate_must_be_half_of_a_valid_baseline_in_one_round,
    ];
    tests.extend(bystanders::all());
    tests
}

fn work_overlaps_only_after_a_break_or_a_loss_of_state() {
    let overlap = || history([work(ONE, 1, 0, 200), work(OTHER, 2, 199, 300)]);
    overlap().breaks("exclusive");
    overlap()
        .with(Effect::Suspended(ONE), 0, 300)
        .breaks("exclusive");
    overlap().with(Effect::Broken(grant(1)), 100, 110).passes();
    overlap().with(Effect::StateLost, 100, 110).passes();
    history([work(ONE, 1, 200, 400), work(OTHER, 2, 399, 500)])
        .with(Effect::StateLost, 100, 110)
        .breaks("exclusive");
    history([work(ONE, 1, 0, 200), work(OTHER, 2, 200, 300)]).passes();
}

fn a_stall_explains_an_overlap_only_of_a_command_or_on_a_pair() {
    let overlap = |first| history([work(first, 1, 0, 3_000), work(OTHER, 2, 2_000, 4_000)]);
    overlap(ONE).stalled(0, 1_000).breaks("exclusive");
    History {
        is_pair: true,
        ..overlap(ONE)
    }
    .stalled(0, 1_000)
    .has_no_verdict();
    overlap(COMMAND).stalled(0, 1_000).has_no_verdict();
    overlap(COMMAND).stalled(0, 999).breaks("exclusive");
    overlap(COMMAND)
        .with(Effect::Suspended(COMMAND), 0, 3_000)
        .passes();
}

fn readers_overlap_each_other_but_no_writer() {
    let long = || work(ONE, 1, 0, 500).asking(|it| it.shared = true);
    let short = || work(OTHER, 2, 100, 200).asking(|it| it.shared = true);
    history([long(), short()]).passes();
    history([long(), short(), work(OTHER, 3, 300, 400)]).breaks("exclusive");
}

fn tokens_rise_unless_a_mutex_passes_on_after_orderly_work() {
    history([work(ONE, 2, 0, 1), work(ONE, 1, 2, 3)]).breaks("exclusive");
    let next = || work(ONE, 1, 2, 3).asking(|it| it.way = Way::Mutex);
    let first = |way| work(ONE, 1, 0, 1).asking(|it| it.way = way);
    history([first(Way::Guard), next()]).breaks("exclusive");
    history([first(Way::MutexClosure), next()]).passes();
    history([first(Way::MutexClosure).cut_short(), next()]).breaks("exclusive");
    history([first(Way::Mutex).cut_short(), next()]).passes();
    let panicked = first(Way::Mutex).asking(|it| it.conduct = Conduct::Panic);
    history([panicked.cut_short(), next()]).breaks("exclusive");
}

fn a_job_runs_again_only_if_its_success_could_not_be_recorded() {
    let first = || work(ONE, 1, 0, 100).asking(|it| it.way = Way::Once);
    let second = || work(OTHER, 2, 20_000, 20_100).asking(|it| it.way = Way::Once);
    let twice = |outcome| history([first().ending(outcome), second()]);
    twice(Outcome::Done)
        .with(Effect::Disconnected(ONE), 100, 15_000)
        .breaks("once");
    twice(Outcome::Done)
        .with(Effect::StateLost, 200, 300)
        .passes();
    let later = work(ONE, 1, 400, 500).asking(|it| it.way = Way::Once);
    history([later, second()])
        .with(Effect::StateLost, 200, 300)
        .breaks("once");
    twice(Outcome::GaveUp).breaks("once");
    twice(Outcome::GaveUp)
        .with(Effect::Disconnected(ONE), 100, 15_000)
        .passes();
    twice(Outcome::GaveUp)
        .with(Effect::Suspended(ONE), 101, 101)
        .passes();
    twice(Outcome::Killed).passes();
    let asked_to_end = |client, cancel_ms, outcome| {
        let run = Attempt { client, ..first() }.asking(|it| it.cancel_ms = cancel_ms);
        history([run.ending(outcome), second()])
    };
    asked_to_end(COMMAND, Some(100), Outcome::GaveUp).passes();
    asked_to_end(COMMAND, Some(100), Outcome::Done).breaks("once");
    asked_to_end(COMMAND, None, Outcome::GaveUp).breaks("once");
    asked_to_end(ONE, Some(100), Outcome::GaveUp).breaks("once");
    history([first().cut_short(), second()]).passes();
    history([first(), second().asking(|it| it.key = "next".into())]).passes();
}

fn a_job_is_skipped_only_after_a_success() {
    let run = || work(ONE, 1, 0, 100).asking(|it| it.way = Way::Once);
    let skip = |at| {
        wait(0, at)
            .asking(|it| it.way = Way::Once)
            .ending(Outcome::Skipped)
    };
    history([run(), skip(101)]).passes();
    history([run(), skip(99)]).breaks("once");
    history([run().cut_short(), skip(101)]).breaks("once");
}

fn a_request_does_not_overtake_one_of_its_own_client() {
    let overtaken = |by| {
        let earlier = Attempt {
            asked: ms(0),
            ..work(ONE, 2, 300, 400)
        };
        history([earlier, work(by, 1, 100, 200)])
    };
    overtaken(ONE).breaks("in order");
    overtaken(OTHER).passes();
    let with_break = |token, at| overtaken(ONE).with(Effect::Broken(grant(token)), at, at + 1);
    with_break(0, 50).passes();
    with_break(0, 150).breaks("in order");
    with_break(1, 50).breaks("in order");
    overtaken(ONE).with(Effect::Degraded, 0, 50).passes();
    overtaken(ONE)
        .with(Effect::Occupied(ONE), 0, 400)
        .breaks("in order");
}

fn a_holder_survives_a_short_outage_and_any_load_of_its_own() {
    let loss = || history([work(ONE, 1, 0, 20_000).lost_at(20_100)]);
    let cut = |client, from, to| loss().with(Effect::Disconnected(client), from, to);
    loss().with(Effect::Occupied(ONE), 0, 30_000).breaks("kept");
    loss().with(Effect::Degraded, 0, 30_000).breaks("kept");
    loss()
        .with(Effect::Broken(grant(1)), 19_000, 19_010)
        .passes();
    cut(ONE, 15_000, 18_499).breaks("kept");
    cut(ONE, 15_000, 18_500).passes();
    cut(ONE, 0, 10_000).breaks("kept");
    cut(OTHER, 0, 30_000).breaks("kept");
    cut(ONE, 15_000, 18_000)
        .with(Effect::Suspended(ONE), 15_000, 18_000)
        .breaks("kept");
    cut(ONE, 15_000, 16_499)
        .with(Effect::Degraded, 0, 30_000)
        .breaks("kept");
    cut(ONE, 15_000, 16_500)
        .with(Effect::Degraded, 0, 30_000)
        .passes();
}

fn a_loss_has_no_verdict_if_the_control_fails_without_a_fault() {
    let loss = |read_ms| {
        let mut history = history([work(ONE, 1, 0, 10_000).lost_at(10_100)]);
        history.controls.reads = (0..20)
            .map(|it| span(500 * it, 500 * it + read_ms))
            .collect();
        history
    };
    loss(249).breaks("kept");
    loss(250).has_no_verdict();
    loss(250).with(Effect::Degraded, 0, 10_000).passes();
}

fn a_loss_reaches_the_work_and_its_caller() {
    let broken = |it| history([it]).with(Effect::Broken(grant(1)), 0, 0);
    let told_at = |at| work(ONE, 1, 0, 100).lost_at(at);
    broken(told_at(200).ending(Outcome::Done)).breaks("told");
    broken(told_at(4_100)).passes();
    broken(told_at(4_101)).breaks("told");
    broken(told_at(4_101)).stalled(100, 2_000).has_no_verdict();
    broken(told_at(4_101))
        .with(Effect::Suspended(ONE), 100, 4_000)
        .passes();
    broken(work(ONE, 1, 0, 14_000)).passes();
    broken(work(ONE, 1, 0, 14_001)).breaks("told");
}

fn a_limit_ends_a_grant_neither_early_nor_late() {
    let limited = |held| work(ONE, 1, 0, held).asking(|it| it.at_most_ms = Some(500));
    history([limited(400).lost_at(499)]).breaks("kept");
    history([limited(400).lost_at(500)]).passes();
    let signalled = || Attempt {
        client: COMMAND,
        finished: Some(Duration::from_millis(500)),
        ..limited(400).lost_at(499)
    };
    history([signalled()]).breaks("kept");
    history([signalled().asking(|it| it.cancel_ms = Some(490))]).passes();
    history([limited(501)]).breaks("told");
    let hung = || {
        limited(0)
            .asking(|it| it.conduct = Conduct::Hang)
            .lost_at(8_000)
    };
    let listed = |at| {
        history([hung()])
            .with(Effect::Occupied(ONE), 0, 8_000)
            .listed_at(at)
    };
    listed(6_500).passes();
    listed(6_501).breaks("freed");
}

fn a_grant_is_not_listed_long_after_its_work() {
    let listed = |at| history([work(ONE, 1, 0, 100)]).listed_at(at);
    listed(4_100).passes();
    listed(4_101).breaks("freed");
    listed(4_101).stalled(100, 2_000).has_no_verdict();
    listed(14_000)
        .with(Effect::Disconnected(ONE), 0, 1_000)
        .passes();
    listed(16_000)
        .with(Effect::Disconnected(ONE), 0, 1_000)
        .breaks("freed");
}

fn nothing_remains_at_the_end() {
    History {
        leftovers: vec!["a lock".to_owned()],
        ..History::default()
    }
    .breaks("freed");
    history([Attempt::new(ONE, Request::default(), ms(0))]).breaks("steady");
    history([wait(0, 1).ending(Outcome::Unexpected(String::new()))]).breaks("steady");
}

fn a_wait_ends_on_time_even_without_servers() {
    let waited = |until| history([wait(0, until).asking(|it| it.wait_ms = Some(1_000))]);
    waited(6_000).passes();
    waited(6_001)
        .with(Effect::Disconnected(ONE), 0, 9_000)
        .breaks("on time");
    waited(6_001)
        .with(Effect::Suspended(ONE), 0, 6_000)
        .passes();
    waited(6_001).stalled(0, 3_000).has_no_verdict();
    let mut command = waited(6_001);
    command.attempts[0].client = COMMAND;
    command.breaks("on time");
    command.with(Effect::Degraded, 0, 3_000).passes();
    let python_try = || {
        let mut tried = wait(0, 6_001).asking(|it| it.wait_ms = Some(0));
        tried.client.language = Language::Python;
        history([tried])
    };
    let cut = Effect::Disconnected(python_try().attempts[0].client);
    python_try().with(cut, 0, 9_000).breaks("on time");
    python_try().with(Effect::Degraded, 0, 3_000).passes();
    let cancelled_try = |client, until| {
        let mut tried = wait(0, until).asking(|it| it.wait_ms = Some(0));
        tried.request.cancel_ms = Some(1_000);
        tried.client = client;
        history([tried])
    };
    cancelled_try(OTHER, 6_000).passes();
    cancelled_try(OTHER, 6_001).breaks("on time");
    cancelled_try(ONE, 5_001).breaks("on time");
    let mut with_a_slow_read = waited(6_001);
    with_a_slow_read.controls.reads.push(span(0, 3_000));
    with_a_slow_read.has_no_verdict();
    with_a_slow_read
        .with(Effect::Degraded, 0, 3_000)
        .breaks("on time");
}

fn short_delays_of_a_control_add_up() {
    let late = |delay_ms| {
        let late = history([work(ONE, 1, 0, 100)]).listed_at(5_000);
        (0..20).fold(late, |it, tick| {
            it.stalled(200 * tick, 200 * tick + delay_ms)
        })
    };
    late(99).breaks("freed");
    late(100).has_no_verdict();
}

fn a_rate_must_be_half_of_a_valid_baseline_in_one_round() {
    let rates = |completed: [usize; 2], baseline, cycle_ms| {
        let rounds = completed.map(|completed| Round {
            span: span(0, 3_000),
            completed,
            baseline,
        });
        let mut history = History::default();
        history.comparisons.push(Comparison {
            what: String::new(),
            rounds: rounds.into(),
        });
        history.controls.cycles.push(span(0, cycle_ms));
        history
    };
    rates([0, 3], 6, 49).passes();
    rates([2, 2], 6, 49).breaks("steady");
    rates([2, 2], 6, 50).has_no_verdict();
    rates([0, 0], 5, 49).has_no_verdict();
    rates([5, 5], 5, 49).has_no_verdict();
}

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

const fn span(from: u64, to: u64) -> Span {
    Span::new(ms(from), ms(to))
}

fn grant(token: u64) -> Grant {
    Grant {
        name: "name".to_owned(),
        token,
    }
}

/// A request that is never granted.
fn wait(from: u64, to: u64) -> Attempt {
    let mut attempt = Attempt::new(ONE, Request::new(Way::Guard, "name", 0), ms(from));
    attempt.finished = Some(ms(to));
    attempt.ending(Outcome::Busy)
}

/// A request that is granted at once, and succeeds.
fn work(client: Client, token: u64, from: u64, to: u64) -> Attempt {
    Attempt {
        client,
        grants: vec![grant(token)],
        began: Some(ms(from)),
        held: Some(ms(to)),
        ended: Some(ms(to)),
        has_succeeded: true,
        ..wait(from, to).ending(Outcome::Done)
    }
}

fn history(attempts: impl Into<Vec<Attempt>>) -> History {
    History {
        attempts: attempts.into(),
        ..History::default()
    }
}

impl Attempt {
    fn asking(mut self, change: impl FnOnce(&mut Request)) -> Self {
        change(&mut self.request);
        self
    }

    fn ending(mut self, outcome: Outcome) -> Self {
        self.outcome = Some(outcome);
        self
    }

    fn cut_short(mut self) -> Self {
        self.has_succeeded = false;
        self.ending(Outcome::GaveUp)
    }

    fn lost_at(mut self, at: u64) -> Self {
        self.was_told = true;
        self.ended = Some(ms(at));
        self.finished = Some(ms(at));
        self.ending(Outcome::Lost(String::new()))
    }
}

impl History {
    fn with(mut self, effect: Effect, from: u64, to: u64) -> Self {
        self.disturbances.push(Disturbance {
            span: span(from, to),
            effect,
        });
        self
    }

    fn stalled(mut self, from: u64, to: u64) -> Self {
        self.controls.timers.push(span(from, to));
        self
    }

    fn listed_at(mut self, at: u64) -> Self {
        self.listed.insert(grant(1), ms(at));
        self
    }

    #[track_caller]
    fn passes(&self) {
        let findings = examine(self);
        assert_eq!(rule(&findings), Ruling::Passed, "{findings:#?}");
    }

    #[track_caller]
    fn has_no_verdict(&self) {
        let findings = examine(self);
        assert_eq!(rule(&findings), Ruling::NoVerdict, "{findings:#?}");
    }

    #[track_caller]
    fn breaks(&self, promise: &str) {
        let findings = examine(self);
        assert_eq!(rule(&findings), Ruling::Failed, "{findings:#?}");
        assert!(
            findings.iter().all(|it| it.promise == promise),
            "{findings:#?}"
        );
    }
}
