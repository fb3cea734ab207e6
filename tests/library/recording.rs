//! The recording of a job's success while its clerk is cut off. The clock is paused.

use std::time::Duration;

use lockservice::clerk::ClerkBuilder;
use lockservice::internals::config::LEASE;
use lockservice::{Clerk, LossReason, OnceError};
use tokio::time::{Instant, sleep, timeout};

use crate::alone::Alone;

const ROUND_TRIP: Duration = Duration::from_millis(40);

#[tokio::test(start_paused = true)]
async fn only_a_timeout_that_was_set_ends_the_wait_for_a_record_and_no_sooner_than_the_lease() {
    let server = Alone::start().await;
    let short = Duration::from_secs(1);
    for (set, ends) in [
        (Some(short), Some(LEASE)),
        (Some(LEASE * 3), Some(LEASE * 3)),
        (None, None),
    ] {
        let (uplink, builder) = server.distant_builder(ROUND_TRIP).await;
        let builder = set.into_iter().fold(builder, ClerkBuilder::timeout);
        let clerk = builder.connect().await.expect("it answers");
        let once = clerk
            .once(format!("{set:?}"), "key")
            .remember_forever()
            .begin()
            .await;
        let job = once.expect("free").due().expect("not done");
        uplink.cut();
        let begun = Instant::now();
        let recorded = timeout(LEASE * 10, job.succeed()).await.ok();
        let lost = Err(OnceError::Lost(LossReason::Expired));
        assert_eq!(recorded, ends.map(|_| lost), "{set:?}");
        let elapsed = begun.elapsed();
        assert!(
            ends.is_none_or(|it| elapsed.abs_diff(it) < short),
            "{elapsed:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_that_loses_its_lock_at_any_step_of_its_recording_reports_that() {
    let server = Alone::start().await;
    let rival = server.clerk().await;
    for replies in 0..3 {
        let (uplink, builder) = server.distant_builder(ROUND_TRIP).await;
        let clerk = builder.lease(LEASE / 5).connect().await;
        let begin = async |clerk: &Clerk| {
            let once = clerk
                .once("job", replies.to_string())
                .remember_forever()
                .begin()
                .await;
            once.expect("answered").due().expect("not done")
        };
        let job = begin(&clerk.expect("it answers")).await;
        let recording = tokio::spawn(job.succeed());
        sleep(ROUND_TRIP * replies + ROUND_TRIP / 4).await;
        uplink.cut();
        sleep(LEASE / 2).await;
        let _second_run = begin(&rival).await;
        uplink.mend();
        let lost = Err(OnceError::Lost(LossReason::Expired));
        assert_eq!(recording.await.expect("no panic"), lost, "{replies}");
    }
}
