//! What a program does to itself, or what is done to its process.

use std::time::Duration;

use lockservice::testkit::Proxy;
use lockservice_test_support::wait::{Verdict, ensure};
use tokio::time::sleep;

use super::{MOMENT, SHORT_LEASE, Situation};
use crate::child::{IN_BACKGROUND, IN_SUBGROUP};
use crate::protocol::{Order, Report};
use crate::scene::Scene;
use crate::ways::Ability::{Any, Async, Cancel, End, Processes, Sigterm, Thread, Try};
use crate::ways::Layer;

/// How long a dead waiter may delay its queue. `docs/contract.md` states it.
const DEAD_WAITER: Duration = Duration::from_secs(10);

pub(super) fn all() -> Vec<Situation> {
    let waiter = |name, order| {
        Situation::new(name, async move |it: &mut Scene<'_>| {
            waiter_gives_up(it, order).await
        })
    };
    let holder = |name, order| {
        Situation::new(name, async move |it: &mut Scene<'_>| {
            holder_gives_up(it, order).await
        })
    };
    let nested = |nesting, it: Situation| Situation {
        nesting: Some(nesting),
        ..it.needing(&[Processes])
    };
    let slow = [
        Situation::new("blocked/waiter", blocked_waiter).needing(&[Async]),
        Situation::new("blocked/holder", blocked_holder).needing(&[Thread]),
        Situation::new("killed/holder", killed_holder).layer(Layer::Session),
        nested(
            IN_SUBGROUP,
            Situation::new("subgroup/killed", killed_holder).layer(Layer::Surface),
        ),
        nested(
            IN_SUBGROUP,
            Situation::new("subgroup/broken", broken_subgroup),
        ),
    ];
    let quick = [
        waiter("cancelled/waiter", Order::Cancel).needing(&[Cancel]),
        Situation::new("cancelled/holder", cancelled_holder)
            .needing(&[Thread])
            .layer(Layer::Surface),
        Situation::new("cancelled/releaser", cancelled_releaser)
            .needing(&[Cancel])
            .with_proxies(),
        Situation::new("blocked/releaser", blocked_releaser)
            .needing(&[Thread])
            .layer(Layer::Surface),
        waiter("ended/waiter", Order::End).needing(&[End]),
        holder("ended/holder", Order::End).needing(&[End]),
        waiter("terminated/waiter", Order::Terminate).needing(&[Sigterm]),
        holder("terminated/holder", Order::Terminate).needing(&[Sigterm]),
        Situation::new("reentry/holder", reentry),
        nested(
            IN_SUBGROUP,
            holder("subgroup/terminated", Order::Terminate).layer(Layer::Surface),
        ),
        nested(
            IN_BACKGROUND,
            Situation::new("background/holder", background),
        ),
    ];
    let mut all = vec![Situation::new("killed/waiter", killed_waiter).with_proxies()];
    all.extend(slow.map(|it| it.lease(SHORT_LEASE)));
    all.extend(quick.map(Situation::quick));
    // Only Linux has timeout(1), and only there does `lockc run` end the command's subgroups.
    all.retain(|it| cfg!(target_os = "linux") || it.nesting != Some(IN_SUBGROUP));
    all
}

async fn waiter_gives_up(scene: &mut Scene<'_>, order: Order) -> Verdict {
    let judge = scene.wait(None).await?;
    scene.give_up(order).await?;
    judge.release().await?;
    scene.comes_free().await
}

async fn holder_gives_up(scene: &mut Scene<'_>, order: Order) -> Verdict {
    scene.hold().await?;
    let is_cut_short = scene.give_up(order).await?;
    scene.comes_free().await?;
    if is_cut_short {
        scene.has_no_record().await?;
    }
    Ok(())
}

async fn cancelled_holder(scene: &mut Scene<'_>) -> Verdict {
    holder_gives_up(scene, Order::Cancel).await?;
    // Work that could not be cancelled has ended normally, and may have left a job's record.
    scene.break_all().await?;
    takes_it_again(scene).await
}

/// Checks that the driver gets its free lock, by a try if it has one.
pub(super) async fn takes_it_again(scene: &mut Scene<'_>) -> Verdict {
    let limit = scene.way.can(Try).then_some(Duration::ZERO);
    scene.driver.tell(Order::Acquire(limit));
    scene.granted().await?;
    scene.finish().await
}

async fn cancelled_releaser(scene: &mut Scene<'_>) -> Verdict {
    scene.hold().await?;
    scene.network(Proxy::cut);
    scene.driver.tell(Order::Release);
    sleep(MOMENT).await;
    scene.driver.tell(Order::Cancel);
    // A way of locking may release in the background, and so may have reported `released` already.
    let report = scene.driver.report().await?;
    let is_true = matches!(
        report,
        Report::Cancelled | Report::Released | Report::Running
    );
    ensure!(
        is_true,
        "expected `cancelled` or `released`, found `{report}`"
    );
    scene.network(Proxy::mend);
    scene.comes_free().await
}

/// Its turn comes meanwhile, at all its locks. It must not keep those that it will not use.
async fn blocked_waiter(scene: &mut Scene<'_>) -> Verdict {
    let judge = scene.wait(None).await?;
    scene.driver.tell(Order::Block);
    scene.driver.expect(Report::Blocked).await?;
    judge.release().await?;
    sleep(SHORT_LEASE + MOMENT).await;
    if scene.way.can(Any) {
        scene.holds_its_share().await?;
    }
    scene.unblock()?;
    scene.granted().await?;
    scene.finish().await
}

async fn blocked_holder(scene: &mut Scene<'_>) -> Verdict {
    scene.hold().await?;
    scene.driver.tell(Order::Block);
    scene.driver.expect(Report::Blocked).await?;
    scene.outlast_the_lease().await?;
    scene.unblock()?;
    scene.finish().await
}

async fn blocked_releaser(scene: &mut Scene<'_>) -> Verdict {
    scene.hold().await?;
    scene.driver.tell(Order::CancelAndBlock);
    scene.driver.expect(Report::Blocked).await?;
    scene.comes_free().await
}

/// Its turn comes before anyone can know of its death.
async fn killed_waiter(scene: &mut Scene<'_>) -> Verdict {
    let judge = scene.wait(None).await?;
    scene.driver.tell(Order::Kill);
    scene.driver.report().await?;
    // A child such as curl may close its connection after the driver has exited. Until then, a
    // server would confirm the grant for it.
    scene.disconnects().await?;
    let next_turn = async {
        judge.release().await?;
        scene.take_over().await.map(drop)
    };
    scene
        .control
        .within(DEAD_WAITER, "the next waiter's turn", Box::pin(next_turn))
        .await
}

async fn killed_holder(scene: &mut Scene<'_>) -> Verdict {
    scene.hold().await?;
    scene.driver.tell(Order::Kill);
    scene.is_left_to_its_lease().await
}

/// After a break, the next holder need not wait for the work to stop, but the work must still stop.
async fn broken_subgroup(scene: &mut Scene<'_>) -> Verdict {
    scene.hold().await?;
    scene.break_all().await?;
    // A script's driver reports only after the work has exited too.
    scene
        .driver
        .reports_within(SHORT_LEASE / 2, scene.control)
        .await?;
    scene.driver.expect(Report::Lost).await
}

async fn reentry(scene: &mut Scene<'_>) -> Verdict {
    scene.hold().await?;
    scene.driver.tell(Order::Again);
    scene.driver.expect(Report::Warned).await
}

/// The command exits with 0 while its child works.
async fn background(scene: &mut Scene<'_>) -> Verdict {
    scene.driver.tell(Order::Acquire(None));
    let report = scene.driver.report().await?;
    ensure!(
        matches!(report, Report::Held(_)),
        "expected `held`, found `{report}`"
    );
    scene.has_started();
    let _judge = scene.has_stopped_for_the_judge().await?;
    scene.driver.expect(Report::Released).await?;
    let stderr = scene.launcher.stderr();
    let notice = stderr
        .lines()
        .find_map(|it| it.split_once("terminated processes that outlived the command"));
    // `lockc` names the processes only on Linux. The child runs this test program, `contract`.
    let names_child = |names: &str| names.contains("contract") || !cfg!(target_os = "linux");
    ensure!(
        notice.is_some_and(|(_, names)| names_child(names)),
        "the child was ended without a word"
    );
    Ok(())
}
