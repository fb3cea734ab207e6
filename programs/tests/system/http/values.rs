//! Values and weights.

use super::api::Api;
use crate::support::group::Group;

#[tokio::test]
async fn an_acquire_publishes_its_value_and_takes_its_weight() {
    for group in [Group::pair(), Group::cluster()] {
        let api = Api::start(group).await;
        let (one, other) = (api.open(0, "").await, api.open(1, "").await);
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
