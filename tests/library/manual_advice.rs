//! The pitfalls that the manual names, each with the way out that it advises.

use std::assert_matches;
use std::cell::Cell;
use std::time::Duration;

use lockservice::{Clerk, LockGuard, WithLockError};
use tokio::time::{Instant, sleep};

use crate::alone::Alone;

const ROUND_TRIP: Duration = Duration::from_millis(2);

#[tokio::test(start_paused = true)]
async fn a_guard_is_found_by_its_name_wherever_that_sorts() {
    let server = Alone::start().await;
    let clerk = server.clerk().await;
    let (from, to) = ("account/9", "account/10");
    let guards = clerk.acquire_all([from, to, from]).await.expect("free");
    assert_eq!(guards[0].name().as_str(), to);
    for name in [from, to] {
        let lock = clerk.show(name).await.expect("an answer");
        let token = lock.holders().find_map(|it| it.token).expect("held");
        assert_eq!(guards.by_name(name).map(LockGuard::token), Some(token));
    }
    for absent in ["account/1", "account/100", ""] {
        assert!(guards.by_name(absent).is_none(), "{absent}");
    }
}

/// So a test of a fence needs a bare guard, and a retry needs an idempotency key.
#[tokio::test(start_paused = true)]
async fn a_loss_drops_a_late_write_but_undoes_no_earlier_one() {
    let server = Alone::start().await;
    let (uplink, clerk) = server.distant_clerk(ROUND_TRIP).await;
    let commits = Cell::new(0);
    let ended = clerk.with_guard("account/7", async |guard| {
        commits.set(1);
        uplink.cut();
        guard.lost().await;
        commits.set(2);
    });
    assert_matches!(ended.await, Err(WithLockError::Lost(_)));
    assert_eq!(commits.get(), 1);
}

#[cfg(unix)]
#[tokio::test]
async fn a_child_process_writes_beside_the_next_holder() {
    use std::process::Stdio;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::process::Command;
    use tokio::sync::oneshot;

    let server = Alone::start().await;
    let (clerk, rival) = (server.clerk().await, server.clerk().await);
    let (started, pipes) = oneshot::channel();
    let work = clerk.with_guard("x", async |_| {
        let mut cat = Command::new("cat");
        let cat = cat.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = cat.spawn().expect("it starts");
        let pipes = child.stdin.take().zip(child.stdout.take());
        started.send(pipes).expect("the test listens");
        child.wait().await
    });
    let (mut input, mut output) = tokio::select! {
        ended = work => panic!("{ended:?}"),
        pipes = pipes => pipes.ok().flatten().expect("two pipes"),
    };
    let _next = rival.acquire("x").await.expect("its turn");
    input.write_u8(7).await.expect("the child reads");
    assert_eq!(output.read_u8().await.expect("the child writes"), 7);
}

#[tokio::test(start_paused = true)]
async fn in_an_outage_with_guard_returns_one_timeout_after_its_work() {
    let limit = Duration::from_secs(4);
    let server = Alone::start().await;
    let (uplink, builder) = server.distant_builder(ROUND_TRIP).await;
    let clerk = builder.timeout(limit).connect().await.expect("it answers");
    let ended = clerk.with_guard("x", async |_| {
        uplink.cut();
        Instant::now()
    });
    let late = ended.await.expect("the lock was held").elapsed();
    assert!(limit / 2 < late && late <= limit + ROUND_TRIP, "{late:?}");
}

#[tokio::test(start_paused = true)]
async fn dead_waiters_keep_all_permits_for_ten_seconds() {
    let server = Alone::start().await;
    let clerk = server.clerk().await;
    let holder = clerk.acquire("pool").await.expect("free");
    let (uplink, builder) = server.distant_builder(ROUND_TRIP).await;
    let doomed = builder.lease(Duration::from_mins(1)).connect().await;
    let doomed = doomed.expect("it answers");
    for _ in 0..2 {
        tokio::spawn(doomed.request("pool").permits(2).acquire());
    }
    while clerk.show("pool").await.expect("an answer").queue().count() < 2 {
        sleep(ROUND_TRIP).await;
    }
    uplink.cut();
    let died = Instant::now();
    drop(holder);
    let _permit = clerk
        .request("pool")
        .permits(2)
        .acquire()
        .await
        .expect("its turn");
    assert!((9..=10).contains(&died.elapsed().as_secs()), "{died:?}");
}

#[derive(Debug, thiserror::Error)]
enum AppError {
    #[error(transparent)]
    Lock(#[from] lockservice::Error),
}

#[tokio::test(start_paused = true)]
async fn an_error_reaches_the_enum_of_an_application_by_map_err() {
    async fn work(clerk: Clerk) -> Result<(), AppError> {
        let worked = clerk.with_guard("", async |_| ()).await;
        worked.map_err(lockservice::Error::from)?;
        Ok(())
    }
    let server = Alone::start().await;
    let error = work(server.clerk().await).await.expect_err("an empty name");
    assert_matches!(error, AppError::Lock(lockservice::Error::WithLock(_)));
}
