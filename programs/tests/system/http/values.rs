//! Values and weights.

use futures::future::try_join_all;

use super::api::Api;
use crate::support::group::Group;

#[tokio::test]
async fn an_acquire_publishes_its_value_and_takes_its_weight() {
    for group in [Group::pair(), Group::cluster()] {
        let api = Api::start(group).await;
        let one = api.open(0, "").await;
        let other = api.open(1, "").await;
        let form = "name=a&permits=5&weight=3&value=%3Cb%3E%0A";
        let token = api.acquire(0, &one, form).await;
        for server in 0..api.group.size() {
            assert_eq!(api.acquire(server, &one, form).await, token, "a retry");
            let (_, lock) = api.ask(server, "GET /v1/lock?name=a", "", "").await;
            assert_eq!(lock["holders"][0]["value"], "<b>\n");
            assert_eq!(lock["holders"][0]["weight"], 3);
        }
        for (session, form, error) in [
            (&one, form.replace("weight=3", "weight=2"), "other_mode"),
            (&one, format!("{form}x"), "other_mode"),
            (&other, form.to_owned(), "held"),
            (&other, format!("{form}&wait=10ms"), "held"),
        ] {
            let (status, refused) = api.try_acquire(1, session, &form).await;
            assert_eq!((status, &refused["error"]), (409, &error.into()), "{form}");
        }
        api.acquire(1, &other, "name=a&permits=5&weight=2").await;
    }
}

#[tokio::test]
async fn an_invalid_value_or_weight_is_refused_and_changes_nothing() {
    let api = Api::start(Group::pair()).await;
    let session = api.open(0, "").await;
    let longest = "%C3%A4".repeat(512);
    for (form, cause) in [
        (format!("value={longest}x").as_str(), "`value`"),
        ("value=%ff", "UTF-8"),
        ("weight=2", "requires `permits`"),
        ("permits=2&weight=0", "`weight`"),
        ("permits=2&weight=3", "weight"),
    ] {
        let form = format!("name=a&{form}");
        let (status, refused) = api.try_acquire(0, &session, &form).await;
        assert_eq!(status, 400, "{refused}");
        assert!(refused["message"].to_string().contains(cause), "{refused}");
    }
    assert_eq!(api.release(0, &session, "name=a").await, 404);
    let form = format!("name={longest}&value={longest}");
    api.acquire(0, &session, &form).await;
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_holder_changes_its_value_and_keeps_its_token() {
    for group in [Group::pair(), Group::cluster()] {
        let api = Api::start(group).await;
        let holder = api.open(0, "").await;
        let other = api.open(1, "").await;
        let token = api.acquire(0, &holder, "name=a&value=one").await;
        for (session, form, status, value) in [
            (&holder, "name=a&value=two".to_owned(), 204, "two"),
            (&holder, format!("name=a&value=3&token={token}"), 204, "3"),
            (&holder, "name=a&value=3".to_owned(), 204, "3"),
            (&holder, "name=a&value=x&token=1".to_owned(), 404, "3"),
            (&holder, "name=a".to_owned(), 400, "3"),
            (&other, "name=a&value=x".to_owned(), 404, "3"),
        ] {
            let changed = api.ask(1, "POST /v1/locks/value", session, &form).await;
            assert_eq!(changed.0, status, "{form}");
            let (_, lock) = api.ask(0, "GET /v1/lock?name=a", "", "").await;
            assert_eq!(lock["holders"][0]["value"], value, "{form}");
            assert_eq!(lock["holders"][0]["token"], token);
        }
        let (_, changed) = tokio::join!(api.try_acquire(1, &other, "name=a&wait=1m"), async {
            api.has_waiters(0, "a", 1).await;
            let changed = api
                .ask(0, "POST /v1/locks/value", &other, "name=a&value=x")
                .await;
            api.release(0, &holder, "name=a").await;
            changed.0
        });
        assert_eq!(changed, 404, "a waiter is no holder");
    }
}

/// The values are so long that a listing of the lock shows only some of its holders.
#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_try_that_does_not_fit_keeps_nobody_out_and_writes_nothing() {
    for group in [Group::pair(), Group::cluster()] {
        let api = Api::start(group).await;
        let clerk = api.group.clerk().await;
        let request = clerk.request("pool").permits(100).value("v".repeat(1_024));
        let holders = try_join_all((0..40).map(|_| request.clone().acquire())).await;
        let _holders = holders.expect("there is room");
        let large = api.open(0, "lease=1h").await;
        let small = api.open(1, "lease=1h").await;
        for server in [0, 1] {
            let tried = api.try_acquire(server, &large, "name=pool&permits=100&weight=65");
            assert_eq!(tried.await.0, 409);
            let metrics = api.group.get(server, "/metrics").await.body;
            let releases = r#"lockd_requests_total{method="release",result="ok"} "#;
            let mut counts = metrics
                .lines()
                .filter_map(|line| line.strip_prefix(releases));
            assert!(counts.all(|count| count.starts_with('0')), "it has queued");
        }
        api.acquire(1, &small, "name=pool&permits=100&weight=60")
            .await;
    }
}
