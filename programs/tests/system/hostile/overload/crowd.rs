//! Twice as many clients as the servers admit.

use futures::future::join_all;
use lockservice::{Clerk, Error, LockGuard, Unavailable};

use crate::support::group::Group;

const ROOM: usize = 12;

async fn hold(group: &Group, number: usize) -> Result<LockGuard, Error> {
    let clerk = Clerk::connect(group.servers()).await?;
    Ok(clerk.acquire(number.to_string()).await?)
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn newcomers_above_a_limit_get_overloaded_and_holders_keep_their_locks() {
    for limit in ["clients", "connections"] {
        for group in [Group::pair(), Group::cluster()] {
            let mut group = group.with(&[format!("--max-{limit}={ROOM}")]);
            group.start_all().await;
            let mut guards = vec![hold(&group, 0).await.expect("there is room")];
            let mut refused = 0;
            // A cluster admits a batch as a whole, so one wave might fit.
            for wave in [1..2 * ROOM, 2 * ROOM..4 * ROOM] {
                for arrived in join_all(wave.map(|number| hold(&group, number))).await {
                    match arrived {
                        Ok(guard) => guards.push(guard),
                        Err(error) => match error.unavailable() {
                            Some(Unavailable::Overloaded { .. }) => refused += 1,
                            _ => panic!("{limit}: {error}"),
                        },
                    }
                }
            }
            assert!(refused > 0, "{limit}");
            for guard in guards {
                guard.release().await.expect("it is still held");
            }
        }
    }
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn the_status_of_full_servers_is_reported_as_unknown() {
    for group in [Group::pair(), Group::cluster()] {
        let mut group = group.with(&[format!("--max-connections={ROOM}")]);
        group.start_all().await;
        let mut guards = Vec::new();
        let output = loop {
            guards.push(hold(&group, guards.len()).await);
            let output = group.lockc(&["status"]).output().expect("lockc runs");
            if !output.status.success() {
                break output;
            }
            assert!(guards.len() < 4 * ROOM, "{output:?}");
        };
        let [out, err] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
        assert_eq!(output.status.code(), Some(69));
        assert!(err.contains("has room for another connection"), "{err}");
        assert!(out.contains("The state of the servers is unknown"), "{out}");

        group.kill(1);
        let output = group.lockc(&["status"]).output().expect("lockc runs");
        let err = String::from_utf8_lossy(&output.stderr);
        assert!(err.contains("has room for another connection"), "{err}");
    }
}

#[tokio::test]
async fn a_clerk_that_took_the_last_session_can_acquire() {
    for group in [Group::pair(), Group::cluster()] {
        let mut group = group.with(&["--max-clients=1".to_owned()]);
        group.start_all().await;
        // A hedge could take the session for a moment.
        let clerk = Clerk::builder(group.servers()).hedge_delay(std::time::Duration::MAX);
        let clerk = clerk.connect().await.expect("there is room");
        let guard = clerk.acquire("x").await.expect("it trades its session");
        guard.release().await.expect("it is held");
    }
}
