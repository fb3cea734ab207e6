//! The manual's recipes for jobs in Rust, through an outage at the start of a job and one at
//! its end. The clock is paused.

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use lockservice::internals::config::LEASE;
use lockservice::testkit::Uplink;
use lockservice::{Clerk, Once, OnceGuard};
use tokio::signal::unix::SignalKind;
use tokio::sync::mpsc::{Receiver, channel};
use tokio::time::sleep;

use crate::alone::Alone;

tokio::task_local! {
    static UPLINK: Arc<Uplink>;
}

#[rustfmt::skip]
#[expect(unused_qualifications, reason = "the recipe has other imports")]
async fn reports(clerk: Clerk) -> Result<(), Box<dyn std::error::Error>> {
    let wait = Duration::from_mins(50);
    let hourly = clerk.once_per("reports/hourly", Duration::from_hours(1)).timeout(wait);
    // `Ok` is recorded; after `Err`, the next candidate runs.
    if hourly.with_guard(async |job| report(job.period()).await).await??.is_none() {
        println!("done already");
    }
    let daily = clerk.once("reports/daily", "2031-04-05T01:00:00.000Z").timeout(wait);
    let daily = daily.remember(Duration::from_hours(48));
    daily.with_guard(async |job| report(job.period()).await).await??;
    Ok(())
}

mod shutdown {
    use super::*;

    async fn serve(clerk: Clerk, mut ticks: Receiver<SystemTime>) -> Result<(), Box<dyn Error>> {
        let mut sigterm = signal(SignalKind::terminate())?;
        let hourly = clerk.once_per("reports/hourly", Duration::from_hours(1));
        let hourly = hourly.timeout(Duration::from_mins(50));
        loop {
            let wait = async { Some(hourly.clone().at(ticks.recv().await?).begin().await) };
            let begun = tokio::select! {
                biased;
                _ = sigterm.recv() => None, // also a signal that came during the last run
                begun = wait => begun,
            };
            match begun {
                None => break,
                Some(Err(error)) => eprintln!("not run: {error}"),
                Some(Ok(Once::Done)) => {}
                Some(Ok(Once::Due(job))) => match job.with_guard(report).await {
                    Ok(Ok(())) => {}
                    Ok(Err(error)) => eprintln!("failed: {error}"),
                    Err(error) => eprintln!("not recorded: {error}"),
                },
            }
        }
        clerk.close().await;
        Ok(())
    }

    /// A signal that never comes. A real handler would keep SIGTERM from ending the tests.
    #[expect(clippy::unnecessary_wraps, reason = "it stands for Tokio's function")]
    fn signal(_: SignalKind) -> io::Result<Receiver<()>> {
        let (sender, signals) = channel(1);
        tokio::spawn(async move { sender.closed().await });
        Ok(signals)
    }

    async fn report(job: &OnceGuard) -> io::Result<()> {
        super::report(job.period()).await
    }

    #[tokio::test(start_paused = true)]
    async fn the_recipe_records_its_job() {
        let (scheduler, ticks) = channel(1);
        scheduler.try_send(SystemTime::now()).expect("room");
        drop(scheduler);
        assert_eq!(records_of(async |clerk| serve(clerk, ticks).await).await, 1);
    }
}

/// Ends in an outage. That is shorter than the lease, because the server keeps running.
async fn report(_: Option<u64>) -> io::Result<()> {
    sleep(LEASE).await;
    cut_for(UPLINK.get(), LEASE / 2);
    Ok(())
}

fn cut_for(uplink: Arc<Uplink>, outage: Duration) {
    uplink.cut();
    tokio::spawn(async move {
        sleep(outage).await;
        uplink.mend();
    });
}

/// Runs `recipe`, which begins in an outage, and returns how many records it has left.
async fn records_of(recipe: impl AsyncFnOnce(Clerk) -> Result<(), Box<dyn Error>>) -> usize {
    let server = Alone::start().await;
    let (uplink, builder) = server.distant_builder(Duration::from_millis(40)).await;
    cut_for(uplink.clone(), Duration::from_secs(15));
    let clerk = builder.connect_lazily().expect("valid options");
    let ran = Box::pin(UPLINK.scope(uplink, recipe(clerk))).await;
    ran.expect("it outlasts both outages");
    sleep(2 * LEASE).await;
    let records = server.clerk().await.list("reports/").await;
    records.expect("an answer").len()
}

#[tokio::test(start_paused = true)]
async fn the_recipe_records_its_jobs() {
    assert_eq!(records_of(reports).await, 2);
}

#[test]
fn the_recipes_are_those_of_the_manual() {
    let pages = concat!(
        include_str!("../../docs/job-api.md"),
        include_str!("../../docs/shutdown.md")
    );
    let functions = pages.split("\nasync fn ");
    let functions = functions.filter_map(|it| Some(it.split_once("\n}\n")?.0));
    let jobs: Vec<_> = functions.filter(|it| it.contains("clerk.once")).collect();
    assert_eq!(jobs.len(), 2);
    let source = include_str!("job_recipes.rs");
    for job in jobs {
        let indented = job.replace('\n', "\n    ");
        assert!(source.contains(job) || source.contains(&indented), "{job}");
    }
}
