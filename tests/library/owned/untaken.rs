//! Requests that are kept, but no longer polled. The clock is paused.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::LocalBoxFuture;
use futures::{FutureExt as _, poll};
use lockservice::{AcquireError, Clerk, CohortMutex};
use tokio::time::{sleep, timeout};
use tracing::subscriber::{DefaultGuard, set_default};
use tracing::{Dispatch, Event, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt as _};
use tracing_subscriber::registry;

use super::fixture::{Engine, LONG};

const SECOND: Duration = Duration::from_secs(1);

#[derive(Clone, Default)]
struct Warnings(Arc<AtomicUsize>);

impl<S: Subscriber> Layer<S> for Warnings {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let is_warning = event.metadata().name() == "self_deadlock";
        self.0.fetch_add(is_warning.into(), Ordering::SeqCst);
    }
}

impl Warnings {
    fn count() -> (Self, DefaultGuard) {
        // With only one subscriber, the threads of other tests would disable the event.
        static OTHER: OnceLock<Dispatch> = OnceLock::new();
        OTHER.get_or_init(|| Dispatch::new(registry()));
        let warnings = Self::default();
        (warnings.clone(), set_default(registry().with(warnings)))
    }

    async fn within(&self, time: Duration) -> usize {
        sleep(time).await;
        self.0.swap(0, Ordering::SeqCst)
    }

    async fn expect_one_after_five_seconds(&self, case: &str) {
        assert_eq!(self.within(SECOND * 49 / 10).await, 0, "{case}");
        assert_eq!(self.within(SECOND / 2).await, 1, "{case}");
        assert_eq!(self.within(SECOND * 70).await, 0, "{case}");
    }
}

const WAYS: [&str; 8] = [
    "acquire", "timeout", "work", "all", "any", "once", "ticket", "mutex",
];

/// Takes the lock `way`, and holds it for 10 s.
fn hold(clerk: &Clerk, way: &'static str) -> LocalBoxFuture<'static, ()> {
    async fn keep<T, E: std::fmt::Debug>(taking: impl Future<Output = Result<T, E>>) {
        let _held = taking.await.expect("granted");
        sleep(10 * SECOND).await;
    }
    let clerk = clerk.clone();
    let holding = async move {
        match way {
            "acquire" => keep(clerk.acquire(way)).await,
            "timeout" => keep(clerk.request(way).timeout(100 * LONG).acquire()).await,
            "work" => keep(clerk.with_guard(way, async |_| sleep(10 * SECOND).await)).await,
            "all" => keep(clerk.acquire_all([way])).await,
            "any" => keep(clerk.acquire_any([way])).await,
            "once" => keep(clerk.once(way, "key").remember(LONG).begin()).await,
            "ticket" => keep(clerk.acquire_ticket(way, 11 * SECOND)).await,
            _ => keep(clerk.mutex(way).expect("a name").lock()).await,
        }
    };
    holding.boxed_local()
}

#[tokio::test(start_paused = true)]
async fn a_grant_that_nobody_takes_is_reported_once_and_a_timeout_names_its_own_clerk() {
    let (warnings, _counts) = Warnings::count();
    for engine in Engine::BOTH {
        let servers = engine.simulate_with(10 * SECOND).await;
        let (clerk, other) = (servers.clerk(LONG).await, servers.clerk(LONG).await);
        for (way, is_queued) in WAYS.into_iter().flat_map(|it| [(it, true), (it, false)]) {
            let case = format!("{way}, queued: {is_queued}");
            let held = other.acquire(way).await.expect("granted");
            let mut parked = hold(&clerk, way);
            if is_queued {
                timeout(SECOND, &mut parked).await.expect_err("it waits");
                assert_eq!(warnings.within(10 * SECOND).await, 0, "{case}");
            }
            held.release().await.expect("held");
            if !is_queued {
                assert!(poll!(&mut parked).is_pending());
            }
            warnings.expect_one_after_five_seconds(&case).await;

            let again = tokio::spawn(clerk.request(way).timeout(SECOND).acquire()).await;
            let again = again.expect("no panic");
            let is_own = matches!(again, Err(AcquireError::TimedOut { is_own: true, .. }));
            assert!(is_own, "{case}: {again:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_grant_that_is_taken_or_dropped_is_not_reported() {
    let (warnings, _counts) = Warnings::count();
    for engine in Engine::BOTH {
        let servers = engine.simulate_with(10 * SECOND).await;
        let (clerk, other) = (servers.clerk(LONG).await, servers.clerk(LONG).await);
        for (way, is_taken) in WAYS.into_iter().flat_map(|it| [(it, true), (it, false)]) {
            let held = other.acquire(way).await.expect("granted");
            let mut late = hold(&clerk, way);
            timeout(SECOND, &mut late).await.expect_err("it waits");
            held.release().await.expect("held");
            sleep(4 * SECOND).await;
            if is_taken {
                late.await;
            } else {
                drop(late);
            }
            assert_eq!(warnings.within(10 * SECOND).await, 0, "{way}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_turn_at_a_mutex_that_nobody_takes_is_reported_with_or_without_its_grant() {
    let (warnings, _counts) = Warnings::count();
    let servers = Engine::Pair.simulate().await;
    let (clerk, other) = (servers.clerk(LONG).await, servers.clerk(LONG).await);
    let mutex = clerk.mutex("x").expect("a name");
    let lock = |mutex: &CohortMutex| {
        let mutex = mutex.clone();
        async move { mutex.lock().await.expect("granted") }
    };
    for is_contended in [false, true] {
        let guard = tokio::spawn(lock(&mutex)).await.expect("no panic");
        let mut parked = Box::pin(lock(&mutex));
        assert!(poll!(&mut parked).is_pending());
        let rival = is_contended.then(|| tokio::spawn(other.request("x").acquire()));
        assert_eq!(warnings.within(10 * SECOND).await, 0);
        drop(guard);
        // Tasks that give up behind it do not put the warning off.
        let impatient = async {
            loop {
                timeout(SECOND, mutex.lock()).await.expect_err("it waits");
            }
        };
        tokio::select! {
            () = warnings.expect_one_after_five_seconds("a turn") => {}
            () = impatient => {}
        }
        drop(rival);
    }
}

#[tokio::test(start_paused = true)]
async fn a_mutex_whose_release_waits_for_the_servers_is_not_reported() {
    let (warnings, _counts) = Warnings::count();
    let servers = Engine::Pair.simulate().await;
    let (clerk, uplink) = servers.clerk_with_uplink(LONG).await;
    let mutex = clerk.mutex("x").expect("a name");
    let guard = mutex.lock().await.expect("granted");
    uplink.cut();
    let _releasing = tokio::spawn(guard.release());
    sleep(SECOND).await;
    timeout(SECOND, mutex.lock()).await.expect_err("it waits");
    assert_eq!(warnings.within(20 * SECOND).await, 0);
}
