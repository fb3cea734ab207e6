//! What takes a reported grant away, and what does not.

use futures::future::join_all;
use lockservice::internals::config::MAX_BROKEN;
use lockservice::types::Token;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::api::Api;
use crate::support::group::{Group, TIMEOUT};

async fn tokens(api: &Api, session: &str) -> Value {
    api.ask(0, "POST /v1/sessions/renew", session, "").await.1["tokens"].take()
}

#[tokio::test]
async fn a_repeated_release_with_a_token_spares_the_next_grant_and_reports_a_break() {
    for group in [Group::pair(), Group::cluster()] {
        let api = Api::start(group).await;
        let session = api.open(0, "").await;
        let form = format!("name=a&token={}", api.acquire(0, &session, "name=a").await);
        assert_eq!(api.release(0, &session, &form).await, 204);
        let next = api.acquire(0, &session, "name=a").await;
        let release = async |form: &str| {
            let (status, mut error) = api.ask(1, "POST /v1/locks/release", &session, form).await;
            (status, error["broken"].take())
        };
        assert_eq!(release(&form).await, (404, json!(false)));
        assert_eq!(tokens(&api, &session).await, json!([next]));

        let clerk = api.group.clerk().await;
        let broken = clerk.break_lock("a", Token::new(next), "stuck").await;
        assert!(broken.expect("it answers").is_broken());
        for _ in 0..2 {
            assert_eq!(
                release(&format!("name=a&token={next}")).await,
                (404, json!(true))
            );
        }
        // The break of one grant is no news about another.
        assert_eq!(release(&form).await, (404, json!(false)));
    }
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_pool_with_more_holders_than_a_listing_shows_fills_up_and_refuses() {
    for group in [Group::pair(), Group::cluster()] {
        let api = Api::start(group).await;
        let clerk = api.group.clerk().await;
        let guards = join_all((1..300).map(|_| clerk.request("pool").permits(300).acquire())).await;
        assert!(guards.iter().all(Result::is_ok));
        for status in [200, 409] {
            let session = api.open(1, "").await;
            let tried = api.try_acquire(1, &session, "name=pool&permits=300");
            assert_eq!(timeout(TIMEOUT, tried).await.expect("it ends").0, status);
        }
        assert_eq!(clerk.show("pool").await.expect("it answers").waiters, 0);
    }
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn any_number_of_locks_of_a_session_can_be_broken() {
    for group in [Group::pair(), Group::cluster()] {
        let api = Api::start(group).await;
        let session = api.open(0, "lease=1h").await;
        let clerk = api.group.clerk().await;
        let kept = api.acquire(0, &session, "name=kept").await;
        let mut breaks = Vec::new();
        for name in 0..=2 * MAX_BROKEN {
            let token = Token::new(api.acquire(0, &session, &format!("name={name}")).await);
            breaks.push(clerk.break_lock(name.to_string(), token, "stuck"));
        }
        for broken in join_all(breaks).await {
            assert!(broken.expect("every break works").is_broken());
        }
        assert_eq!(tokens(&api, &session).await, json!([kept]));
    }
}
