//! Work that outlasts the limit `at_most` of its lock.

use std::time::Duration;

use lockservice::LockGuards;
use lockservice_test_support::wait::{Verdict, ensure};
use tokio::time::Instant;

use super::{SHORT_LEASE, Situation};
use crate::protocol::{Order, Report};
use crate::scene::Scene;
use crate::ways::{Ability, Layer};

const LIMIT: Duration = Duration::from_secs(2);

/// How long the libraries let work stop before they free its lock.
const MARGIN: Duration = Duration::from_secs(1);

/// The same for `lockc run`: a fifth of the lease.
const GRACE: Duration = Duration::from_secs(SHORT_LEASE.as_secs() / 5);

pub(super) fn all() -> Vec<Situation> {
    let limited = |it: Situation| Situation {
        at_most: Some(LIMIT),
        ..it.needing(&[Ability::AtMost]).lease(SHORT_LEASE).quick()
    };
    vec![
        limited(Situation::new("overdue/holder", overdue)),
        Situation {
            hangs: true,
            ..limited(Situation::new("hung/holder", hung)).layer(Layer::Surface)
        },
    ]
}

/// The work stops when it is told to, so the lock is free without the margin.
async fn overdue(scene: &mut Scene<'_>) -> Verdict {
    let judge = passes_on_after(scene, LIMIT).await?;
    scene.has_stopped().await?;
    scene.has_lost_to(judge).await
}

/// A command is killed. Other work wakes up after the judge's grant, and ends without an error.
async fn hung(scene: &mut Scene<'_>) -> Verdict {
    let is_command = scene.way.can(Ability::Processes);
    let time_to_stop = if is_command { GRACE } else { MARGIN };
    let judge = passes_on_after(scene, LIMIT + time_to_stop).await?;
    if is_command {
        scene.has_stopped().await?;
    }
    scene.unblock()?;
    scene.has_lost_to(judge).await
}

/// Checks that the judge gets the lock `time` after the driver did, and no sooner.
async fn passes_on_after(scene: &mut Scene<'_>, time: Duration) -> Verdict<LockGuards> {
    let asked = Instant::now();
    scene.driver.tell(Order::Acquire(None));
    let begun = async {
        let report = scene.driver.report().await?;
        ensure!(
            matches!(report, Report::Held(_)),
            "expected `held`, found `{report}`"
        );
        Ok(())
    };
    scene.control.beside(begun).await?;
    scene.has_started();
    let judge = scene
        .control
        .within(time, "the rival's turn", Box::pin(scene.take_over()))
        .await?;
    let held = asked.elapsed();
    ensure!(
        held >= time,
        "the lock was freed after {held:.2?}, expected {time:?}"
    );
    Ok(judge)
}
