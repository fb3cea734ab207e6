//! The records of jobs: retained locks that may outlast a day, and whose remaining time is seldom
//! replicated.

use super::*;
use crate::service::AcquireAttributes;
use crate::types::{Lifetime, LockName, LockValue};

const HOUR: u64 = 3_600;
const DAY: u64 = 24 * HOUR;

fn name() -> LockName {
    "job/.once/key".parse().expect("a good name")
}

fn days(count: u64) -> Lifetime {
    Lifetime::new(Duration::from_secs(count * DAY)).expect("a lifetime")
}

/// An engine without sessions, and with a record as a clerk makes it.
fn recorded(lifetime: Lifetime) -> Engine {
    let (mut engine, sessions) = Engine::new();
    let id = engine.call_id(sessions[0]);
    let mode = LockMode::Shared;
    let waits = false;
    let attributes = AcquireAttributes {
        value: lifetime.value().and_then(|it| LockValue::new(it).ok()),
        ..AcquireAttributes::default()
    };
    let acquire = Request::acquire(id, name(), AcquireOptions { mode, waits }, attributes);
    let retain = Request::Retain {
        id: engine.call_id(sessions[0]),
        acquired: id.seq,
        retention: Retention::new(lifetime.retention(lifetime.duration())).expect("a day"),
    };
    let client = client();
    let closes = sessions.map(|session| Request::CloseSession { client, session });
    for request in [acquire, retain].iter().chain(&closes) {
        engine.run(at(0), request).expect("it is executed");
    }
    engine
}

/// Lets the hours after `from` pass until `until`, and counts the commands.
fn rest(engine: &mut Engine, from: u64, until: u64) -> usize {
    let mut count = 0;
    for hour in from / HOUR + 1..=until / HOUR {
        for command in engine.expire(at(hour * HOUR)) {
            engine.apply(at(hour * HOUR), &command).expect("applied");
            count += 1;
        }
    }
    count
}

fn fail_over(engine: &mut Engine, now: u64) {
    engine.leader = Leader::new(&engine.machine, TIME_TO_LIVE, at(now));
}

fn shown(engine: &mut Engine, now: u64) -> Option<u64> {
    let Plan::Read(Ok(Answer::Lock(lock))) = engine.plan(at(now), &Request::Show { name: name() })
    else {
        panic!("not shown");
    };
    Some(lock.entries.first()?.retained_for?.as_secs())
}

#[test]
fn a_record_costs_one_command_an_hour_and_ends_on_time() {
    for count in [1, 2, 16] {
        let mut engine = recorded(days(count));
        let end = count * DAY;
        assert_eq!(engine.expire(at(HOUR - 1)), []);
        assert_eq!(rest(&mut engine, 0, end - HOUR) as u64, count * 24 - 1);
        assert_eq!(shown(&mut engine, end - HOUR), Some(HOUR));
        assert_eq!(rest(&mut engine, end - HOUR, end), 1);
        assert!(!engine.machine.is_held(&name()));
    }
}

#[test]
fn a_failover_extends_a_record_by_less_than_an_hour_and_a_handover_not_at_all() {
    let mut engine = recorded(days(16));
    let now = 3 * DAY + HOUR / 2;
    rest(&mut engine, 0, now);
    fail_over(&mut engine, now);
    assert_eq!(shown(&mut engine, now), Some(13 * DAY));
    let now = now + 7 * 60;
    for command in engine.leader.checkpoint(at(now), &engine.machine) {
        engine.apply(at(now), &command).expect("it is applied");
    }
    fail_over(&mut engine, now);
    assert_eq!(shown(&mut engine, now), Some(13 * DAY - 7 * 60));
}

#[test]
fn a_record_that_is_kept_forever_costs_no_command() {
    let mut engine = recorded(Lifetime::FOREVER);
    let forever = 36_500 * DAY;
    assert_eq!(rest(&mut engine, 0, 3 * DAY), 0);
    assert_eq!(engine.leader.checkpoint(at(3 * DAY), &engine.machine), []);
    fail_over(&mut engine, 3 * DAY);
    assert_eq!(engine.expire(at(2 * forever)), []);
    assert_eq!(shown(&mut engine, 2 * forever), Some(forever));
}
