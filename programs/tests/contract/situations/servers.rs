//! What happens at the servers: failovers, limits, quotas, revocations and breaks.

use lockservice::testkit::Proxy;
use lockservice_test_support::wait::{Verdict, ensure};

use super::{ROOMY_LEASE, SHORT_LEASE, SHORT_TIMEOUT, Situation};
use crate::protocol::{Order, Report};
use crate::scene::Scene;
use crate::servers::Fault;
use crate::ways::{Ability, Layer};

pub(super) fn all() -> Vec<Situation> {
    let killed = |it: Situation| it.after(Fault::LeaderKilled);
    let hung = |it: Situation| it.after(Fault::LeaderHung);
    let of = |identity, it: Situation| Situation {
        identity,
        ..it.after(Fault::Policy)
    };
    let waiter = |name| Situation::new(name, waiter).lease(ROOMY_LEASE);
    let holder = |name| Situation::new(name, holder).lease(ROOMY_LEASE);
    vec![
        Situation::new("healthy/holder", healthy)
            .layer(Layer::Surface)
            .quick(),
        killed(waiter("leader_killed/waiter")).layer(Layer::Holding),
        killed(holder("leader_killed/holder")),
        killed(Situation::new("leader_killed/releaser", releaser)).layer(Layer::Holding),
        hung(waiter("leader_hung/waiter")),
        hung(holder("leader_hung/holder")),
        hung(Situation::new("leader_hung/releaser", releaser)),
        waiter("session_limit/waiter").after(Fault::SessionLimit),
        holder("session_limit/holder").after(Fault::SessionLimit),
        holder("connection_limit/holder").after(Fault::ConnectionLimit),
        Situation::new("connection_limit/idle", without_new_connections)
            .needing(&[Ability::Client])
            .layer(Layer::Session)
            .lease(ROOMY_LEASE)
            .with_proxies(),
        of("sessions", waiter("session_quota/waiter")),
        of("sessions", holder("session_quota/holder")),
        of(
            "sessions",
            Situation::new("session_quota/releaser", releaser),
        ),
        of("calls", holder("call_quota/holder")),
        of("leaver", Situation::new("revoked/holder", revoked_holder)).lease(SHORT_LEASE),
        of("leaver", Situation::new("revoked/idle", revoked_client))
            .timeout(Some(SHORT_TIMEOUT))
            .layer(Layer::Holding),
        Situation::new("broken/holder", broken_holder)
            .lease(SHORT_LEASE)
            .layer(Layer::Surface)
            .quick(),
        Situation::new("broken/releaser", broken_releaser)
            .with_proxies()
            .quick(),
    ]
}

/// Own grant: after its release, the same client gets the lock without waiting.
async fn healthy(scene: &mut Scene<'_>) -> Verdict {
    scene.hold().await?;
    ensure!(scene.driver.is_working().await?, "the work has stopped");
    scene.driver.tell(Order::Release);
    scene.driver.expect(Report::Released).await?;
    ensure!(scene.is_free().await?, "the lock is held after its release");
    scene.has_succeeded().await?;
    scene.break_all().await?;
    super::program::takes_it_again(scene).await
}

async fn waiter(scene: &mut Scene<'_>) -> Verdict {
    let judge = scene.wait(None).await?;
    scene.fault().await?;
    judge.release().await?;
    scene.granted().await?;
    scene.finish().await
}

async fn holder(scene: &mut Scene<'_>) -> Verdict {
    scene.hold().await?;
    scene.fault().await?;
    scene.outlast_the_lease().await?;
    scene.finish().await
}

async fn releaser(scene: &mut Scene<'_>) -> Verdict {
    scene.hold().await?;
    scene.fault().await?;
    scene.finish().await
}

/// The proxies refuse, as a server at its limit may have room again when another cell ends.
async fn without_new_connections(scene: &mut Scene<'_>) -> Verdict {
    scene.network(Proxy::refuse_new);
    scene.hold().await?;
    scene.outlast_the_lease().await?;
    scene.finish().await
}

async fn revoked_holder(scene: &mut Scene<'_>) -> Verdict {
    scene.hold().await?;
    scene.fault().await?;
    let judge = scene.has_stopped_for_the_judge().await?;
    scene.has_lost_to(judge).await
}

/// A client has connections from before the revocation, and its lease outlasts the test. Its first
/// attempt shows that the revocation is what fails the second.
async fn revoked_client(scene: &mut Scene<'_>) -> Verdict {
    let control = scene.control;
    scene.hold().await?;
    control.beside(scene.finish()).await?;
    scene.break_all().await?;
    scene.fault().await?;
    scene.driver.tell(Order::Acquire(None));
    let refused = async {
        let report = scene.driver.report().await?;
        if let Report::Unavailable(why) | Report::Failed(why) = &report {
            ensure!(
                why.to_lowercase().contains("revoked"),
                "the error does not name the revocation"
            );
        }
        Ok(report)
    };
    let report = control.beside(refused).await?;
    let is_refused = matches!(report, Report::Unavailable(_) | Report::Failed(_));
    ensure!(is_refused, "expected a refusal, found `{report}`");
    ensure!(scene.is_free().await?, "the request was executed");
    Ok(())
}

/// The next renewal tells the holder at the latest, long before its lease would end.
async fn broken_holder(scene: &mut Scene<'_>) -> Verdict {
    scene.hold().await?;
    scene.break_all().await?;
    let judge = scene.take_over().await?;
    scene
        .driver
        .reports_within(SHORT_LEASE / 2, scene.control)
        .await?;
    scene.has_lost_to(judge).await
}

/// The work ends before the driver can have heard of the break.
async fn broken_releaser(scene: &mut Scene<'_>) -> Verdict {
    scene.hold().await?;
    scene.network(Proxy::blackhole);
    scene.break_all().await?;
    let judge = scene.take_over().await?;
    scene.driver.tell(Order::Release);
    tokio::time::sleep(super::MOMENT).await;
    scene.network(Proxy::pass);
    scene.has_lost_to(judge).await
}
