//! Warnings about requests that wait for their own clerk.

use tokio::runtime::Handle;
use tracing::Level;

use super::logs::Log;
use super::*;
use crate::service::Acquired::{Granted, Queued};
use crate::types::Token;

const LIMIT: Duration = Duration::from_secs(5);

/// Waits in vain. Returns whether the error says that its own clerk held the lock.
async fn waits_for_its_own(request: LockRequest) -> bool {
    match request.timeout(LIMIT).acquire().await {
        Err(AcquireError::TimedOut { is_own, .. }) => is_own,
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn a_task_that_waits_for_its_own_guard_is_told_once() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    let (warnings, _keeps) = Log::keep(Level::WARN);
    pair.a.on_acquires([Granted(Token(1)), Queued, Queued]);
    let guard = clerk.acquire("x").await.expect("granted");
    assert!(waits_for_its_own(clerk.request("x")).await);
    assert!(waits_for_its_own(clerk.request("x")).await);
    let told = warnings.take();
    assert!(
        told.len() == 1 && told[0].contains("its own task"),
        "{told:?}"
    );

    drop(guard);
    pair.a.on_acquires([Queued]);
    assert!(!waits_for_its_own(clerk.request("x")).await);
    assert_eq!(warnings.take(), [""; 0]);
}

/// Such a wait is no deadlock, because it ends when the other task releases the lock.
#[tokio::test(start_paused = true)]
async fn a_task_that_waits_for_another_task_of_its_clerk_is_not_warned() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    let (warnings, _keeps) = Log::keep(Level::WARN);
    pair.a.on_acquires([Granted(Token(1)), Queued]);
    let request = clerk.request("x");
    let held = tokio::spawn(request.acquire()).await.expect("it ends");
    let _guard = held.expect("granted");
    assert!(waits_for_its_own(clerk.request("x")).await);
    assert_eq!(warnings.take(), [""; 0]);
}

/// Spawns `work`, which waits for its own lock after a while. Only it may be warned, and not the
/// task that has acquired the lock and asks for it first.
async fn only_the_work_is_told<T: Send + 'static>(
    warnings: &Log,
    wait: impl Future<Output = ()>,
    work: impl Future<Output = T> + Send + 'static,
) {
    let work = tokio::spawn(work);
    sleep(LIMIT).await;
    wait.await;
    assert_eq!(warnings.take(), [""; 0]);
    work.await.expect("it ends");
    let told = warnings.take();
    assert!(
        told.len() == 1 && told[0].contains("its own task"),
        "{told:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_guard_belongs_to_the_task_that_runs_its_work() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    let (warnings, _keeps) = Log::keep(Level::WARN);
    let wait_after = |delay| {
        let request = clerk.request("x");
        async move {
            sleep(delay).await;
            assert!(waits_for_its_own(request).await);
        }
    };
    pair.a.on_acquires([Granted(Token(1)), Queued, Queued]);
    let guard = clerk.acquire("x").await.expect("granted");
    let nested = wait_after(3 * LIMIT);
    let work = guard.with_guard(async |_| nested.await);
    only_the_work_is_told(&warnings, wait_after(Duration::ZERO), work).await;

    pair.a.on_acquires([Granted(Token(2)), Queued, Queued]);
    let guards = clerk.acquire_all(["x"]).await.expect("granted");
    let nested = wait_after(3 * LIMIT);
    let work = guards.with_guards(async |_| nested.await);
    only_the_work_is_told(&warnings, wait_after(Duration::ZERO), work).await;

    pair.a.on_acquires([Granted(Token(3)), Queued, Queued]);
    let job = clerk
        .once("x", "key")
        .remember_forever()
        .begin()
        .await
        .expect("answered");
    let job = job.due().expect("it has not run");
    let nested = wait_after(3 * LIMIT);
    let work = job.with_guard(async |_| nested.map(Err::<(), ()>).await);
    only_the_work_is_told(&warnings, wait_after(Duration::ZERO), work).await;
}

#[tokio::test(start_paused = true)]
async fn the_guard_of_a_mutex_belongs_to_the_task_that_runs_its_work() {
    let pair = Pair::up().await;
    let mutex = pair.clerk().await.mutex("x").expect("a name");
    let (warnings, _keeps) = Log::keep(Level::WARN);
    let wait_after = |delay| {
        let mutex = mutex.clone();
        async move {
            sleep(delay).await;
            assert!(timeout(LIMIT, mutex.lock()).await.is_err());
        }
    };
    let guard = mutex.lock().await.expect("granted");
    let nested = wait_after(3 * LIMIT);
    let work = guard.with_guard(async |_| nested.await);
    only_the_work_is_told(&warnings, wait_after(Duration::ZERO), work).await;
}

#[tokio::test(start_paused = true)]
async fn a_request_that_waits_for_what_its_clerk_has_locked_is_told() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    let (warnings, _keeps) = Log::keep(Level::WARN);
    assert!(clerk.lock("x").await.expect("answered"));
    pair.a.on_acquires([Queued, Queued]);
    let other = tokio::spawn(waits_for_its_own(clerk.request("x")));
    assert!(other.await.expect("it ends"));
    let told = warnings.take();
    assert!(
        told.len() == 1 && told[0].contains("its own clerk"),
        "{told:?}"
    );

    assert!(clerk.unlock("x").await.expect("answered"));
    assert!(!waits_for_its_own(clerk.request("x")).await);
    assert_eq!(warnings.take(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn what_a_clerk_holds_and_shares_is_not_in_its_way() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    let (warnings, _keeps) = Log::keep(Level::WARN);
    let ways: [fn(LockRequest) -> LockRequest; 2] = [LockRequest::shared, |it| it.permits(2)];
    for way in ways {
        pair.a.on_acquires([Granted(Token(1)), Queued, Queued]);
        let guard = way(clerk.request("x")).acquire().await.expect("granted");
        assert!(!waits_for_its_own(way(clerk.request("x"))).await);
        assert_eq!(warnings.take(), [""; 0]);
        assert!(waits_for_its_own(clerk.request("x")).await, "alone");
        assert_eq!(warnings.take().len(), 1);
        drop(guard);
    }
}

/// Waits in vain for a shared lock, as behind a writer.
async fn read_behind_a_writer(pair: &Pair, clerk: &Clerk, millis: u64) {
    pair.a.on_acquires([Queued]);
    let read = clerk.request("x").shared().acquire();
    assert!(timeout(Duration::from_millis(millis), read).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_reader_that_waits_under_its_own_shared_guard_is_told_once_after_five_seconds() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    let (warnings, _keeps) = Log::keep(Level::WARN);
    let read = || clerk.request("x").shared().acquire();
    let _outer = read().await.expect("granted");
    for _ in 0..20 {
        drop(read().await.expect("granted"));
    }
    assert!(clerk.shared.own.remembered_readers() <= 4);
    let _other = tokio::spawn(read()).await.expect("it ends");
    read_behind_a_writer(&pair, &clerk, 4_900).await;
    assert_eq!(warnings.take(), [""; 0]);
    read_behind_a_writer(&pair, &clerk, 5_100).await;
    let told = warnings.take();
    assert!(
        told.len() == 1 && told[0].contains("its own task"),
        "{told:?}"
    );
    read_behind_a_writer(&pair, &clerk, 5_100).await;
    assert_eq!(warnings.take(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_reader_is_not_warned_of_other_readers_or_of_a_guard_that_it_held_for_part_of_its_wait() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    let (warnings, _keeps) = Log::keep(Level::WARN);
    let read = || clerk.request("x").shared().acquire();
    let _other = tokio::spawn(read()).await.expect("it ends");
    let handed_on = read().await.expect("granted");
    tokio::spawn(sleep(LIMIT / 2).map(|()| drop(handed_on)));
    read_behind_a_writer(&pair, &clerk, 60_000).await;
    let later = sleep(LIMIT / 2).then(|()| read());
    let ((), later) = tokio::join!(read_behind_a_writer(&pair, &clerk, 60_000), later);
    assert!(later.is_ok());
    assert_eq!(warnings.take(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_reader_is_warned_of_a_guard_that_has_moved_to_its_thread_but_not_to_another() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    let (warnings, _keeps) = Log::keep(Level::WARN);
    let read = tokio::spawn(clerk.request("x").shared().acquire());
    let guard = read.await.expect("it ends").expect("granted");
    let runtime = Handle::current();
    let take_over = || {
        let _context = runtime.enter();
        guard.begin_on_thread().expect("held");
    };
    std::thread::scope(|scope| scope.spawn(take_over).join()).expect("it ends");
    read_behind_a_writer(&pair, &clerk, 60_000).await;
    assert_eq!(warnings.take(), [""; 0]);
    take_over();
    read_behind_a_writer(&pair, &clerk, 60_000).await;
    assert_eq!(warnings.take().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_task_that_spawns_the_work_of_its_guards_is_not_warned() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    let (warnings, _keeps) = Log::keep(Level::WARN);
    let reader = clerk.request("x").shared().acquire().await;
    tokio::spawn(
        reader
            .expect("granted")
            .with_guard(async |_| sleep(4 * LIMIT).await),
    );
    read_behind_a_writer(&pair, &clerk, 10_000).await;
    let mutex = clerk.mutex("y").expect("a name");
    for _ in 0..3 {
        let guard = mutex.lock().await.expect("granted");
        tokio::spawn(guard.with_guard(async |_| sleep(LIMIT).await));
    }
    assert_eq!(warnings.take(), [""; 0]);
}
