//! The records of jobs at the limit that `lockd --max-locks` sets.

use lockservice::{Clerk, Once, OnceGuard};

use super::LONG;
use crate::support::group::Group;

async fn due(clerk: &Clerk, key: &str) -> OnceGuard {
    let once = clerk
        .once("job", key)
        .remember_forever()
        .begin()
        .await
        .expect("an answer");
    once.due().expect("it is due")
}

async fn is_done(clerk: &Clerk, key: &str) -> bool {
    let once = clerk
        .once("job", key)
        .remember_forever()
        .timeout(LONG)
        .begin()
        .await;
    matches!(once.expect("an answer"), Once::Done)
}

#[tokio::test]
async fn at_the_limit_of_locks_a_job_is_either_recorded_or_not_begun() {
    for group in [Group::pair(), Group::cluster()] {
        let mut group = group.with(&["--max-locks=8".to_owned()]);
        group.start_all().await;
        let clerk = group.clerk().await;
        // A record counts as three locks, so the third record exceeds the limit of 8.
        for key in ["a", "b", "c"] {
            assert_eq!(due(&clerk, key).await.succeed().await, Ok(()), "{key}");
            assert!(is_done(&clerk, key).await);
        }
        let refused = clerk.once("job", "d").remember_forever().begin().await;
        assert!(!refused.expect_err("there is no room").was_begun());
    }
}
