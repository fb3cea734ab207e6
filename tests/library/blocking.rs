//! The blocking client, on threads without a runtime and inside of one.

use std::assert_matches;
use std::thread;
use std::time::{Duration, Instant, UNIX_EPOCH};

use lockservice::blocking::Clerk;
use lockservice::clerk::WithLockError;
use lockservice::testkit::{Cluster, Pair, PairOptions};
use lockservice::{AcquireError, GuardState, LockMode, LossReason, Servers, WatchEvent};
use tokio::runtime::Runtime;

const LEASE: Duration = Duration::from_secs(3);

/// For waits that must time out.
const MOMENT: Duration = Duration::from_millis(100);

/// Longer than any step takes.
const LONG: Duration = Duration::from_mins(1);

/// A pair of servers, and the runtime that they need.
struct Fixture {
    pair: Pair,
    runtime: Runtime,
}

impl Fixture {
    fn start() -> Self {
        let runtime = Runtime::new().expect("a runtime");
        let pair = runtime.block_on(Pair::start(PairOptions::threads()));
        Self { pair, runtime }
    }

    fn servers(&self) -> Servers {
        self.pair.servers().clone()
    }

    fn clerk(&self) -> Clerk {
        self.clerk_with_lease(LEASE)
    }

    fn clerk_with_lease(&self, lease: Duration) -> Clerk {
        let builder = lockservice::Clerk::builder(self.servers()).lease(lease);
        Clerk::connect_with(builder).expect("a server answers")
    }
}

#[test]
fn a_thread_without_a_runtime_locks_acquires_and_sees() {
    let fixture = Fixture::start();
    let clerk = Clerk::connect(fixture.servers()).expect("a server answers");
    assert_eq!(clerk.ping(), Ok(()));
    assert!(clerk.lock("plain").expect("an answer"));
    assert!(clerk.unlock("plain".to_owned()).expect("an answer"));

    let guard = clerk.acquire("job").expect("it is free");
    assert_eq!(guard.state(), GuardState::Held);
    assert!(guard.safe_until() > Instant::now());
    assert!(!clerk.try_acquire("job").expect("an answer").is_acquired());
    let short = clerk.request("job").timeout(Duration::from_secs(1));
    let error = short.acquire().expect_err("it is held");
    assert_matches!(error, AcquireError::TimedOut { is_own: true, .. });
    let shown = clerk.show(guard.name()).expect("an answer");
    assert_eq!(
        shown.holders().next().map(|held| held.client),
        Some(clerk.client())
    );
    guard.release().expect("it was held");

    let both = clerk.acquire_all(["b", "a"]).expect("they are free");
    let names: Vec<_> = both.iter().map(|guard| guard.name().as_str()).collect();
    assert_eq!(names, ["a", "b"]);
    let listed = clerk.list("").expect("an answer");
    assert_eq!(listed.len(), 2, "{listed:?}");
    let mut watch = clerk.as_async().watch("");
    let change = clerk.block_on(watch.next()).expect("an answer");
    assert_eq!(change.name.as_str(), "a");
    let other = clerk.clone();
    clerk.close();
    assert!(other.is_closed());
    assert_eq!(both[0].state(), GuardState::Lost);
}

#[test]
fn threads_share_a_clerk_and_wait_for_their_turns() {
    let fixture = Fixture::start();
    let clerk = fixture.clerk();
    let inside = std::sync::Mutex::new(0);
    thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| {
                let work = |guard: &lockservice::blocking::LockGuard| {
                    *inside.try_lock().expect("nobody else is inside") += 1;
                    let shown = clerk.show("job").expect("an answer");
                    let holders: Vec<_> = shown.holders().map(|it| (it.mode, it.token)).collect();
                    assert_eq!(holders, [(LockMode::Exclusive, Some(guard.token()))]);
                };
                clerk
                    .with_lock("job", work)
                    .expect("it is held till the end");
            });
        }
    });
    assert_eq!(inside.into_inner().ok(), Some(8));
}

#[test]
fn a_lock_is_kept_while_its_thread_is_blocked() {
    let fixture = Fixture::start();
    let guard = fixture.clerk().acquire("job").expect("it is free");
    #[expect(clippy::disallowed_methods, reason = "a blocked thread is the subject")]
    thread::sleep(LEASE * 4 / 3);
    assert_eq!(guard.state(), GuardState::Held);
    assert_eq!(guard.lost_within(MOMENT), None);
}

#[test]
fn a_lock_is_given_back_when_its_guard_and_clerk_are_dropped() {
    let fixture = Fixture::start();
    let clerk = fixture.clerk_with_lease(LONG * 2);
    let guard = clerk.acquire("job").expect("it is free");
    drop(clerk);
    assert_eq!(guard.state(), GuardState::Held);
    drop(guard);
    let next = fixture.clerk().request("job").timeout(LONG).acquire();
    let next = next.expect("it is given back before its lease is over");
    next.release().expect("it was held");
}

#[test]
fn work_that_outlives_its_lock_has_no_output() {
    let mut fixture = Fixture::start();
    let clerk = fixture.clerk();
    let done = clerk.with_lock("job", |guard| {
        let token = guard.token();
        let broken = fixture.clerk().break_lock("job", token, "a test");
        assert!(broken.expect("an answer").is_broken());
        guard.lost_within(LONG)
    });
    assert_eq!(done, Err(WithLockError::Lost(LossReason::Broken)));

    let guard = clerk.acquire("job").expect("it is free");
    for server in fixture.servers().ids() {
        fixture.pair.kill(server);
    }
    assert_eq!(guard.lost_within(LONG), Some(LossReason::Expired));
}

#[test]
fn it_works_where_a_runtime_lets_a_thread_block_and_panics_where_it_does_not() {
    let fixture = Fixture::start();
    let servers = fixture.servers();
    let blocking = fixture.runtime.spawn_blocking(move || {
        let clerk = Clerk::connect(servers).expect("a server answers");
        clerk.lock("job").expect("an answer")
    });
    assert!(fixture.runtime.block_on(blocking).expect("it ends"));

    let servers = fixture.servers();
    let task = fixture
        .runtime
        .spawn(async move { Clerk::connect(servers).map(drop) });
    let panic = fixture
        .runtime
        .block_on(task)
        .expect_err("it panics")
        .into_panic();
    let message = panic.downcast_ref::<&str>().copied();
    let message = message.or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    let message = message.expect("it is text");
    assert!(
        message.starts_with("Cannot start a runtime from within a runtime"),
        "{message}"
    );
}

#[test]
fn a_thread_publishes_observes_and_watches_values_and_weights() {
    let fixture = Fixture::start();
    let cluster = fixture.runtime.block_on(Cluster::start(3));
    for servers in [fixture.servers(), cluster.servers().clone()] {
        let clerk = Clerk::connect(servers).expect("a server answers");
        let mut states = clerk.observe("pool");
        let mut events = clerk.watch("po");
        assert_eq!(states.next(), Some(Ok(vec![])));
        assert_eq!(states.next_within(Duration::from_millis(20)), Ok(None));
        let mut expect = |event: &str, value: Option<&str>| {
            let holders = states.next().expect("it is open").expect("an answer");
            let holder = holders.first().map(|it| (it.weight, it.value.as_deref()));
            assert_eq!(holder, value.map(|value| (3, Some(value))));
            match events.next_within(LONG) {
                Ok(Some(WatchEvent::Change(change))) => assert_eq!(change.event.name(), event),
                other => panic!("{other:?}"),
            }
        };
        let request = clerk.request("pool").permits(5).weight(3).value("one");
        let worked = request.with_lock(|guard| {
            expect("granted", Some("one"));
            guard.set_value("two").expect("it is held");
            expect("updated", Some("two"));
        });
        worked.expect("it was held");
        expect("ended", None);
        clerk.close();
        assert_eq!((states.take(9).count(), events.take(9).count()), (1, 1));
    }
}

#[test]
fn work_under_several_locks_fails_if_one_was_lost() {
    let fixture = Fixture::start();
    let clerk = fixture.clerk_with_lease(LONG);
    assert_eq!(clerk.with_locks(["a", "b"], <[_]>::len).expect("free"), 2);
    let worked = clerk.with_locks(["a", "b"], |guards| {
        clerk.break_lock("a", guards[0].token(), "a test")
    });
    worked.expect_err("one was broken");
    let next = clerk.campaign("b").expect("the other was released");
    assert_eq!(next.state(), GuardState::Held);
}

#[test]
fn threads_run_a_job_once_take_any_lock_and_pass_a_ticket_on_both_engines() {
    let fixture = Fixture::start();
    let cluster = fixture.runtime.block_on(Cluster::start(3));
    for servers in [fixture.servers(), cluster.servers().clone()] {
        let connect = || Clerk::connect(servers.clone()).expect("a server answers");
        let alice = connect();
        let bob = connect();
        let job = || alice.once_per("job", LONG).at(UNIX_EPOCH + LONG * 3 / 2);
        assert_eq!(job().run(|_| Err::<(), _>(1)), Ok(Some(Err(1))));
        let period = job().run(|guard| {
            assert!(!job().try_begin().expect("an answer").is_acquired());
            guard.period().ok_or(())
        });
        assert_eq!(period, Ok(Some(Ok(60))));
        assert_eq!(job().run(|_| Err::<(), _>(1)), Ok(None));

        let first = alice.acquire_any(["a", "b"]).expect("both are free");
        let second = bob.request_any(["a", "b"]).try_acquire();
        let second = second.expect("an answer").acquired().expect("one is free");
        assert_eq!([first.name().as_str(), second.name().as_str()], ["a", "b"]);

        let (ticket, token) = alice.acquire_ticket("deploy", LONG).expect("it is free");
        let ticket = bob.resume_ticket(&ticket).expect("it is held").detach();
        assert_eq!(bob.renew_ticket(&ticket), Ok(token));
        let guard = bob.resume_ticket(&ticket).expect("it is held");
        assert_eq!(alice.release_ticket(&ticket), Ok(()));
        assert_eq!(guard.lost_within(LONG), Some(LossReason::SessionLost));
    }
}
