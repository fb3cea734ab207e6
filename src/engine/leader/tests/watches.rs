//! Mirrors that follow a leader, compared with the states that its machine went through.

use std::assert_matches;

use proptest::prelude::*;

use super::*;
use crate::config::MAX_PAYLOAD_BYTES;
use crate::engine::Via;
use crate::engine::leader::watches::LINGER;
use crate::inspect::LockChange;
use crate::service::{AcquireAttributes, LockInfo, Mirror, Progress, Scope, Updates};
use crate::types::{LockName, LockPatterns, LockValue};

const HOLD: Duration = Duration::from_secs(1);

fn name(text: &str) -> LockName {
    text.parse().expect("a name")
}

fn prefix(text: &str) -> Scope {
    let prefix = text.to_owned();
    let visible = None;
    Scope::Prefix { prefix, visible }
}

fn large_value(number: u64) -> LockValue {
    LockValue::new(format!("{number:01024}")).expect("the largest value")
}

/// A leader with one watcher.
struct World {
    engine: Engine,
    session: SessionId,
    mirror: Mirror,
    is_held: bool,
}

impl World {
    fn new(scope: Scope) -> Self {
        let (engine, [session, _]) = Engine::new();
        Self {
            engine,
            session,
            mirror: Mirror::new(scope),
            is_held: false,
        }
    }

    /// Leaves 256 KiB for journals.
    fn with_little_memory(mut self) -> Self {
        self.engine.limits.memory = Some(16 << 20);
        self
    }

    fn call(&mut self, request: impl FnOnce(CallId) -> Request) -> Seq {
        let mut id = self.engine.call_id(self.session);
        id.first_incomplete = id.seq;
        // A refusal changes nothing, which a mirror must get right too.
        let _ = self.engine.run(at(0), &request(id));
        id.seq
    }

    fn acquire(&mut self, lock: &str, mode: LockMode) -> Seq {
        self.call(|id| {
            let attributes = AcquireAttributes {
                value: Some(large_value(id.seq.0)),
                ..AcquireAttributes::default()
            };
            Request::acquire(
                id,
                name(lock),
                AcquireOptions { mode, waits: true },
                attributes,
            )
        })
    }

    fn release(&mut self, acquired: Seq) {
        self.call(|id| Request::Release { id, acquired });
    }

    fn set_value(&mut self, acquired: Seq) {
        self.call(|id| Request::SetValue {
            id,
            acquired,
            value: large_value(id.seq.0),
        });
    }

    fn unowned(&mut self, verb: Verb, lock: &str) {
        let name = name(lock);
        self.call(|id| Request::Call { id, verb, name });
    }

    fn flicker(&mut self, lock: &str, times: usize) {
        for _ in 0..times {
            self.unowned(Verb::Lock, lock);
            self.unowned(Verb::Unlock, lock);
        }
    }

    fn fail_over(&mut self) {
        self.engine.leader = Leader::new(&self.engine.machine, TIME_TO_LIVE, at(0));
        self.is_held = false;
    }

    /// Sends the mirror's request; `None` if it is held.
    fn send(&mut self) -> Option<Result<Answer, Refusal>> {
        let request = self.mirror.request(HOLD);
        match self.engine.plan(at(0), &request) {
            Plan::Read(answer) => return Some(answer),
            Plan::Hold(hold) => {
                let to = ();
                let via = Via::Client;
                self.engine
                    .leader
                    .hold(hold, PendingRequest { to, via, request });
            }
            other => panic!("{other:?}"),
        }
        None
    }

    /// The next answer, as it comes off the wire. No time passes, so only a wake-up ends a hold.
    fn answer(&mut self) -> Option<Updates> {
        let answer = if std::mem::replace(&mut self.is_held, true) {
            self.engine.leader.pop_woken_watch(&self.engine.machine)?.1
        } else {
            self.send()?.expect("it is not refused")
        };
        self.is_held = false;
        let bytes = postcard::to_vec(&answer).expect("it encodes");
        assert!(bytes.len() <= MAX_PAYLOAD_BYTES, "{}", bytes.len());
        match postcard::from_bytes(&bytes) {
            Ok(Answer::Updates(updates)) => Some(*updates),
            other => panic!("{other:?}"),
        }
    }

    fn read(&mut self) -> Option<Progress> {
        let updates = self.answer()?;
        self.mirror.apply(updates)
    }

    /// Reads until a request is held, and returns the events, with "scanned" for each scan.
    fn events(&mut self) -> Vec<&'static str> {
        let mut events = Vec::new();
        while let Some(updates) = self.answer() {
            match self.mirror.apply(updates) {
                Some(Progress::Followed(steps)) => {
                    let changes = steps.into_iter().filter_map(LockChange::of);
                    events.extend(changes.map(|change| change.event.name()));
                }
                Some(Progress::Scanned { .. }) => events.push("scanned"),
                None => {}
            }
        }
        events
    }

    fn tokens(&self, lock: &str) -> Vec<Option<Token>> {
        let entries = self.engine.machine.queue_of(&name(lock)).entries;
        entries.into_iter().map(|(_, token)| token).collect()
    }

    fn observed_tokens(&self) -> Vec<Option<Token>> {
        self.mirror.holders().iter().map(|it| it.token).collect()
    }

    /// What the mirror should have, found without a scan.
    fn truth(&self) -> Vec<LockState> {
        let machine = &self.engine.machine;
        let scope = self.mirror.scope();
        let names = LOCKS.map(name).into_iter();
        let held = names.filter(|name| scope.includes(name) && machine.is_held(name));
        let state = |name: LockName| {
            let queue = machine.queue_of(&name);
            let tokens = queue.entries.iter().filter_map(|(_, token)| *token);
            let entries: Vec<_> = tokens.filter_map(|it| machine.holder(&name, it)).collect();
            let waiters = (queue.entries.len() - entries.len()) as u64;
            let waiters = if scope.has_waiters() { waiters } else { 0 };
            state_of(&LockInfo {
                name,
                is_unowned: queue.unowned,
                entries,
                waiters,
            })
        };
        held.map(state).collect()
    }

    fn mirrored(&self) -> Vec<LockState> {
        self.mirror.locks().iter().map(state_of).collect()
    }
}

const LOCKS: [&str; 3] = ["a", "ab", "b"];

type LockState = (
    LockName,
    bool,
    u64,
    Vec<(Option<Token>, Option<LockValue>, bool)>,
);

fn state_of(lock: &LockInfo) -> LockState {
    let holders = lock
        .holders()
        .map(|it| (it.token, it.value.clone(), it.is_left));
    (
        lock.name.clone(),
        lock.is_unowned,
        lock.waiters,
        holders.collect(),
    )
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn a_mirror_goes_forward_through_real_states_and_waits_only_at_the_last(
        is_observer: bool,
        steps in prop::collection::vec((0..24_u8, 0..3_usize, 0..1_000_usize), 1..80),
    ) {
        let mut world = if is_observer {
            World::new(Scope::Holders(name("a"))).with_little_memory()
        } else {
            World::new(prefix("a"))
        };
        let mut states = vec![world.truth()];
        let mut calls = vec![Seq(0)];
        for (action, lock, pick) in steps {
            let lock = LOCKS[lock];
            let acquired = calls[pick % calls.len()];
            match action {
                0 | 1 => calls.push(world.acquire(lock, LockMode::Exclusive)),
                2 => for _ in 0..pick % 50 {
                    calls.push(world.acquire(lock, LockMode::Shared));
                    states.push(world.truth());
                },
                3 | 4 => world.release(acquired),
                5 | 6 => world.set_value(acquired),
                7 => world.unowned(Verb::Lock, lock),
                8 => world.unowned(Verb::Unlock, lock),
                9 => {
                    let retention = Retention::new(HOLD).expect("a retention");
                    world.call(|id| Request::Retain { id, acquired, retention });
                }
                10 => if let Some(&Some(token)) = world.tokens(lock).first() {
                    let name = name(lock);
                    let reason = String::new();
                    let address = None;
                    world.call(|id| Request::Break { id, name, token, reason, address });
                },
                11 => {
                    let close = Request::CloseSession { client: client(), session: world.session };
                    world.engine.run(at(0), &close).expect("it is open");
                    world.session = world.engine.open();
                }
                12 => for command in world.engine.expire(at(2)) {
                    world.engine.apply(at(0), &command).expect("a retention ends");
                    states.push(world.truth());
                },
                // A watcher may accept a scan that spans a failover, and such a scan matches no
                // single state. So a watcher sees a failover only while its request is held.
                13 if is_observer || world.is_held => world.fail_over(),
                14 => drop(world.answer()),
                _ if world.read().is_some() => {
                    let mirrored = world.mirrored();
                    let place = states.iter().position(|state| *state == mirrored);
                    prop_assert!(place.is_some(), "a step back, or a state that never was");
                    states.drain(..place.unwrap_or(0));
                }
                _ => prop_assert!(!world.is_held || world.mirrored() == world.truth()),
            }
            states.push(world.truth());
        }
        world.events();
        prop_assert!(world.mirrored() == world.truth(), "a wake-up was lost");
    }
}

#[test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
fn a_thousand_holders_are_observed_exactly_although_they_change_faster_than_pages_come() {
    let mut world = World::new(Scope::Holders(name("a")));
    let mut calls: Vec<_> = (0..1_000)
        .map(|_| world.acquire("a", LockMode::Shared))
        .collect();
    let mut states = Vec::new();
    let mut seen = 0;
    while seen < 3 {
        // Reaching one state may take a scan and a replay, of up to 40 pages each.
        assert!(states.len() < (seen + 1) * 80 * 60, "the observer starves");
        for _ in 0..30 {
            world.release(calls.remove(0));
            states.push(world.tokens("a"));
            calls.push(world.acquire("a", LockMode::Shared));
            states.push(world.tokens("a"));
        }
        if world.read().is_some() {
            assert!(states.contains(&world.observed_tokens()));
            seen += 1;
        }
    }
}

#[test]
fn a_command_that_fills_several_pages_is_seen_whole() {
    let mut world = World::new(prefix(""));
    let writer = world.acquire("a", LockMode::Exclusive);
    for _ in 0..100 {
        world.acquire("a", LockMode::Shared);
    }
    world.events();
    world.release(writer);
    let pages = (1..10).find(|_| world.read().is_some());
    assert!(pages > Some(2), "{pages:?}");
    assert_eq!(world.mirrored(), world.truth());
}

#[test]
fn an_observer_that_lags_skips_to_the_present_and_waiters_do_not_wake_it() {
    let mut world = World::new(Scope::Holders(name("a")));
    let holder = world.acquire("a", LockMode::Exclusive);
    assert_eq!(world.events(), ["scanned"]);
    let waiter = world.acquire("a", LockMode::Exclusive);
    world.release(waiter);
    world.flicker("ab", 1);
    assert_eq!(world.answer(), None);
    (0..100).for_each(|_| world.set_value(holder));
    assert_eq!(world.events(), ["scanned"]);
    assert_eq!(world.mirrored(), world.truth());
}

#[test]
fn a_watcher_gets_every_change_until_the_journal_overflows() {
    let mut world = World::new(prefix("a")).with_little_memory();
    world.events();
    world.flicker("a", 300);
    world.flicker("b", 1_000);
    assert_eq!(world.events(), ["locked", "unlocked"].repeat(300));
    world.flicker("a", 1_000);
    assert_eq!(world.events(), ["scanned"]);
    world.flicker("a", 1);
    assert_eq!(world.events(), ["locked", "unlocked"]);
}

#[test]
fn a_watcher_resynchronizes_although_the_journal_overflows_during_every_scan() {
    let mut world = World::new(prefix("a")).with_little_memory();
    for _ in 0..40 {
        world.acquire("a", LockMode::Shared);
    }
    let progress = (0..3).find_map(|_| {
        world.flicker("ab", 500);
        world.read()
    });
    assert_matches!(progress, Some(Progress::Scanned { .. }));
    assert_eq!(world.mirrored(), world.truth());
}

#[test]
fn a_hidden_lock_is_neither_scanned_nor_wakes_a_watcher() {
    let mut world = World::new(prefix(""));
    world.unowned(Verb::Lock, "b");
    // Another client, which sees everything, has a journal for the same prefix.
    world.read();
    let visible = Some(["a*".parse().expect("a pattern")].into_iter().collect());
    let prefix = String::new();
    world.mirror = Mirror::new(Scope::Prefix { prefix, visible });
    world.events();
    assert_eq!(world.mirror.locks(), []);
    world.flicker("b", 2);
    assert_eq!(world.answer(), None);
    world.flicker("ab", 1);
    assert_eq!(world.events(), ["locked", "unlocked"]);
}

#[test]
fn idle_scopes_make_room_and_waiting_requests_are_limited_and_all_expire() {
    let mut world = World::new(prefix("")).with_little_memory();
    for scope in 0..1_000 {
        world.mirror = Mirror::new(prefix(&scope.to_string()));
        world.read().expect("a state");
    }
    let refused = (0..1_000).find_map(|held| Some((held, world.send()?)));
    let (held, refusal) = refused.expect("there is a limit");
    assert_eq!(refusal, Err(Refusal::Overloaded(Resource::Calls)));
    assert!((450..512).contains(&held), "{held}");

    let Engine {
        leader, machine, ..
    } = &mut world.engine;
    assert_eq!(leader.next_wake(ROOM), Now(HOLD));
    assert_eq!(
        std::iter::from_fn(|| leader.pop_due_watch(Now(HOLD), machine)).count(),
        held
    );
    assert!(!leader.watches.is_empty());
    assert_eq!(leader.pop_due_watch(Now(LINGER), machine), None);
    assert!(leader.watches.is_empty());
    world.flicker("999", 1);
    assert_eq!(world.events(), ["scanned"], "the scope opens again");
}

#[test]
fn waiting_requests_have_a_64th_of_the_memory_and_end_with_the_leadership() {
    const MIB: u64 = 1 << 20;
    let visible: LockPatterns = ["a*".parse().expect("a pattern")].into_iter().collect();
    let each = 512 + 2 * (1_000 + visible.max_encoded_bytes() as u64);
    for (memory, budget) in [(MIB, MIB / 4), (64 * MIB, MIB), (4_096 * MIB, 16 * MIB)] {
        let prefix = "a".repeat(1_000);
        let visible = Some(visible.clone());
        let mut world = World::new(Scope::Prefix { prefix, visible });
        world.engine.limits.memory = Some(memory);
        world.read().expect("a state");
        // The scope itself costs as much as one waiting request, and the same amount stays free for
        // a new scope.
        let room = budget / each - 2;
        assert_eq!((0..=room).find(|_| world.send().is_some()), Some(room));
        let Engine {
            leader, machine, ..
        } = &mut world.engine;
        assert!(leader.pop_due_watch(Now(HOLD), machine).is_some());
        assert_eq!(world.send(), None, "the answered one has made room");
        assert_eq!(world.engine.leader.into_polls().count() as u64, room);
    }
}

#[test]
fn an_observer_gets_each_update_once_if_they_fit_into_a_page_or_it_does_not_wait() {
    for (updates, hold) in [(3, HOLD), (100, Duration::ZERO)] {
        let mut world = World::new(Scope::Holders(name("a")));
        let holder = world.acquire("a", LockMode::Exclusive);
        world.read().expect("a state");
        (0..updates).for_each(|_| world.set_value(holder));
        let mut received = 0;
        while world.mirrored() != world.truth() {
            let request = world.mirror.request(hold);
            let Plan::Read(Ok(Answer::Updates(page))) = world.engine.plan(at(0), &request) else {
                panic!("no page");
            };
            assert!(!page.is_reset);
            received += page.page.len();
            world.mirror.apply(*page);
        }
        assert_eq!(received, updates);
    }
}

#[test]
fn a_cursor_of_another_history_or_of_the_future_begins_a_scan() {
    let mut world = World::new(prefix(""));
    world.read();
    for is_future in [false, true] {
        let Request::Watch(mut request) = world.mirror.request(HOLD) else {
            panic!("not a watch");
        };
        let cursor = request.from.as_mut().expect("it has read");
        if is_future {
            cursor.next.op = cursor.next.op.next();
        } else {
            cursor.history.1 = view().next(ServerId::B);
        }
        let plan = world.engine.plan(at(0), &Request::Watch(request));
        assert_matches!(plan, Plan::Read(Ok(Answer::Updates(it))) if it.is_reset);
    }
}

#[test]
fn a_scope_lingers_from_its_last_request_and_then_leaves_nothing_behind() {
    let mut world = World::new(prefix("a"));
    world.events();
    world.flicker("a", 1);
    world.read().expect("it is woken");
    let engine = &mut world.engine;
    assert_eq!(engine.leader.pop_woken_watch(&engine.machine), None);
    for now in [at(1), at(2)] {
        engine.plan(now, &world.mirror.request(Duration::ZERO));
        assert_eq!(engine.leader.next_hold_end(), Some(now.after(LINGER)));
    }
    let end = at(2).after(LINGER);
    assert_eq!(engine.leader.pop_due_watch(end, &engine.machine), None);
    engine.leader.watches.assert_idle();
}
