//! Draws the faults, injects them, and records their effects for the judge.
//!
//! The servers, their disks, each client's process and each client's network fail independently,
//! so their faults overlap. Faults of one of them follow each other: a pair that loses its second
//! server too early has lost its state, and the judge must know when that happens.

use fastrand::Rng;
use futures::FutureExt as _;
use futures::future::try_join_all;
use lockservice::Token;
use lockservice::testkit::Proxy;
use lockservice_test_support::deployment::Engine;
use lockservice_test_support::wait::{Verdict, until};
use rustix::process::Signal;

use crate::clients::Driver;
use crate::controls::grants;
use crate::history::{Effect, Span};
use crate::load::{self, one_in, pause, pick};
use crate::protocol::Time;
use crate::servers::{CLIENT, hold_syncs};
use crate::stage::Stage;
use crate::ways::Language;

/// Faults begin within this time.
const ONSET_MS: u64 = 10_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ServerFault {
    Kill,
    Hang,
    HandOver,
    AllDown,
}

#[derive(Debug, Clone, Copy)]
enum NetworkFault {
    Refuse,
    Blackhole,
    DropReplies,
}

/// Injects the faults of a seed, and returns when all have ended.
pub(crate) async fn inject(stage: &Stage, mut rng: Rng) -> Verdict {
    let mut lanes = vec![
        fail_servers(stage, rng.fork()).boxed_local(),
        slow_syncs(stage, rng.fork()).boxed_local(),
        bursts(stage, rng.fork()).boxed_local(),
    ];
    for driver in stage.subjects() {
        lanes.push(fail_process(stage, driver, rng.fork()).boxed_local());
        lanes.push(fail_network(stage, driver, rng.fork()).boxed_local());
        lanes.push(break_a_lock(stage, rng.fork()).boxed_local());
    }
    try_join_all(lanes).await.map(drop)
}

/// Draws a length that a lease must survive, or one around the lease.
fn draw_length_ms(rng: &mut Rng) -> u64 {
    if rng.bool() {
        rng.u64(100..3_000)
    } else {
        rng.u64(7_000..13_000)
    }
}

fn note(stage: &Stage, from: Time, what: &str) {
    stage
        .journal
        .borrow_mut()
        .push(format!("{}: {what}", Span::new(from, stage.now())));
}

async fn fail_servers(stage: &Stage, mut rng: Rng) -> Verdict {
    use ServerFault::{AllDown, HandOver, Hang, Kill};
    let mut planned_ms = 0;
    loop {
        // Some seeds cause no server fault, so that no fault exempts the clients from a check.
        let calm_ms = rng.u64(..ONSET_MS + 2_000) / if planned_ms == 0 { 1 } else { 4 };
        if planned_ms + calm_ms > ONSET_MS {
            return Ok(());
        }
        let length_ms = draw_length_ms(&mut rng);
        planned_ms += calm_ms + length_ms;
        pause(calm_ms).await;
        let fault = pick(&[Kill, Kill, Hang, Hang, Hang, HandOver, AllDown], &mut rng);
        let (role, offset) = if one_in(4, &mut rng) {
            ("follower", 1)
        } else {
            ("leader", 0)
        };
        let leader = stage.servers.leader_once_whole(CLIENT).await?;
        let server = (leader + offset) % stage.servers.engine.servers();
        let from = stage.now();
        fail_server(stage, fault, server, length_ms).await?;
        stage.servers.leader_once_whole(CLIENT).await?;
        record_effects(stage, from, fault);
        note(
            stage,
            from,
            &format!("{fault:?} for {length_ms} ms, at the {role} lockd-{server}"),
        );
    }
}

async fn fail_server(stage: &Stage, fault: ServerFault, server: usize, length_ms: u64) -> Verdict {
    let servers = &stage.servers;
    let all = 0..servers.engine.servers();
    let victims: Vec<_> = all
        .filter(|it| *it == server || fault == ServerFault::AllDown)
        .collect();
    for &victim in &victims {
        match fault {
            ServerFault::Kill | ServerFault::AllDown => servers.testbed().kill(victim),
            ServerFault::Hang => servers.testbed().process(victim).stop(),
            ServerFault::HandOver => servers.testbed().process(victim).terminate(),
        }
    }
    pause(length_ms).await;
    for victim in victims {
        if fault == ServerFault::Hang {
            servers.testbed().process(victim).wake();
        } else {
            until("a server's exit", async || {
                Ok(!servers.testbed().is_running(victim))
            })
            .await?;
            servers.testbed().respawn(victim);
        }
    }
    Ok(())
}

fn record_effects(stage: &Stage, from: Time, fault: ServerFault) {
    stage.record(from, Effect::Degraded);
    if fault == ServerFault::AllDown && stage.servers.engine == Engine::Pair {
        stage.record(from, Effect::StateLost);
    }
    if fault == ServerFault::Hang && stage.nginx.is_some() {
        // A clerk that reaches only a load balancer loses 2 s each time it is routed to the hung
        // server, and nothing bounds how often that happens.
        let confined = stage.proxied_subjects();
        for driver in confined.filter(|it| it.client.language != Language::Node) {
            stage.record(from, Effect::Disconnected(driver.client));
        }
    }
}

async fn slow_syncs(stage: &Stage, mut rng: Rng) -> Verdict {
    if stage.servers.engine == Engine::Pair || !one_in(3, &mut rng) {
        return Ok(());
    }
    pause(rng.u64(..ONSET_MS)).await;
    let from = stage.now();
    for _ in 0..rng.u32(2..7) {
        hold_syncs(&stage.servers, true)?;
        pause(2_000).await;
        hold_syncs(&stage.servers, false)?;
        // A blocked sync polls the fault file every 10 ms, so this pause lets the sync finish.
        pause(30).await;
    }
    stage.record(from, Effect::Degraded);
    note(stage, from, "syncs take up to 2 s");
    Ok(())
}

/// Runs a burst on clients of two languages. The clients take turns, because one burst can saturate
/// a processor.
async fn bursts(stage: &Stage, mut rng: Rng) -> Verdict {
    let twins = stage.subjects().chunks(2);
    let mut drivers: Vec<_> = twins.map(|it| &it[rng.usize(..2)]).collect();
    rng.shuffle(&mut drivers);
    drivers.truncate(2);
    for driver in &drivers {
        pause(rng.u64(..ONSET_MS) / drivers.len() as u64).await;
        let from = stage.now();
        let what = load::burst(stage, driver, &mut rng).await;
        note(stage, from, &format!("{} asks {what}", driver.client));
    }
    Ok(())
}

async fn fail_process(stage: &Stage, driver: &Driver, mut rng: Rng) -> Verdict {
    pause(rng.u64(..ONSET_MS)).await;
    let from = stage.now();
    let what = match rng.u32(..8) {
        0 => {
            driver.kill_and_replace()?;
            stage.record(from, Effect::Suspended(driver.client));
            "is killed"
        }
        1 | 2 => {
            driver.signal(Signal::STOP);
            pause(draw_length_ms(&mut rng)).await;
            driver.signal(Signal::CONT);
            stage.record(from, Effect::Suspended(driver.client));
            "is paused"
        }
        3 => {
            load::hang(stage, driver, rng).await;
            "hangs under a lock"
        }
        _ => return Ok(()),
    };
    note(stage, from, &format!("{} {what}", driver.client));
    Ok(())
}

async fn fail_network(stage: &Stage, driver: &Driver, mut rng: Rng) -> Verdict {
    use NetworkFault::{Blackhole, DropReplies, Refuse};
    if driver.proxies.is_empty() || one_in(4, &mut rng) {
        return Ok(());
    }
    pause(rng.u64(..ONSET_MS)).await;
    let from = stage.now();
    let fault = pick(&[Refuse, Blackhole, DropReplies], &mut rng);
    driver.proxies.iter().for_each(match fault {
        Refuse => Proxy::cut,
        Blackhole => Proxy::blackhole,
        DropReplies => Proxy::drop_replies,
    });
    pause(draw_length_ms(&mut rng)).await;
    driver.proxies.iter().for_each(Proxy::pass);
    stage.record(from, Effect::Disconnected(driver.client));
    note(
        stage,
        from,
        &format!("{} is cut off by {fault:?}", driver.client),
    );
    Ok(())
}

async fn break_a_lock(stage: &Stage, mut rng: Rng) -> Verdict {
    pause(rng.u64(..ONSET_MS + 5_000)).await;
    let Some(grant) = rng.choice(grants(stage).await) else {
        return Ok(());
    };
    let from = stage.now();
    // The break is retried until it succeeds: after an error the outcome is unknown, and the judge
    // needs a time at which the grant is certainly gone.
    until("a break", async || {
        let broken = stage
            .clerk
            .break_lock(grant.name.as_str(), Token(grant.token), "stress");
        Ok(broken.await.is_ok())
    })
    .await?;
    note(
        stage,
        from,
        &format!("{} is broken, token {}", grant.name, grant.token),
    );
    stage.record(from, Effect::Broken(grant));
    Ok(())
}
