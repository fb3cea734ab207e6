//! The description of the API says what the servers do.

use std::collections::BTreeSet;

use serde_json::Value;

use super::api::Api;
use crate::support::group::Group;

const DOCUMENT: &str = include_str!("../../../src/lockd/gateway/openapi.json");

/// Follows a reference within the document.
fn resolve<'a>(document: &'a Value, value: &'a Value) -> &'a Value {
    match value["$ref"].as_str() {
        Some(reference) => {
            let found = document.pointer(reference.trim_start_matches('#'));
            found.unwrap_or_else(|| panic!("{reference} is missing"))
        }
        None => value,
    }
}

/// Checks that an answer has exactly the fields of its schema, and notes them.
fn check(document: &Value, schema: &Value, answer: &Value, seen: &mut BTreeSet<String>) {
    let schema = resolve(document, schema);
    match answer {
        Value::Object(fields) => {
            for (name, value) in fields {
                let known = &schema["properties"][name];
                assert!(!known.is_null(), "`{name}` is not described: {answer}");
                seen.insert(name.clone());
                check(document, known, value, seen);
            }
            for required in schema["required"].as_array().into_iter().flatten() {
                let name = required.as_str().expect("a name");
                assert!(fields.contains_key(name), "`{name}` is missing: {answer}");
            }
        }
        Value::Array(values) => {
            for value in values {
                check(document, &schema["items"], value, seen);
            }
        }
        Value::String(_) => assert_eq!(schema["type"], "string", "{answer}"),
        Value::Number(_) => assert_eq!(schema["type"], "integer", "{answer}"),
        Value::Bool(_) => assert_eq!(schema["type"], "boolean", "{answer}"),
        Value::Null => panic!("no field is null"),
    }
}

/// The method, path, query, session and form of each request. `TOKEN` stands for the last grant.
fn requests<'a>(
    one: &'a str,
    other: &'a str,
) -> Vec<(&'a str, &'a str, &'a str, &'a str, &'a str)> {
    vec![
        ("post", "/v1/sessions", "", "", "lease=30s&name=x"),
        ("post", "/v1/sessions", "", "", "lease=x"),
        (
            "post",
            "/v1/locks/acquire",
            "",
            one,
            "name=a&wait=0s&permits=2&weight=2&value=v",
        ),
        (
            "post",
            "/v1/locks/acquire",
            "",
            one,
            "name=b&mode=exclusive",
        ),
        ("post", "/v1/locks/acquire", "", other, "name=a"),
        ("post", "/v1/locks/acquire", "", other, "name=b&poll=true"),
        (
            "post",
            "/v1/locks/acquire",
            "",
            "",
            "name=c&lease=9s&session_name=x",
        ),
        (
            "post",
            "/v1/locks/acquire",
            "",
            one,
            "name=j&once=k&remember=1h",
        ),
        (
            "post",
            "/v1/locks/acquire",
            "",
            one,
            "name=j&once_per=1h&at=1933124400",
        ),
        (
            "post",
            "/v1/locks/record",
            "",
            one,
            "name=j&token=1&once_per=1h&at=1933124400",
        ),
        (
            "post",
            "/v1/locks/record",
            "",
            one,
            "name=j&token=TOKEN&once=k&remember=1h",
        ),
        (
            "post",
            "/v1/locks/acquire",
            "",
            other,
            "name=j&once=k&remember=1h",
        ),
        (
            "post",
            "/v1/locks/acquire",
            "",
            one,
            "name=j&once=k&remember=1h",
        ),
        ("post", "/v1/locks/value", "", one, "name=a&value=w"),
        ("post", "/v1/locks/value", "", one, "name=a&value=w&token=1"),
        ("post", "/v1/sessions/renew", "", one, ""),
        ("get", "/v1/locks", "?prefix=a", "", ""),
        ("get", "/v1/locks/observe", "?name=a", "", ""),
        ("get", "/v1/locks/observe", "?name=a&version=x", "", ""),
        ("get", "/v1/lock", "?name=a", "", ""),
        ("post", "/v1/locks/release", "", one, "name=a&token=1"),
        ("post", "/v1/locks/release", "", one, "name=a"),
        ("post", "/v1/locks/release", "", one, "name=a"),
        ("get", "/v1/history", "?name=a", "", ""),
        ("get", "/v1/history", "?name=a&prefix=a", "", ""),
        ("delete", "/v1/sessions", "", one, ""),
        ("post", "/v1/sessions/renew", "", one, ""),
    ]
}

#[tokio::test]
async fn the_openapi_document_describes_every_request_and_answer() {
    let document: Value = serde_json::from_str(DOCUMENT).expect("JSON");
    let api = Api::start(Group::pair()).await;
    assert_eq!(api.ask(0, "GET /openapi.json", "", "").await.1, document);

    let one: &str = &api.open(0, "name=one").await;
    let other: &str = &api.open(0, "").await;
    let mut seen = BTreeSet::new();
    let mut asked = BTreeSet::new();
    let mut token = String::new();
    for (method, path, query, session, form) in requests(one, other) {
        let line = format!("{} {path}{query}", method.to_uppercase());
        let sent = form.replace("TOKEN", &token);
        let (status, answer) = api.ask(0, &line, session, &sent).await;
        token = answer.get("token").map_or(token, Value::to_string);
        let operation = &document["paths"][path][method];
        asked.insert((path, method));

        let described = &operation["responses"][status.to_string()];
        assert!(!described.is_null(), "{line}: {status} is not described");
        let schema = &resolve(&document, described)["content"]["application/json"]["schema"];
        if !schema.is_null() || !answer.is_null() {
            check(&document, schema, &answer, &mut seen);
        }
        let content = &operation["requestBody"]["content"];
        let form_schema = &content["application/json"]["schema"];
        for parameter in form.split('&').filter_map(|it| Some(it.split_once('=')?.0)) {
            let known = &resolve(&document, form_schema)["properties"][parameter];
            assert!(!known.is_null(), "{line}: `{parameter}` is not described");
            asked.insert((path, parameter));
        }
    }
    for (path, operations) in document["paths"].as_object().expect("paths") {
        for (method, operation) in operations.as_object().expect("operations") {
            assert!(
                asked.contains(&(path, method)),
                "nobody asks {method} {path}"
            );
            let content = &operation["requestBody"]["content"];
            let kinds = content.as_object().map_or(0, serde_json::Map::len);
            assert!(kinds <= 1, "generated clients would send a body twice");
            let form = &content["application/json"]["schema"];
            let form = &resolve(&document, form)["properties"];
            for parameter in form.as_object().into_iter().flat_map(|it| it.keys()) {
                assert!(
                    asked.contains(&(path, parameter)),
                    "nobody sends `{parameter}`"
                );
            }
        }
    }
    for name in [
        "session",
        "lease_seconds",
        "token",
        "already_held",
        "tokens",
        "lock",
        "truncated",
        "end",
        "value",
        "weight",
        "period",
        "held_token",
        "done",
    ] {
        assert!(seen.contains(name), "no answer has `{name}`");
    }
}

/// A generated client sends every default.
#[tokio::test]
async fn the_defaults_of_the_document_go_together_with_permits() {
    let api = Api::start(Group::pair()).await;
    let document = api.ask(0, "GET /openapi.json", "", "").await.1;
    let content = &document["paths"]["/v1/locks/acquire"]["post"]["requestBody"]["content"];
    let schema = resolve(&document, &content["application/json"]["schema"]);
    let parameters = schema["properties"].as_object().expect("parameters").iter();
    let defaults = parameters.filter_map(|(name, it)| Some([name, it["default"].as_str()?]));
    let defaults: Vec<_> = defaults.map(|pair| pair.join("=")).collect();
    let form = format!("name=a&permits=2&{}", defaults.join("&"));
    api.acquire(0, &api.open(0, "").await, &form).await;
}
