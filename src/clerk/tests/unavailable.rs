//! What a call reports if the servers do not answer, or are at a limit.

use std::assert_matches;

use super::*;

#[tokio::test(start_paused = true)]
async fn a_call_without_an_answer_may_have_happened() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    pair.a.on_every_call(Reply::Never);
    pair.b.on_every_call(Reply::Never);
    let (done, elapsed) = timed(clerk.lock("x")).await;
    let error = done.expect_err("nobody answers");
    assert!(is_about(elapsed, TIMEOUT), "{elapsed:?}");
    assert!(error.may_have_happened());
    let text = error.to_string();
    assert!(
        text.contains("10s") && text.contains("memory:b: no answer"),
        "{text}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_call_to_a_pair_that_is_down_has_not_happened() {
    let mut pair = Pair::up().await;
    let timeout = Duration::from_secs(1);
    let clerk = pair
        .builder()
        .timeout(timeout)
        .connect()
        .await
        .expect("answered");
    pair.kill().await;
    sleep(Duration::from_millis(1)).await;
    let (done, elapsed) = timed(clerk.lock("x")).await;
    let error = done.expect_err("nobody listens");
    assert!(is_about(elapsed, timeout), "{elapsed:?}");
    assert!(!error.may_have_happened());
    let Unavailable::Unanswered {
        attempts: report, ..
    } = reason(error)
    else {
        panic!("not answered")
    };
    for server in report.servers() {
        assert!(server.attempts > 3 && server.attempts < 20, "{report}");
        let Some(AttemptError::Dial(reason)) = &server.last else {
            panic!("{report}")
        };
        assert_matches!(**reason, DialError::Refused(_), "{report}");
    }
}

/// A network on which, once it is stuck, dialling neither succeeds nor fails.
#[derive(Debug)]
struct Sticky {
    network: MemoryNetwork,
    stuck: AtomicBool,
}

impl Network for Sticky {
    fn connect<'a>(&'a self, addr: &'a Addr) -> BoxFuture<'a, io::Result<Stream>> {
        if self.stuck.load(Ordering::Relaxed) {
            return std::future::pending().boxed();
        }
        self.network.connect(addr)
    }

    fn listen<'a>(&'a self, addr: &'a Addr) -> BoxFuture<'a, io::Result<Listener>> {
        self.network.listen(addr)
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_that_only_waited_for_connections_has_not_happened() {
    let mut pair = Pair::up().await;
    let network = Arc::new(Sticky {
        network: pair.network.clone(),
        stuck: AtomicBool::new(false),
    });
    let timeout = Duration::from_secs(5);
    let builder = pair.builder().network(network.clone()).timeout(timeout);
    let clerk = builder.connect().await.expect("answered");
    pair.a.on_every_call(Reply::No(Refusal::NotReady));
    pair.b.on_every_call(Reply::No(Refusal::NotReady));
    let gets_stuck = async {
        pair.a.was_asked(2).await;
        pair.b.was_asked(1).await;
        network.stuck.store(true, Ordering::Relaxed);
        pair.kill().await;
    };
    let (done, ()) = tokio::join!(clerk.lock("x"), gets_stuck);
    let error = done.expect_err("stuck");
    assert!(!error.may_have_happened(), "{error}");
    let Unavailable::Unanswered {
        attempts: report, ..
    } = reason(error)
    else {
        panic!("not answered")
    };
    for server in report.servers() {
        assert!((2..8).contains(&server.attempts), "{report}");
        assert_matches!(server.last, Some(AttemptError::NoConnection), "{report}");
    }
}

#[tokio::test(start_paused = true)]
async fn connecting_in_vain_tells_what_was_tried() {
    let pair = Pair::down();
    let (connected, elapsed) = timed(pair.builder().connect()).await;
    let error = connected.expect_err("nobody listens");
    assert!(is_about(elapsed, TIMEOUT), "{elapsed:?}");
    let text = error.to_string();
    assert!(
        text.contains("memory:a: nobody listens") && text.contains("10s"),
        "{text}"
    );
}

#[tokio::test(start_paused = true)]
async fn an_overload_that_passes_is_waited_for() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    pair.a
        .on_calls([Reply::No(Refusal::Overloaded(Resource::Calls)); 5]);
    pair.b
        .on_every_call(Reply::No(Refusal::Overloaded(Resource::Calls)));
    assert!(clerk.lock("x").await.expect("answered"));
}

/// A limit that waiting does not cure.
#[tokio::test(start_paused = true)]
async fn a_full_table_is_told_at_once() {
    for resource in [Resource::Locks, Resource::Clients, Resource::Broken] {
        let pair = Pair::up().await;
        let clerk = pair.clerk().await;
        let refusal = Refusal::Overloaded(resource);
        pair.a.on_every_call(Reply::No(refusal));
        let (answer, elapsed) = timed(clerk.lock("x")).await;
        let reason = reason(answer.expect_err("overloaded"));
        assert_matches!(reason, Unavailable::Overloaded { resource: of, .. } if of == resource);
        assert!(is_about(elapsed, Duration::ZERO), "{elapsed:?}");
        assert_eq!((pair.a.calls().len(), pair.b.calls().len()), (1, 0));
    }
}

/// For every timeout, including one that ends just when a retry would be in flight. (In seconds,
/// because tarpc counts deadlines by a clock that a test cannot stop.)
#[tokio::test(start_paused = true)]
async fn an_overload_that_stays_is_told_and_leaves_nothing_open() {
    for millis in (2_000..2_500).step_by(10) {
        let pair = Pair::up().await;
        let limit = Duration::from_millis(millis);
        let clerk = pair
            .builder()
            .timeout(limit)
            .connect()
            .await
            .expect("answered");
        let slow = Reply::LateNo(
            Duration::from_millis(40),
            Refusal::Overloaded(Resource::Calls),
        );
        pair.a.on_every_call(slow);
        pair.b.on_every_call(slow);
        let (answer, elapsed) = timed(clerk.lock("x")).await;
        let reason = reason(answer.expect_err("overloaded"));
        let Unavailable::Overloaded { resource, after } = reason else {
            panic!("within {limit:?}: {reason}")
        };
        assert_eq!(resource, Resource::Calls);
        assert!(after <= limit, "within {limit:?}: {after:?}");
        assert!(
            elapsed <= limit && elapsed >= limit / 2,
            "{limit:?}: {elapsed:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_refusal_beside_a_try_that_may_still_be_executed_is_not_the_end() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    pair.a.on_every_call(Reply::Late(HEDGE_DELAY * 2));
    pair.b
        .on_every_call(Reply::No(Refusal::Overloaded(Resource::Locks)));
    let (answer, elapsed) = timed(clerk.lock("x")).await;
    assert_matches!(answer, Ok(true));
    assert!(is_about(elapsed, HEDGE_DELAY * 2), "{elapsed:?}");
    assert_eq!((pair.a.calls().len(), pair.b.calls().len()), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn a_call_whose_lost_session_cannot_be_replaced_is_told_at_once() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    for fake in [&pair.a, &pair.b] {
        fake.on_every_call(Reply::No(Refusal::UnknownSession));
        fake.on_others(Reply::No(Refusal::Overloaded(Resource::Clients)));
    }
    let calls = [clerk.lock("x"), clerk.lock("y")];
    for (answer, elapsed) in join_all(calls.map(timed)).await {
        let resource = Resource::Clients;
        let reason = reason(answer.expect_err("overloaded"));
        assert_matches!(reason, Unavailable::Overloaded { resource: of, .. } if of == resource);
        assert!(is_about(elapsed, Duration::ZERO), "{elapsed:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_overload_after_a_try_that_may_have_happened_leaves_that_open() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    pair.a
        .on_every_call(Reply::No(Refusal::Overloaded(Resource::Calls)));
    pair.a.on_calls([Reply::HangUp]);
    pair.b
        .on_every_call(Reply::No(Refusal::Overloaded(Resource::Calls)));
    let error = clerk.lock("x").await.expect_err("overloaded");
    assert!(error.may_have_happened(), "{error}");
    let Unavailable::Unanswered {
        attempts: report, ..
    } = reason(error)
    else {
        panic!("not answered");
    };
    let a = &report.servers()[0];
    assert_matches!(a.refused, Some(AttemptError::Refused(_)), "{report}");
}

#[tokio::test(start_paused = true)]
async fn an_endless_timeout_is_no_trouble() {
    let pair = Pair::up().await;
    let builder = pair
        .builder()
        .timeout(Duration::MAX)
        .hedge_delay(Duration::MAX);
    let clerk = builder.connect().await.expect("answered");
    assert!(clerk.lock("x").await.expect("answered"));
}
