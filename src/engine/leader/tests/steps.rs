//! No step of a leader grows with the state.

use super::*;
use crate::config::MAX_SESSION_ENTRIES;
use crate::engine::leader::retentions::TIMERS_IN_STEP;
use crate::engine::leader::session_ends::FEW_ENTRIES;
use crate::types::LockName;

/// Its end uses up more than a burst, so that the next one must wait for 20 ms.
const LARGE: usize = 12_000;

const MILLISECOND: Duration = Duration::from_millis(1);

impl Engine {
    fn acquire_named(&mut self, session: SessionId, name: &str) -> Request {
        let id = self.call_id(session);
        Request::Acquire {
            id: CallId {
                first_incomplete: id.seq,
                ..id
            },
            name: name.parse().expect("a good name"),
            options: AcquireOptions {
                mode: LockMode::Shared,
                waits: false,
            },
        }
    }

    /// Opens a session with that many queue entries.
    fn open_with(&mut self, entries: usize) -> SessionId {
        let session = self.open();
        for _ in 0..entries {
            let acquire = self.acquire_named(session, "job");
            self.run(at(0), &acquire).expect("granted");
        }
        session
    }

    /// Applies what has expired, and returns the sessions that have ended.
    fn end_sessions(&mut self, now: Now) -> Vec<SessionId> {
        let mut ended = Vec::new();
        for command in self.expire(now) {
            self.apply(now, &command).expect("applied");
            if let Command::Expire { session, .. } | Command::CloseSession { session, .. } = command
            {
                ended.push(session);
            }
        }
        ended
    }

    fn retain_named(&mut self, session: SessionId, name: &str, seconds: u64) {
        let acquired = Seq(self.next_seq);
        let acquire = self.acquire_named(session, name);
        self.run(at(0), &acquire).expect("granted");
        let retain = Request::Retain {
            id: self.call_id(session),
            acquired,
            retention: Retention::new(Duration::from_secs(seconds)).expect("a retention"),
        };
        assert_eq!(self.run(at(0), &retain), Ok(Answer::Call(true)));
    }

    fn time_left(&mut self, now: Now, name: &str) -> Option<Duration> {
        let name: LockName = name.parse().expect("a good name");
        match self.plan(now, &Request::Show { name }) {
            Plan::Read(Ok(Answer::Lock(lock))) => lock.entries[0].retained_for,
            other => panic!("{other:?}"),
        }
    }
}

fn close(session: SessionId) -> Request {
    let client = client();
    Request::CloseSession { client, session }
}

#[test]
fn large_sessions_expire_one_after_another_and_delay_no_small_one() {
    let (mut engine, empty) = Engine::new();
    let [first, second] = [LARGE, FEW_ENTRIES + 1].map(|it| engine.open_with(it));
    let small = engine.open_with(FEW_ENTRIES);
    let ended = engine.end_sessions(at(10));
    assert_eq!(ended, [empty[0], empty[1], first, small]);

    let turn = at(10).after(20 * MILLISECOND);
    assert_eq!(engine.leader.next_expiry(ROOM), turn);
    assert_eq!(engine.end_sessions(at(10).after(19 * MILLISECOND)), []);
    assert_eq!(engine.end_sessions(turn), [second]);
    assert_eq!(engine.machine.locks(), 0);
}

#[test]
fn a_close_that_must_wait_happens_once_whether_or_not_its_client_asks_again() {
    let (mut engine, [empty, _]) = Engine::new();
    let [first, second] = [LARGE, FEW_ENTRIES + 1].map(|it| engine.open_with(it));
    assert_eq!(engine.run(at(1), &close(first)), Ok(Answer::Done));
    for _ in 0..2 {
        let Plan::Read(refused) = engine.plan(at(1), &close(second)) else {
            panic!("it does not wait");
        };
        assert_eq!(refused, Err(Refusal::Overloaded(Resource::Calls)));
    }
    assert_eq!(engine.run(at(1), &close(empty)), Ok(Answer::Done));

    // The first close has stalled the server, so nobody else has had that time.
    engine.leader.discount_pause(Duration::from_secs(1));
    assert_eq!(engine.end_sessions(at(2)), []);
    assert_eq!(engine.end_sessions(at(3)), [second]);
    let Plan::Read(retried) = engine.plan(at(3), &close(second)) else {
        panic!("it is not closed");
    };
    assert_eq!(retried, Ok(Answer::Done));
}

#[test]
fn a_full_session_gets_no_further_lock_but_the_record_of_its_job() {
    let (mut engine, [other, _]) = Engine::new();
    let full = engine.open_with(100_000);
    let refusal = Refusal::Overloaded(Resource::Quota(Quota::Locks(MAX_SESSION_ENTRIES)));
    assert!(refusal.to_string().contains("this session"), "{refusal}");
    for name in ["more", "idle/.once/key"] {
        let acquire = engine.acquire_named(full, name);
        let Plan::Read(refused) = engine.plan(at(0), &acquire) else {
            panic!("{name} is not refused");
        };
        assert_eq!(refused, Err(refusal));
    }
    for (session, name) in [(other, "more"), (full, "job/.once/key")] {
        let acquire = engine.acquire_named(session, name);
        engine.run(at(0), &acquire).expect("granted");
    }
}

#[test]
fn a_new_leader_starts_the_shortest_retentions_first_and_counts_all_from_its_start() {
    let (mut engine, [session, other]) = Engine::new();
    engine.retain_named(session, "longest", 1_000);
    for number in 0..2 * TIMERS_IN_STEP {
        engine.retain_named(session, &number.to_string(), 900);
    }
    engine.retain_named(session, "shortest", 1);
    for session in [session, other] {
        engine.run(at(0), &close(session)).expect("closed");
    }

    engine.leader = Leader::new(&engine.machine, TIME_TO_LIVE, at(100));
    assert_eq!(engine.leader.retained_tokens().count(), TIMERS_IN_STEP);
    assert_eq!(engine.leader.next_expiry(ROOM), at(100));
    let left = |seconds| Some(Duration::from_secs(seconds));
    assert_eq!(engine.time_left(at(101), "longest"), left(999));

    let commands = engine.expire(at(101));
    let [Command::Elapse { left: rest, .. }] = commands[..] else {
        panic!("{commands:?}");
    };
    assert_eq!(rest, Retention::ZERO);
    assert_eq!(engine.expire(at(101)), [], "a pause follows each step");
    assert_eq!(
        engine.leader.retained_tokens().count(),
        2 * TIMERS_IN_STEP - 1
    );

    assert_eq!(engine.expire(at(110)), []);
    assert_eq!(
        engine.leader.retained_tokens().count(),
        2 * TIMERS_IN_STEP + 1
    );
    assert_eq!(engine.time_left(at(110), "longest"), left(990));
}

#[test]
fn expiries_wait_for_no_room_and_take_it_from_retentions() {
    let (mut engine, [session, _]) = Engine::new();
    for name in ["a", "b"] {
        engine.retain_named(session, name, 1);
    }
    let kinds = |room| {
        let mut leader = engine.leader.clone();
        let room = UpkeepRoom::beside(MAX_UPKEEP_COMMANDS - room);
        let commands = leader.expired(at(10), &engine.machine, room).commands;
        let kind = |it: &Command| match it {
            Command::Expire { .. } => "expire",
            Command::Elapse { .. } => "elapse",
            other => panic!("{other:?}"),
        };
        commands.iter().map(kind).collect::<Vec<_>>()
    };
    assert_eq!(kinds(0), ["expire", "expire"]);
    assert_eq!(kinds(3), ["expire", "expire", "elapse"]);
}
