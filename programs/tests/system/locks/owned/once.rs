//! A job whose lock `lockc` breaks.

use lockservice::{LossReason, OnceError, OnceGuard, OnceRequest};

use super::LONG;
use crate::support::group::Group;

async fn due(request: OnceRequest) -> OnceGuard {
    let once = request.timeout(LONG).begin().await.expect("an answer");
    once.due().expect("it is due")
}

/// The holder's runtime is blocked during the break, so only the servers can tell it.
#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_holder_that_has_lost_its_lock_unawares_never_shows_a_record() {
    for mut group in [Group::pair(), Group::cluster()] {
        group.start_all().await;
        let clerk = group.clerk().await;
        let mut watch = clerk.watch("job/");
        assert_eq!(watch.changes_now().await.expect("an answer"), []);
        let job = due(clerk.once("job", "key").remember_forever()).await;
        let words = format!("break job --reason test --token {}", job.token());
        group.lockc(&[]).args(words.split(' ')).assert().success();
        let lost = OnceError::Lost(LossReason::Broken);
        assert_eq!(job.succeed().await, Err(lost));
        drop(due(clerk.once("job", "key").remember_forever()).await);

        assert_eq!(clerk.lock("job/end").await, Ok(true));
        let first = watch.next().await.expect("an answer");
        assert_eq!(first.name.as_str(), "job/end", "{first:?}");
    }
}
