//! Another part of the program closes the client, or crashes, while the attempt goes on.

use lockservice_test_support::wait::{Verdict, ensure};

use super::{SHORT_LEASE, Situation};
use crate::protocol::{Order, Report};
use crate::scene::Scene;
use crate::ways::Ability::{self, Client, Thread};
use crate::ways::Layer;

/// A way of a client library, whose work shares a process with its client.
const IN_PROCESS: &[Ability] = &[Client, Thread];

pub(super) fn all() -> Vec<Situation> {
    let crashed = Situation {
        crashes: true,
        ..Situation::new("crashed/holder", crashed_holder)
    };
    let all = [
        crashed.lease(SHORT_LEASE).layer(Layer::Surface),
        Situation::new("closed/waiter", closed_waiter).quick(),
        Situation::new("closed/holder", closed_holder)
            .layer(Layer::Surface)
            .quick(),
    ];
    all.map(|it| it.needing(IN_PROCESS)).into()
}

async fn closed_waiter(scene: &mut Scene<'_>) -> Verdict {
    let judge = scene.wait(None).await?;
    scene.driver.tell(Order::Close);
    let report = scene.driver.report().await?;
    ensure!(
        matches!(&report, Report::Failed(why) if why.contains("closed")),
        "expected an error that the client is closed, found `{report}`"
    );
    scene.leaves_the_queue().await?;
    judge.release().await?;
    scene.comes_free().await
}

async fn closed_holder(scene: &mut Scene<'_>) -> Verdict {
    scene.hold().await?;
    scene.driver.tell(Order::Close);
    let mut report = scene.driver.report().await?;
    if report == Report::Running {
        ensure!(!scene.driver.is_working().await?, "the work was not told");
        scene.stays_held().await?;
        scene.driver.tell(Order::Release);
        report = scene.driver.report().await?;
    }
    ensure!(report == Report::Lost, "expected `lost`, found `{report}`");
    scene.comes_free().await?;
    scene.has_no_record().await
}

/// The crash cuts the work off, but a statement that it has sent may still take effect. So the lock
/// must be left to its lease, unless the exit waits for the work.
async fn crashed_holder(scene: &mut Scene<'_>) -> Verdict {
    scene.hold().await?;
    scene.driver.tell(Order::Crash);
    let report = scene.driver.report().await?;
    scene.stays_held().await?;
    if report == Report::Running {
        scene.driver.tell(Order::Release);
        return scene.has_succeeded().await;
    }
    ensure!(
        matches!(report, Report::Defunct(_)),
        "expected the driver to exit, found `{report}`"
    );
    scene.is_left_to_its_lease().await
}
