//! The rules on bystanders, within a run and between two releases. Times are in milliseconds.

use libtest_mimic::Trial;

use super::{ONE, OTHER, history, ms, span, wait, work};
use crate::history::{Attempt, Bystander, Effect, History, Program, Sample};
use crate::judge::Ruling::{Failed, NoVerdict, Passed};
use crate::judge::bystanders::{Failure, Score, score};
use crate::judge::regressions::{combine, compare};
use crate::protocol::Outcome;

pub(super) fn all() -> Vec<Trial> {
    trials![
        readers_get_in_about_as_fast_as_on_distinct_names,
        distinct_names_are_a_control_even_on_a_busy_machine,
        a_handler_is_served_unless_a_control_or_its_driver_is_late,
        a_waiter_gets_a_lock_that_comes_free_in_time,
        a_try_ends_on_time_with_the_true_cause,
        a_program_exits_promptly,
        one_good_sample_passes_and_most_bad_ones_need_a_control,
        a_score_has_the_counts_and_the_mean_times,
        a_new_kind_of_failure_is_worse,
        less_than_half_the_rate_is_worse_if_the_controls_agree,
        a_bystander_is_worse_only_if_repetitions_confirm_it,
    ]
}

fn readers_get_in_about_as_fast_as_on_distinct_names() {
    let readers = |it| sampled(Program::Readers, [it], [granted(100)]);
    readers(granted(1_200)).passes();
    readers(granted(1_201)).breaks("served");
    readers(refused(3_000)).breaks("served");
}

fn distinct_names_are_a_control_even_on_a_busy_machine() {
    let beside = |it| sampled(Program::SharedHandlers, [refused(3_000)], [it]).stalled(0, 3_000);
    beside(granted(999)).breaks("served");
    beside(granted(1_000)).has_no_verdict();
    beside(refused(10)).has_no_verdict();
}

fn a_handler_is_served_unless_a_control_or_its_driver_is_late() {
    let handler = |it| sampled(Program::Handlers, [granted(1), it], []);
    handler(granted(2_999)).passes();
    handler(refused(3_000)).stalled(0, 249).breaks("served");
    handler(refused(3_000)).stalled(0, 250).has_no_verdict();
    let mut lagging = refused(3_000);
    lagging.asked = ms(250);
    handler(lagging).has_no_verdict();
}

fn a_waiter_gets_a_lock_that_comes_free_in_time() {
    let waiter = |it, freed| sampled(Program::Waiters, [it], [granted(100)]).held_until(freed);
    waiter(granted(2_200), 1_000).passes();
    waiter(granted(2_201), 1_000).breaks("served");
    waiter(refused(3_000), 2_000).breaks("served");
    waiter(refused(3_000), 2_001).has_no_verdict();
}

fn a_try_ends_on_time_with_the_true_cause() {
    let held = |it| sampled(Program::Tries, [it], []).held_until(2_000);
    held(refused(2_999)).passes();
    held(refused(3_000)).breaks("served");
    held(granted(2_001)).breaks("served");
    held(refused(1).ending(Outcome::Unavailable(String::new()))).breaks("served");
    sampled(Program::Tries, [granted(1)], []).passes();
    sampled(Program::Tries, [refused(1)], []).breaks("served");
    let beside = |it| sampled(Program::Tries, [refused(3_000)], [it]).held_until(4_000);
    beside(granted(999)).breaks("served");
    beside(granted(1_000)).has_no_verdict();
}

fn a_program_exits_promptly() {
    let exit = |at| {
        let mut history = sampled(Program::Exit, [], []);
        history.bystanders[0].samples[0].span = span(0, at);
        history
    };
    exit(4_000).passes();
    exit(4_001).breaks("served");
    let cut_off = |client, at| {
        let mut history = exit(at).with(Effect::Disconnected(client), 0, at);
        history.bystanders[0].client = client;
        history
    };
    cut_off(ONE, 14_000).passes();
    cut_off(ONE, 14_001).breaks("served");
    cut_off(OTHER, 4_001).breaks("served");
    exit(4_001).stalled(0, 1_000).has_no_verdict();
}

fn one_good_sample_passes_and_most_bad_ones_need_a_control() {
    let thrice = |last| {
        let mut history = sampled(Program::Handlers, [refused(1), refused(1), last], []);
        let samples = [(0, 0), (1, 5_000), (2, 10_000)].map(|(id, from)| Sample {
            span: span(from, from + 3_000),
            requests: vec![id],
            ..Sample::default()
        });
        history.bystanders[0].samples = samples.into();
        history
    };
    thrice(granted(1)).passes();
    thrice(refused(1)).stalled(0, 3_000).breaks("served");
    thrice(refused(1)).stalled(0, 8_000).has_no_verdict();
}

fn a_score_has_the_counts_and_the_mean_times() {
    let mut history = sampled(Program::Handlers, [granted(100), refused(300)], []);
    history.controls.cycles = vec![span(0, 10), span(200, 230), span(9_000, 9_900)];
    let score = score(&history, &history.bystanders[0]).to_string();
    assert_eq!(score, "1 of 2 served, Late, 200 ms (control 20 ms)");
}

fn a_new_kind_of_failure_is_worse() {
    let rule = |release, today| compare(Program::Handlers, &release, &today);
    let failing = |failure, is_conclusive| Score {
        failures: [failure].into(),
        is_conclusive,
        ..scored(9, 100, 10)
    };
    let late = |is_conclusive| failing(Failure::Late, is_conclusive);
    assert_eq!(rule(scored(10, 100, 10), late(true)), Failed);
    assert_eq!(rule(scored(10, 100, 10), late(false)), NoVerdict);
    assert_eq!(rule(late(true), failing(Failure::Lost, true)), Failed);
    assert_eq!(rule(late(true), late(true)), Passed);
    assert_eq!(rule(late(false), late(true)), NoVerdict);
    assert_eq!(rule(late(false), scored(10, 100, 10)), Passed);
}

fn less_than_half_the_rate_is_worse_if_the_controls_agree() {
    let rule = |program, today| compare(program, &scored(10, 100, 10), &today);
    assert_eq!(rule(Program::Readers, scored(10, 300, 10)), Passed);
    assert_eq!(rule(Program::Readers, scored(10, 301, 20)), Failed);
    assert_eq!(rule(Program::Readers, scored(10, 301, 21)), NoVerdict);
    assert_eq!(rule(Program::Readers, scored(4, 100, 10)), Failed);
    assert_eq!(rule(Program::Exit, scored(10, 1_000, 10)), Passed);
}

fn a_bystander_is_worse_only_if_repetitions_confirm_it() {
    assert_eq!(combine(&[Failed, Failed, Passed]), Passed);
    assert_eq!(combine(&[Failed, NoVerdict, Failed]), Failed);
    assert_eq!(combine(&[Failed, NoVerdict, NoVerdict]), NoVerdict);
}

/// A request with a time limit of 3 s, which finds its lock held.
fn refused(at: u64) -> Attempt {
    wait(0, at).asking(|it| it.wait_ms = Some(3_000))
}

fn granted(at: u64) -> Attempt {
    Attempt {
        began: Some(ms(at)),
        ..refused(at).ending(Outcome::Done)
    }
}

fn sampled<const R: usize, const C: usize>(
    program: Program,
    requests: [Attempt; R],
    controls: [Attempt; C],
) -> History {
    let mut bystander = Bystander::new(ONE, program, "");
    bystander.samples.push(Sample {
        span: span(0, 3_000),
        requests: (0..R).collect(),
        controls: (R..R + C).collect(),
        holders: Vec::new(),
    });
    History {
        bystanders: vec![bystander],
        ..history(requests.into_iter().chain(controls).collect::<Vec<_>>())
    }
}

impl History {
    fn held_until(mut self, at: u64) -> Self {
        self.bystanders[0].samples[0].holders = vec![self.attempts.len()];
        self.attempts.push(work(OTHER, 1, 0, at));
        self
    }
}

fn scored(served: usize, latency: u64, control: u64) -> Score {
    Score {
        served,
        is_conclusive: true,
        latency: ms(latency),
        control: ms(control),
        ..Score::default()
    }
}
