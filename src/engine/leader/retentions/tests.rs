//! When the timers of retentions fire, and in which order.

use super::*;
use crate::engine::leader::MAX_UPKEEP_COMMANDS;
use crate::types::Lifetime;

const TOKEN: Token = Token(7);
const ROOM: UpkeepRoom = UpkeepRoom::beside(0);
const MILLISECOND: Duration = Duration::from_millis(1);

fn at(seconds: u64) -> Now {
    Now(Duration::from_secs(seconds))
}

fn retention(seconds: u64) -> Retention {
    Retention::new(Duration::from_secs(seconds)).expect("less than a day")
}

fn start_record(retentions: &mut Retentions, token: u64, seconds: u64, now: Now) {
    let left = Duration::from_secs(seconds);
    let timer = RetentionTimer::new(left, Some(Lifetime::DAY), now);
    retentions.insert(Token(token), timer);
}

fn tokens(commands: &[Command]) -> Vec<u64> {
    let token = |command: &Command| match command {
        Command::Elapse { token, .. } => token.0,
        other => panic!("{other:?}"),
    };
    commands.iter().map(token).collect()
}

/// Lets all timers run out. Returns the time and the commands of each step.
fn run_out(retentions: &mut Retentions) -> Vec<(Now, Vec<Command>)> {
    let step = || {
        let now = retentions.next_due(ROOM)?;
        Some((now, retentions.take_due(now, &Machine::default(), ROOM)))
    };
    from_fn(step).collect()
}

fn take(retentions: &mut Retentions, now: Now) -> Option<(Token, Retention)> {
    match retentions.take_due(now, &Machine::default(), ROOM)[..] {
        [] => None,
        [Command::Elapse { token, left }] => Some((token, left)),
        ref other => panic!("{other:?}"),
    }
}

#[test]
fn many_long_retentions_are_replicated_every_50_seconds_in_steps_with_pauses() {
    let mut retentions = Retentions::default();
    let machine = Machine::default();
    for token in 0..=MAX_UPKEEP_COMMANDS as u64 {
        retentions.start(Token(token), retention(3_600).duration(), at(0));
    }
    assert_eq!(retentions.next_due(ROOM), Some(at(50)));
    assert_eq!(
        retentions.take_due(at(50), &machine, ROOM).len(),
        MAX_UPKEEP_COMMANDS
    );
    assert_eq!(retentions.take_due(at(50), &machine, ROOM), []);
    let next = at(50).after(EXPIRY_PAUSE);
    assert_eq!(retentions.next_due(ROOM), Some(next));
    assert_eq!(retentions.take_due(next, &machine, ROOM).len(), 1);
}

#[test]
fn the_remaining_time_is_replicated_in_shrinking_steps_until_it_is_zero() {
    let mut retentions = Retentions::default();
    retentions.start(TOKEN, retention(16).duration(), at(100));
    assert_eq!(retentions.next_due(ROOM), Some(at(104)));
    assert_eq!(take(&mut retentions, at(103)), None);
    assert_eq!(take(&mut retentions, at(104)), Some((TOKEN, retention(12))));
    assert_eq!(take(&mut retentions, at(107)), Some((TOKEN, retention(9))));
    let left = retentions.left(TOKEN, &Machine::default(), at(110));
    assert_eq!(left, Some(Duration::from_secs(6)));
    assert_eq!(take(&mut retentions, at(114)), Some((TOKEN, retention(2))));
    assert_eq!(
        retentions.next_due(ROOM),
        Some(at(115)),
        "no step is shorter"
    );
    let over = (TOKEN, Retention::ZERO);
    assert_eq!(take(&mut retentions, at(116)), Some(over));
    assert_eq!(retentions, Retentions::default());
}

#[test]
fn a_checkpoint_is_limited_to_retained_locks_and_the_records_that_end_first() {
    let mut retentions = Retentions::default();
    let day = Duration::from_hours(24);
    for token in 1..=15_000 {
        start_record(&mut retentions, token, 15_001 - token, at(0));
    }
    retentions.start(Token(0), day, at(0));
    let commands = retentions.checkpoint(at(0), &Machine::default());
    let tokens: BTreeSet<_> = tokens(&commands).into_iter().collect();
    assert!(tokens.into_iter().eq([0].into_iter().chain(5_002..=15_000)));
}

#[test]
fn a_restarted_retention_ends_later_and_an_ended_one_leaves_no_trace() {
    let mut retentions = Retentions::default();
    retentions.start(TOKEN, retention(1).duration(), at(0));
    retentions.start(TOKEN, retention(2).duration(), at(0));
    assert_eq!(take(&mut retentions, at(1)), Some((TOKEN, retention(1))));
    retentions.end(TOKEN);
    assert_eq!(retentions, Retentions::default());
}

#[test]
fn a_record_keeps_a_step_of_a_quarter_or_an_hour_and_ends_on_time() {
    let start = at(7).after(300 * MILLISECOND);
    let cases = [
        (1, 1),
        (2, 2),
        (60, 4),
        (1_800, 4),
        (1_803, 4),
        (86_400, 24),
    ];
    for (seconds, commands) in cases {
        let mut retentions = Retentions::default();
        start_record(&mut retentions, 1, seconds, start);
        let times: Vec<_> = run_out(&mut retentions).iter().map(|it| it.0).collect();
        assert_eq!(times.len(), commands, "{seconds} s");
        let end = start.after(Duration::from_secs(seconds));
        assert_eq!(times.last(), Some(&end));
        let longest = Duration::from_secs(seconds.div_ceil(4).min(3_600));
        assert!(times[0].since(start) <= longest, "{times:?}");
    }
}

#[test]
fn the_checkpoints_of_all_records_share_one_step_a_second() {
    let mut retentions = Retentions::default();
    for token in 0..1_000 {
        start_record(
            &mut retentions,
            token.into(),
            1_800,
            Now(MILLISECOND * 2 * token),
        );
    }
    let steps = run_out(&mut retentions);
    let checkpoints = steps.iter().filter(|(now, _)| *now < at(1_800));
    let checkpoints: Vec<_> = checkpoints.map(|(now, it)| (*now, it.len())).collect();
    let seconds = [450, 451, 900, 901, 1_350, 1_351];
    assert_eq!(checkpoints, seconds.map(|second| (at(second), 500)));
}

#[test]
fn timers_wait_for_room_and_retained_locks_get_it_before_records() {
    let mut retentions = Retentions::default();
    let machine = Machine::default();
    for token in 1..=3 {
        start_record(&mut retentions, token, 1, at(0));
    }
    for token in 4..=5 {
        retentions.start(Token(token), Duration::ZERO, at(2));
    }
    let full = UpkeepRoom::beside(MAX_UPKEEP_COMMANDS);
    assert_eq!(retentions.next_due(full), None);
    assert_eq!(retentions.take_due(at(3), &machine, full), []);

    let syncing = UpkeepRoom::during_sync(MAX_UPKEEP_COMMANDS);
    let commands = retentions.clone().take_due(at(3), &machine, syncing);
    assert_eq!(tokens(&commands), [4, 5]);

    let three = UpkeepRoom::beside(MAX_UPKEEP_COMMANDS - 3);
    let commands = retentions.take_due(at(3), &machine, three);
    assert_eq!(tokens(&commands), [4, 5, 1]);
}
