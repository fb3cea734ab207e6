//! Requests as people and their tools write them.

use super::api::Api;
use crate::support::group::Group;

const FORM: &str = "application/x-www-form-urlencoded";
const JSON: &str = "application/json";

#[tokio::test]
async fn a_body_names_the_same_lock_however_it_is_written() {
    let api = Api::start(Group::pair()).await;
    api.acquire(0, &api.open(0, "").await, "name=a").await;
    let other = api.open(0, "").await;
    for (kind, body, status, message) in [
        (FORM, "name=a\n", 409, "held"),
        (FORM, "\u{feff}name=a\r\n&wait=0\r\n", 409, "held"),
        (&FORM.to_uppercase(), "name=a", 409, "held"),
        (JSON, r#"{"name":"a","permits":2,"mode":null}"#, 409, "held"),
        (
            "Application/JSON; charset=utf-8",
            "\u{feff}{\"name\": \"a\"}\n",
            409,
            "held",
        ),
        (FORM, r#"{"name":"a"}"#, 409, "held"),
        (JSON, r#"{"name":"a","name":"b"}"#, 400, "only once"),
        (JSON, r#"{"name":["a"]}"#, 400, "must be a string"),
        (JSON, r#"{"name":"b"} {}"#, 400, "invalid JSON"),
        (JSON, "name=b", 400, "invalid JSON"),
        ("text/plain", "name=b", 400, "`Content-Type` must be"),
    ] {
        let headers = format!("{other}\r\nContent-Type: {kind}");
        let (found, error) = api.try_acquire(0, &headers, body).await;
        assert_eq!(found, status, "{body:?}: {error}");
        assert!(error["message"].to_string().contains(message), "{error}");
    }
}

#[tokio::test]
async fn head_is_a_get_without_a_body_and_a_wrong_method_is_told_the_right_ones() {
    let api = Api::start(Group::pair()).await;
    let send = async |line: &str| api.send(0, line, "", "").await.expect("it answers");
    for path in ["/v1/locks", "/v1/lock?name=a", "/openapi.json"] {
        let length = send(&format!("GET {path}")).await.body.len();
        let head = send(&format!("HEAD {path}")).await;
        assert_eq!((head.status, head.body.as_str()), (200, ""));
        assert!(head.headers.contains(&format!("content-length: {length}")));
    }
    for (line, allowed) in [
        ("PUT /v1/sessions", "allow: POST, DELETE"),
        ("GET /v1/locks/acquire", "allow: POST"),
        ("POST /v1/locks", "allow: GET, HEAD"),
    ] {
        let answer = send(line).await;
        assert_eq!(answer.status, 405);
        assert!(answer.headers.lines().any(|header| header == allowed));
    }
    assert_eq!(send("GET /v2").await.status, 404);
}
