//! The manual's recipes for work under a lock: after a pause of the process, and in a
//! shutdown.

use std::cell::Cell;
use std::error::Error;
use std::io;
use std::sync::Barrier;
use std::time::Duration;

use lockservice::internals::config::LEASE;
use lockservice::testkit::{Pair, PairOptions};
use lockservice::{Clerk, LockGuard, Token};
use tokio::signal::unix::SignalKind;
use tokio::sync::Notify;
use tokio::sync::mpsc::{Receiver, channel};
use tokio::time::{advance, sleep};
use tokio_util::task::TaskTracker;

use crate::alone::Alone;

/// A fault that shows in half of the rounds hides in all of them once in a million runs.
const ROUNDS: usize = 20;

thread_local! {
    static STEPS: Cell<u32> = const { Cell::new(0) };
}

async fn owned(clerk: Clerk) -> Result<(), Box<dyn Error>> {
    let guard = clerk.acquire("jobs/nightly").await?; // waits for its turn
    guard.with_guard(async |_| work().await).await?; // drops the work if the lock is lost
    Ok(())
}

async fn work() {
    loop {
        sleep(LEASE / 10).await;
        STEPS.set(STEPS.get() + 1);
    }
}

/// Pauses a holder of [`work`] for longer than its lease, in each round. Returns how many steps the
/// work has taken after those pauses.
async fn late_steps(holder: impl AsyncFn(Clerk) -> Result<(), Box<dyn Error>>) -> u32 {
    let server = Alone::start().await;
    let mut late = 0;
    for _ in 0..ROUNDS {
        let pause = async {
            sleep(LEASE * 3 / 4).await;
            assert!(STEPS.replace(0) > 0, "the work has begun");
            advance(2 * LEASE).await;
        };
        let (ended, ()) = tokio::join!(Box::pin(holder(server.clerk().await)), pause);
        assert!(ended.is_err());
        late += STEPS.replace(0);
        sleep(2 * LEASE).await;
    }
    late
}

#[tokio::test(start_paused = true)]
async fn work_under_a_guard_takes_no_step_after_a_pause() {
    assert_eq!(late_steps(owned).await, 0);
    let several = async |clerk: Clerk| {
        let guards = clerk.acquire_all(["a", "b"]).await?;
        Ok(guards.with_guards(async |_| work().await).await?)
    };
    assert_eq!(late_steps(several).await, 0);
    let mutex = async |clerk: Clerk| {
        let guard = clerk.mutex("x")?.lock().await?;
        Ok(guard.with_guard(async |_| work().await).await?)
    };
    assert_eq!(late_steps(mutex).await, 0);
    let job = async |clerk: Clerk| {
        let job = clerk
            .once("x", "key")
            .remember_forever()
            .begin()
            .await?
            .due()
            .ok_or("done")?;
        let job = job.with_guard(async |_| -> io::Result<()> {
            work().await;
            Ok(())
        });
        Ok(job.await??)
    };
    assert_eq!(late_steps(job).await, 0);
}

/// The control of the test above.
#[tokio::test(start_paused = true)]
async fn work_that_is_polled_before_the_loss_takes_a_step_after_a_pause() {
    let unbiased = async |clerk: Clerk| {
        let guard = clerk.acquire("x").await?;
        tokio::select! {
            () = work() => Ok(()),
            reason = guard.lost() => Err(reason.to_string().into()),
        }
    };
    assert!(late_steps(unbiased).await > 0);
}

#[expect(unused_qualifications, reason = "the recipe has other imports")]
async fn compact_store(clerk: Clerk) -> Result<(), Box<dyn std::error::Error>> {
    let mut sigterm = signal(SignalKind::terminate())?;
    let tasks = TaskTracker::new();
    let running = tasks.token();
    let work = move |guard: &LockGuard| {
        let _running = running;
        compact(guard.token());
    };
    tokio::select! {
        result = clerk.with_guard_blocking("store", work) => result?,
        _ = sigterm.recv() => {}
    }
    tasks.close();
    tasks.wait().await;
    clerk.close().await;
    Ok(())
}

static COMPACTING: Notify = Notify::const_new();
static SIGNALLED: Notify = Notify::const_new();
static MAY_END: Barrier = Barrier::new(2);

fn compact(_: Token) {
    COMPACTING.notify_one();
    MAY_END.wait();
}

/// A signal that comes during the work. A real one would reach the other tests too.
#[expect(clippy::unnecessary_wraps, reason = "it stands for Tokio's function")]
fn signal(_: SignalKind) -> io::Result<Receiver<()>> {
    let (sender, signals) = channel(1);
    tokio::spawn(async move {
        COMPACTING.notified().await;
        sender.send(()).await.expect("the recipe listens");
        SIGNALLED.notify_one();
    });
    Ok(signals)
}

/// Whether a rival gets the lock within `limit` of the signal, while the thread still works.
async fn is_freed_early(
    recipe: impl AsyncFnOnce(Clerk) -> Result<(), Box<dyn Error>>,
    limit: Duration,
) -> bool {
    let pair = Pair::start(PairOptions::threads()).await;
    let rival = pair.clerk().await;
    let contend = async {
        SIGNALLED.notified().await;
        let acquired = rival.request("store").timeout(limit).acquire().await;
        MAY_END.wait();
        acquired.map_err(|it| assert!(it.is_timeout())).is_ok()
    };
    let (ended, is_freed) = tokio::join!(recipe(pair.clerk().await), contend);
    ended.expect("it shuts down");
    is_freed
}

#[tokio::test]
async fn a_shutdown_keeps_the_lock_of_a_thread_whether_or_not_it_waits_for_the_thread() {
    assert!(!is_freed_early(compact_store, Duration::from_secs(1)).await);

    let without_tracker = async |clerk: Clerk| {
        let mut sigterm = signal(SignalKind::terminate())?;
        tokio::select! {
            result = clerk.with_guard_blocking("store", |guard| compact(guard.token())) => result?,
            _ = sigterm.recv() => {}
        }
        clerk.close().await;
        Ok(())
    };
    assert!(!is_freed_early(without_tracker, Duration::from_secs(2)).await);
}

#[test]
fn the_recipes_are_those_of_the_manual() {
    let page = concat!(
        include_str!("../../docs/library.md"),
        include_str!("../../src/clerk/hold/with_lock.rs")
    );
    let page = page.replace("    /// ", "");
    for (first, after) in [
        ("let guard = clerk.acquire(", "\n\n"),
        ("async fn compact_store", "\n}\n"),
    ] {
        let (_, rest) = page.split_once(first).expect("the recipe");
        let (recipe, _) = rest.split_once(after).expect("its end");
        assert!(include_str!("work_recipes.rs").contains(recipe), "{recipe}");
    }
}
