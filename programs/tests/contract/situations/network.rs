//! What happens between a program and the servers: cuts and distance.
//!
//! A short cut resets and refuses connections. A silent one would deliver the driver's requests
//! when it ends, even those that the driver has given up.

use std::time::Duration;

use lockservice::testkit::{Direction, Proxy};
use lockservice_test_support::wait::{Verdict, ensure};
use tokio::time::{Instant, sleep};

use super::{ROOMY_LEASE, SHORT_LEASE, SHORT_TIMEOUT, Situation};
use crate::protocol::{Order, Report};
use crate::scene::Scene;
use crate::ways::{Ability, Layer};

/// Longer than a call, its clean-up and a last try of that, and than the default lease.
const OUTAGE: Duration = Duration::from_secs(13);

/// A time limit that no request for many locks keeps if it asks for one after the other. It is
/// in whole seconds, which every way takes.
const LIMIT: Duration = Duration::from_secs(1);

/// A time limit within which the judge sees a request in the queue.
const QUEUE_LIMIT: Duration = Duration::from_secs(2);

/// How much later than its limit a request may end. `docs/contract.md` states it.
const MARGIN: Duration = Duration::from_secs(3);

/// The delay in each direction.
const DISTANCE: Duration = Duration::from_millis(10);

pub(super) fn all() -> Vec<Situation> {
    let short = |it: Situation| it.timeout(Some(SHORT_TIMEOUT));
    let long = |it: Situation| it.lease(SHORT_LEASE);
    let timed = |it: Situation| it.needing(&[Ability::Limit]).timeout(None);
    let all = [
        short(Situation::new("short_cut/holder", short_cut_holder))
            .lease(ROOMY_LEASE)
            .layer(Layer::Session),
        short(Situation::new("short_cut/waiter", short_cut_waiter)),
        short(Situation::new("short_cut/releaser", short_cut_releaser)),
        short(Situation::new("short_cut/timeout", short_cut_timeout)).needing(&[Ability::Limit]),
        timed(Situation::new("short_cut/deadline", short_cut_deadline)).quick(),
        long(Situation::new("long_cut/waiter", long_cut_waiter)),
        long(Situation::new("long_cut/holder", long_cut_holder)),
        long(Situation::new("long_cut/releaser", long_cut_releaser)),
        timed(Situation::new("no_server/timeout", no_server)).quick(),
        timed(Situation::new("no_server/try", no_server_for_a_try))
            .needing(&[Ability::ZeroLimit])
            .quick(),
        Situation {
            choices: 64,
            ..timed(Situation::new("distant/timeout", distant)).quick()
        },
    ];
    all.map(Situation::with_proxies).into()
}

async fn short_cut_holder(scene: &mut Scene<'_>) -> Verdict {
    scene.hold().await?;
    // The partition covers the first renewal of every way of locking, which comes after a sixth to
    // a third of the lease.
    let cut = async {
        sleep(ROOMY_LEASE / 8).await;
        scene.network(Proxy::cut);
        sleep(ROOMY_LEASE / 4).await;
        scene.network(Proxy::mend);
    };
    tokio::join!(scene.outlast_the_lease(), cut).0?;
    ensure!(scene.driver.is_working().await?, "the work has stopped");
    Ok(())
}

/// Its turn comes during the cut.
async fn short_cut_waiter(scene: &mut Scene<'_>) -> Verdict {
    let judge = scene.wait(None).await?;
    // The servers list a waiter before their reply has reached it. If the cut took that reply, the
    // call would rightly time out. A call that has outlasted its timeout has had the reply.
    sleep(SHORT_TIMEOUT).await;
    scene.network(Proxy::cut);
    judge.release().await?;
    sleep(OUTAGE).await;
    scene.network(Proxy::mend);
    scene.granted().await
}

async fn short_cut_releaser(scene: &mut Scene<'_>) -> Verdict {
    scene.hold().await?;
    scene.network(Proxy::cut);
    scene.driver.tell(Order::Release);
    sleep(OUTAGE).await;
    scene.network(Proxy::mend);
    let report = scene.driver.report().await?;
    let is_true = matches!(report, Report::Released | Report::Unavailable(_));
    ensure!(
        is_true,
        "the lock was held to the end, but it says `{report}`"
    );
    scene.has_succeeded().await
}

/// Its time limit ends during the cut, and then its turn comes.
async fn short_cut_timeout(scene: &mut Scene<'_>) -> Verdict {
    let judge = scene.wait(Some(QUEUE_LIMIT)).await?;
    scene.network(Proxy::cut);
    let outage = sleep(OUTAGE);
    times_out(scene).await?;
    outage.await;
    judge.release().await?;
    scene.network(Proxy::mend);
    scene.comes_free().await
}

/// Its time limit ends during the cut, so it cannot leave the queue before it returns.
async fn short_cut_deadline(scene: &mut Scene<'_>) -> Verdict {
    let _judge = scene.wait(Some(QUEUE_LIMIT)).await?;
    scene.network(Proxy::cut);
    scene
        .driver
        .reports_within(QUEUE_LIMIT + MARGIN, scene.control)
        .await?;
    times_out(scene).await
}

/// Both causes are true of a waiter that is cut off.
async fn times_out(scene: &mut Scene<'_>) -> Verdict {
    let report = scene.driver.report().await?;
    let has_given_up = matches!(report, Report::Busy | Report::Unavailable(_));
    ensure!(has_given_up, "expected a timeout, found `{report}`");
    Ok(())
}

/// It may queue again, or fail with the true cause.
async fn long_cut_waiter(scene: &mut Scene<'_>) -> Verdict {
    let judge = scene.wait(None).await?;
    scene.network(Proxy::cut);
    sleep(SHORT_LEASE).await;
    scene.leaves_the_queue().await?;
    scene.network(Proxy::mend);
    judge.release().await?;
    match scene.driver.report().await? {
        Report::Unavailable(_) => scene.comes_free().await,
        Report::Failed(why) if why.contains("the session was lost") => scene.comes_free().await,
        report => scene.confirm(&report).await,
    }
}

async fn long_cut_holder(scene: &mut Scene<'_>) -> Verdict {
    scene.hold().await?;
    scene.network(Proxy::blackhole);
    let judge = scene.has_stopped_for_the_judge().await?;
    scene.network(Proxy::pass);
    scene.has_lost_to(judge).await
}

/// For the ways that nothing tells of a loss while they work.
async fn long_cut_releaser(scene: &mut Scene<'_>) -> Verdict {
    scene.hold().await?;
    scene.network(Proxy::blackhole);
    let judge = scene.take_over().await?;
    scene.network(Proxy::pass);
    scene.driver.tell(Order::Release);
    scene.has_lost_to(judge).await
}

async fn no_server(scene: &mut Scene<'_>) -> Verdict {
    scene.network(Proxy::blackhole);
    scene.has_started();
    ends_on_time(scene, LIMIT, |it| matches!(it, Report::Unavailable(_))).await
}

async fn no_server_for_a_try(scene: &mut Scene<'_>) -> Verdict {
    scene.network(Proxy::blackhole);
    scene.has_started();
    ends_on_time(scene, Duration::ZERO, |it| {
        matches!(it, Report::Unavailable(_))
    })
    .await
}

async fn distant(scene: &mut Scene<'_>) -> Verdict {
    let _judge = scene.take_over().await?;
    for direction in [Direction::Requests, Direction::Replies] {
        scene.network(|proxy| proxy.delay(direction, DISTANCE));
    }
    scene.has_started();
    if scene.way.can(Ability::Try) {
        ends_on_time(scene, Duration::ZERO, |it| *it == Report::Busy).await?;
    }
    ends_on_time(scene, LIMIT, |it| *it == Report::Busy).await?;
    scene.leaves_the_queue().await
}

/// Checks that one request ends on time with the true cause. A busy machine can make it late, or
/// silence its servers, but cannot make it early.
async fn ends_on_time(
    scene: &mut Scene<'_>,
    limit: Duration,
    is_cause: fn(&Report) -> bool,
) -> Verdict {
    let begun = Instant::now();
    scene.driver.tell(Order::Acquire(Some(limit)));
    let ended = async {
        let report = scene.driver.report().await?;
        ensure!(is_cause(&report), "`{report}` is not the true cause");
        Ok(())
    };
    scene
        .control
        .within(limit + MARGIN, "the end of the request", ended)
        .await?;
    ensure!(begun.elapsed() >= limit, "it gave up early");
    Ok(())
}
