//! Who gets in, and what is a request.

use std::fs;

use lockservice::testkit::wait_until;
use lockservice_test_support::http::Request;
use rustix::process::{Signal, getuid};
use serde_json::Value;

use super::api::Api;
use crate::support::group::{Group, TIMEOUT};

const TOKEN: &str = "0123456789abcdef";

/// `printf 0123456789abcdef | sha256sum`
const HASH: &str = "9f9f5111f7b27a781f1f1ddde5ebc2dd2b796bfc7365c9c28b548e564176929f";

/// Sends a request with headers. Returns the status, and the name of the error.
async fn send(api: &Api, line: &str, headers: &str, form: &str) -> (u16, Value) {
    let answer = api.send(0, line, headers, form).await.expect("it answers");
    let json: Value = serde_json::from_str(&answer.body).unwrap_or_default();
    (answer.status, json["error"].clone())
}

#[tokio::test]
async fn clients_may_do_what_the_access_policy_says() {
    let group = Group::pair();
    let policy = format!(
        "[[identity]]\nname = 'local'\nuid = [{}]\nroles = ['local']\n\
         [[identity]]\nname = 'ci'\ntoken-sha256 = ['{HASH}']\nroles = ['ci']\n\
         [role.local]\n'app/*' = ['lock']\n[role.ci]\n'ci/*' = ['lock', 'look']\n\
         [quota.ci]\nsessions = 1\n",
        getuid().as_raw()
    );
    let file = group.path().join("access.toml");
    fs::write(&file, policy).expect("a file");
    let group = group.with(&[format!("--access={}", file.display())]);
    let api = Api::start_on_sockets(group).await;

    let local = api.open(0, "").await;
    api.acquire(0, &local, "name=app/a").await;
    let (status, denied) = api.try_acquire(0, &local, "name=ci/a").await;
    assert_eq!((status, &denied["error"]), (403, &"denied".into()));
    let other = api.open(1, "").await;
    let (status, held) = api.try_acquire(1, &other, "name=app/a").await;
    assert_eq!(status, 409);
    assert!(held["lock"].is_null(), "it may not see who: {held}");
    assert_eq!(api.ask(0, "GET /v1/lock?name=app/a", "", "").await.0, 403);
    let observe = "GET /v1/locks/observe?name=app/a";
    assert_eq!(api.ask(0, observe, "", "").await.0, 403);

    let bearer = format!("Authorization: Bearer {TOKEN}\r\n");
    let open = async |headers| send(&api, "POST /v1/sessions", headers, "").await;
    assert_eq!(open(&bearer).await.0, 201);
    assert_eq!(open(&bearer).await, (429, "quota".into()));
    let unknown = "Authorization: Bearer unknown\r\n";
    assert_eq!(open(unknown).await, (401, "unknown_client".into()));
    let ours = format!("{bearer}Lock-Session: {local}\r\n");
    let stolen = send(&api, "POST /v1/locks/release", &ours, "name=app/a").await;
    assert_eq!(stolen, (410, "session_ended".into()), "it is another's");

    let is_logged = async || api.group.log(0).contains("denied: ");
    wait_until("the refusal is logged", TIMEOUT, is_logged).await;
    let log = api.group.log(0);
    assert!(log.contains("ci/a"), "{log}");
    assert!(!log.contains(&local) && !log.contains(TOKEN), "{log}");
}

#[tokio::test]
async fn a_repeated_release_needs_no_right_to_look() {
    let group = Group::pair();
    let policy = format!(
        "[[identity]]\nname = 'local'\nuid = [{}]\nroles = ['local']\n\
         [role.local]\n'*' = ['lock', 'break']\n",
        getuid().as_raw()
    );
    let file = group.path().join("access.toml");
    fs::write(&file, policy).expect("a file");
    let group = group.with(&[format!("--access={}", file.display())]);
    let api = Api::start_on_sockets(group).await;

    let session = api.open(0, "").await;
    let form = format!("name=a&token={}", api.acquire(0, &session, "name=a").await);
    let other = format!("--token={}", api.acquire(0, &session, "name=b").await);
    let mut breaking = api.group.lockc(&["break", "b", &other, "--reason=test"]);
    breaking.assert().success();
    assert_eq!(api.release(0, &session, &form).await, 204);
    let (status, repeated) = api.ask(0, "POST /v1/locks/release", &session, &form).await;
    assert_eq!((status, &repeated["broken"]), (404, &false.into()));
}

/// Also if the page has a name that leads here.
#[tokio::test]
async fn a_web_page_cannot_lock() {
    let api = Api::start(Group::pair()).await;
    let open = "POST /v1/sessions";
    for origin in ["https://example.com", "null", "http://localhost"] {
        let headers = format!("Origin: {origin}\r\n");
        let refused = send(&api, open, &headers, "").await;
        assert_eq!(refused, (403, "web_page".into()));
        let asked = "Access-Control-Request-Headers: lock-session\r\n";
        let preflight = api
            .send(0, "OPTIONS /v1/sessions", &(headers + asked), "")
            .await;
        let preflight = preflight.expect("it answers");
        assert_eq!(preflight.status, 403);
        assert!(
            !preflight.headers.contains("access-control"),
            "{preflight:?}"
        );
    }
    let request = Request::new("GET /v1/locks").host("rebound.example");
    let answer = request.fetch(&api.addresses[0]).await.expect("it answers");
    assert!(
        answer.status == 403 && answer.body.contains("`Host` header"),
        "{answer:?}"
    );
}

#[tokio::test]
async fn a_request_at_a_unix_socket_needs_no_host() {
    let api = Api::start_on_sockets(Group::pair()).await;
    let mut connection = api.begin(0, "GET /v1/lock?name=a HTTP/1.1\r\n\r\n").await;
    assert_eq!(connection.receive().await.expect("it answers").status, 200);
}

#[tokio::test]
async fn names_may_have_any_characters_and_mistakes_are_told() {
    let api = Api::start(Group::pair()).await;
    let session = api.open(0, "name=%00%F0%9F%94%92").await;
    for name in ["../a//b/?#%", "\0\r\n\u{202e}", &"\u{1f512}".repeat(256)] {
        let name_bytes: String = form_urlencoded::byte_serialize(name.as_bytes()).collect();
        let form = format!("name={name_bytes}");
        let token = api.acquire(0, &session, &form).await;
        let (_, lock) = api.ask(1, &format!("GET /v1/lock?{form}"), "", "").await;
        assert_eq!(lock["name"], name);
        assert_eq!(lock["holders"][0]["token"], token);
        assert_eq!(api.release(1, &session, &form).await, 204);
    }
    let long = format!("name={}", "x".repeat(1_025));
    let huge = format!("name={}", "x".repeat(100_000));
    for form in [
        "",
        "name=",
        "name=a&waits=3s",
        "name=a&wait=2h",
        "name=a&name=b",
        &long,
        &huge,
    ] {
        let (status, error) = api.try_acquire(0, &session, form).await;
        assert_eq!(
            (status, &error["error"]),
            (400, &"invalid".into()),
            "{form:.20}"
        );
    }
    for (lease, status) in [
        ("1s", 201),
        ("1h", 201),
        ("1.5s", 400),
        ("0s", 400),
        ("2h", 400),
    ] {
        let form = format!("lease={lease}");
        let opened = api.ask(0, "POST /v1/sessions", "", &form).await;
        assert_eq!(opened.0, status, "{lease}");
    }
    let (status, error) = api.try_acquire(0, "no-secret", "name=a").await;
    assert_eq!((status, &error["error"]), (400, &"no_session".into()));
}

#[tokio::test]
async fn a_request_that_waits_ends_when_its_client_is_locked_out() {
    let group = Group::pair();
    let file = group.path().join("access.toml");
    let let_in = |uid: u32| {
        let identity = format!("[[identity]]\nname = 'us'\nuid = [{uid}]\nroles = ['all']\n");
        let role = "[role.all]\n'*' = ['lock', 'look']\n";
        fs::write(&file, identity + role).expect("a file");
    };
    let us = getuid().as_raw();
    let_in(us);
    let group = group.with(&[format!("--access={}", file.display())]);
    let api = Api::start_on_sockets(group).await;
    let [holder, waiter] = [api.open(0, "").await, api.open(0, "").await];
    api.acquire(0, &holder, "name=job").await;
    let waits = api.try_acquire(0, &waiter, "name=job&wait=60s");
    let lock_out = async {
        api.has_waiters(0, "job", 1).await;
        let_in(us + 1);
        api.group.signal(0, Signal::HUP);
    };
    let ((status, denied), ()) = tokio::join!(waits, lock_out);
    assert_eq!((status, &denied["error"]), (401, &"unknown_client".into()));
}

#[tokio::test]
async fn a_client_without_the_right_does_not_learn_whether_a_lock_is_held() {
    for group in [Group::pair(), Group::cluster()] {
        let policy = format!(
            "[[identity]]\nname = 'local'\nuid = [{}]\nroles = ['all']\n\
             [[identity]]\nname = 'ci'\ntoken-sha256 = ['{HASH}']\nroles = ['ci']\n\
             [role.all]\n'*' = ['lock']\n[role.ci]\n'ci/*' = ['lock']\n",
            getuid().as_raw()
        );
        let file = group.path().join("access.toml");
        fs::write(&file, policy).expect("a file");
        let group = group.with(&[format!("--access={}", file.display())]);
        let api = Api::start_on_sockets(group).await;
        api.acquire(0, &api.open(0, "").await, "name=app/held")
            .await;
        let bearer = format!("\r\nAuthorization: Bearer {TOKEN}");
        let (_, opened) = api.ask(0, "POST /v1/sessions", &bearer, "").await;
        let ci = opened["session"].as_str().expect("a secret").to_owned() + &bearer;
        for name in ["app/held", "app/free"] {
            assert_eq!(
                api.try_acquire(0, &ci, &format!("name={name}")).await.0,
                403
            );
            let is_denial = |line: &str| line.contains("denied") && line.contains(name);
            let is_audited = async || api.group.log(0).lines().any(is_denial);
            wait_until("the denial is audited", TIMEOUT, is_audited).await;
        }
        let unknown = api.send(0, "GET /v1/locks", "Authorization: Bearer x\r\n", "");
        let unknown = unknown.await.expect("it answers");
        assert_eq!(unknown.status, 401);
        assert!(unknown.headers.contains("www-authenticate: Bearer"));
    }
}
