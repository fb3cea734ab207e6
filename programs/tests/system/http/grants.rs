//! What takes a reported grant away, and what does not.

use futures::future::join_all;
use lockservice::config::{MAX_BROKEN, MAX_FRAME_BYTES};
use lockservice::rpc::{Purpose, client_transport, dial, without_deadline};
use lockservice::service::{AcquireOptions, CallId, LockMode, LockServiceClient};
use lockservice::transport::SystemNetwork;
use lockservice::types::{ClientId, Seq, ServerId, SessionId, Token};
use serde_json::{Value, json};
use tarpc::client::Config;
use tokio::time::timeout;

use super::api::Api;
use crate::support::group::{Group, TIMEOUT};

async fn tokens(api: &Api, session: &str) -> Value {
    api.ask(0, "POST /v1/sessions/renew", session, "").await.1["tokens"].take()
}

/// The test plays a server that has queued a request, finds it still queued when its wait is over,
/// and is delayed before it leaves the queue.
#[tokio::test]
async fn a_request_that_times_out_late_does_not_free_a_reported_grant() {
    for group in [Group::pair(), Group::cluster()] {
        let api = Api::start(group).await;
        let (network, servers) = (SystemNetwork::default(), api.group.servers());
        let stream = dial(&network, servers.address(ServerId::B), Purpose::Client).await;
        let transport = client_transport(stream.expect("it listens"), MAX_FRAME_BYTES);
        let late = LockServiceClient::new(Config::default(), transport).spawn();
        for reporter in ["acquire", "renew"] {
            let form = format!("name={reporter}");
            let [holder, secret] = [api.open(0, "").await, api.open(1, "").await];
            let id = |seq| CallId {
                client: ClientId::from_u128(u128::from_str_radix(&secret[..32], 16).expect("hex")),
                session: SessionId(u64::from_str_radix(&secret[32..], 16).expect("hex")),
                seq: Seq(seq),
                first_incomplete: Seq(seq),
            };
            api.acquire(0, &holder, &form).await;
            let (mode, waits) = (LockMode::Exclusive, true);
            let options = AcquireOptions { mode, waits };
            let queued = late.acquire(without_deadline(), id(0), reporter.into(), options);
            queued.await.expect("it answers").expect("it is queued");
            api.release(0, &holder, &form).await;
            let token = match reporter {
                "acquire" => api.acquire(0, &secret, &form).await,
                _ => tokens(&api, &secret).await[0].as_u64().expect("a token"),
            };

            let left = late.release(without_deadline(), id(1), Seq(0)).await;
            assert_eq!(left.expect("it answers"), Ok(false));
            assert_eq!(api.try_acquire(0, &holder, &form).await.0, 409);
            assert_eq!(tokens(&api, &secret).await, json!([token]));
        }
    }
}

#[tokio::test]
async fn a_repeated_release_with_a_token_spares_the_next_grant() {
    for group in [Group::pair(), Group::cluster()] {
        let api = Api::start(group).await;
        let session = api.open(0, "").await;
        let form = format!("name=a&token={}", api.acquire(0, &session, "name=a").await);
        assert_eq!(api.release(0, &session, &form).await, 204);
        let next = api.acquire(0, &session, "name=a").await;
        assert_eq!(api.release(1, &session, &form).await, 404);
        assert_eq!(tokens(&api, &session).await, json!([next]));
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
        let (session, clerk) = (api.open(0, "lease=1h").await, api.group.clerk().await);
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
