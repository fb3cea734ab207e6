//! No command, option, variable, metric or route of 0.17.0 disappears.

use std::collections::BTreeSet;

use assert_cmd::Command;
use lockservice::testkit::wait_until;
use serde_json::Value;

use super::release::Release;
use super::site::Site;
use crate::support::group::{Group, TIMEOUT};
use crate::support::lockc::LOCKC;

fn help(command: &str) -> String {
    let mut words = command.split(' ');
    let mut program = Command::new(match words.next() {
        Some("lockd") => env!("CARGO_BIN_EXE_lockd"),
        _ => LOCKC,
    });
    let shown = program
        .env_clear()
        .args(words)
        .arg("--help")
        .assert()
        .success();
    String::from_utf8_lossy(&shown.get_output().stdout).into_owned()
}

/// Returns each `--flag` of a help text, and `--flag=VARIABLE` if it has one.
fn options(help: &str) -> BTreeSet<String> {
    let help = help.replace("\n      --", "\n  --");
    let mut found = BTreeSet::new();
    for option in help.split("\n  -").skip(1).map(|rest| format!("-{rest}")) {
        let variable = option
            .split_once("[env:")
            .and_then(|it| it.1.split_once(['=', ']']));
        for flag in option
            .split_whitespace()
            .take_while(|it| it.starts_with('-'))
        {
            let flag = flag.trim_end_matches(',');
            found.extend(variable.map(|(name, _)| format!("{flag}={}", name.trim())));
            found.insert(flag.to_owned());
        }
    }
    found
}

#[test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
fn every_released_command_has_its_options_and_variables() {
    for line in Release::PROMISED.fixture("commands.txt").lines() {
        let (command, released) = line.split_once(": ").expect("options");
        let now = options(&help(command));
        for option in released.split(' ') {
            assert!(now.contains(option), "`{command}` has lost {option}");
        }
    }
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
async fn every_released_metric_has_its_type_and_labels() {
    let mut metrics = String::new();
    for site in [
        Site::pair(Release::PROMISED).await,
        Site::member(Release::PROMISED).await,
    ] {
        site.lockc("lock a").assert().success();
        metrics += &site.metrics().await;
    }
    // The member from the release's fixtures has no peers, so the peer metrics need a cluster.
    let mut cluster = Group::cluster();
    cluster.start_all().await;
    wait_until("a member reports its peers", TIMEOUT, async || {
        for server in 0..cluster.size() {
            metrics += &cluster.get(server, "/metrics").await.body;
        }
        metrics.contains("{peer=")
    })
    .await;
    for line in Release::PROMISED.fixture("metrics.txt").lines() {
        let words: Vec<_> = line.split(' ').collect();
        let name = words[0];
        let kind = words[1];
        let labels = &words[2..];
        assert!(
            metrics.contains(&format!("# TYPE {name} {kind}\n")),
            "{line}"
        );
        let is_sample = |sample: &str| {
            let series = sample.split(['{', ' ']).next().unwrap_or_default();
            series.trim_end_matches("_count") == name
                && labels.iter().all(|it| sample.contains(&format!("{it}=\"")))
        };
        assert!(metrics.lines().any(is_sample), "{line}");
    }
}

/// Returns the names of the parameters of a route in an `OpenAPI` document.
fn parameters<'a>(api: &'a Value, route: &'a Value) -> BTreeSet<&'a str> {
    let resolved = |item: &'a Value| match item["$ref"].as_str() {
        Some(reference) => api.pointer(&reference[1..]).expect("it is defined"),
        None => item,
    };
    let named = route["parameters"].as_array().into_iter().flatten();
    let named = named.filter_map(|parameter| resolved(parameter)["name"].as_str());
    let bodies = route["requestBody"]["content"].as_object();
    let bodies = bodies
        .into_iter()
        .flatten()
        .map(|(_, it)| resolved(&it["schema"]));
    let fields = bodies.filter_map(|schema| schema["properties"].as_object());
    let fields = fields.flatten().map(|(name, _)| name.as_str());
    named.chain(fields).collect()
}

#[tokio::test]
async fn every_released_route_has_its_parameters() {
    let site = Site::pair(Release::PROMISED).await;
    let api = site.json("GET /openapi.json", "", "").await;
    for line in Release::PROMISED.fixture("routes.txt").lines() {
        let words: Vec<_> = line.split(' ').collect();
        let route = &api["paths"][words[1]][words[0]];
        let now = parameters(&api, route);
        let has_all = words[2..].iter().all(|name| now.contains(name));
        assert!(route.is_object() && has_all, "{line}: {now:?}");
    }
}

#[tokio::test]
async fn every_released_route_replies() {
    let site = Site::pair(Release::PROMISED).await;
    let opened = site.json("POST /v1/sessions", "", "lease=1h&name=me").await;
    assert_eq!(opened["lease_seconds"], 3600);
    let session = opened["session"].as_str().expect("a secret");
    for (line, form, status, text) in [
        (
            "POST /v1/locks/acquire",
            "name=a&wait=1s&mode=shared",
            200,
            "\"token\": ",
        ),
        (
            "POST /v1/locks/acquire",
            "name=b&permits=2",
            200,
            "\"token\": ",
        ),
        ("POST /v1/locks/acquire", "name=b", 409, "other_mode"),
        (
            "POST /v1/locks/acquire",
            "name=c&permits=5&weight=3&value=v",
            200,
            "\"token\": ",
        ),
        ("GET /v1/locks/observe?name=c", "", 200, "\"version\": "),
        ("GET /v1/lock?name=c", "", 200, "\"weight\": 3"),
        ("HEAD /v1/lock?name=c", "", 200, ""),
        ("POST /v1/locks/release", "name=c&token=1", 404, "not_held"),
        ("POST /v1/sessions/renew", "", 200, "\"tokens\": "),
        ("GET /v1/locks?prefix=a", "", 200, "\"locks\": "),
        ("GET /v1/lock?name=a", "", 200, "\"holders\": "),
        ("POST /v1/locks/release", "name=a", 204, ""),
        ("POST /v1/locks/release", "name=a", 404, "not_held"),
        ("DELETE /v1/sessions", "", 204, ""),
        ("POST /v1/sessions/renew", "", 410, "session_ended"),
        ("GET /openapi.json", "", 200, "\"paths\": "),
    ] {
        let answer = site.send("http", line, session, form).await;
        assert!(
            answer.status == status && answer.body.contains(text),
            "{line}: {answer:?}"
        );
    }
    for path in [
        "/",
        "/livez",
        "/readyz",
        "/whole",
        "/metrics",
        "/api/v1/status",
        "/api/v1/locks?prefix=a",
        "/api/v1/lock?name=a",
        "/api/v1/deadlocks",
        "/api/v1/events",
        "/api/v1/latency",
    ] {
        let line = format!("GET {path}");
        let succeeds = async || site.send("admin", &line, "", "").await.status == 200;
        wait_until(&line, TIMEOUT, succeeds).await;
    }
}
