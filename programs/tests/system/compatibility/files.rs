//! Each release's data directory, configuration and policy open whole.

use serde_json::Value;

use super::release::Release;
use super::site::Site;

/// Whether `now` has everything that `released` has. Objects may have gained fields.
fn includes(now: &Value, released: &Value) -> bool {
    match (now, released) {
        (_, Value::Object(fields)) => fields.iter().all(|(key, value)| match key.as_str() {
            // The remaining retention counts down while the test runs.
            "retained_seconds" => now[key].as_u64() > value.as_u64().map(|left| left - 400),
            _ => includes(&now[key], value),
        }),
        (Value::Array(now), Value::Array(released)) => {
            now.len() == released.len() && now.iter().zip(released).all(|(a, b)| includes(a, b))
        }
        _ => now == released,
    }
}

/// Returns the highest token.
async fn assert_has_released_locks(site: &Site, release: Release) -> u64 {
    let locks = release.fixture("locks.jsonl");
    let mut highest = None;
    for line in locks.lines() {
        let released: Value = serde_json::from_str(line).expect("JSON");
        let name = released["name"].as_str().expect("a name");
        let shown = site.lockc("show --json").arg(name).assert().success();
        let now = serde_json::from_slice(&shown.get_output().stdout).expect("JSON");
        assert!(includes(&now, &released), "{now}\nwas\n{released}");
        highest = highest.max(now["holders"][0]["token"].as_u64());
    }
    let listed = site.json("GET /v1/locks", "", "").await;
    let listed = listed["locks"].as_array().expect("a list");
    assert_eq!(listed.len(), locks.lines().count(), "{listed:?}");
    highest.expect("some are owned")
}

#[tokio::test]
async fn the_data_directory_of_the_last_release_opens_whole() {
    assert_opens_whole(Release::all().next().expect("a release")).await;
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_released_data_directory_keeps_its_locks_sessions_queues_tickets_and_records() {
    for release in Release::all().chain([Release::UPGRADED, Release::RAISED]) {
        assert_opens_whole(release).await;
    }
}

async fn assert_opens_whole(release: Release) {
    let mut site = Site::member(release).await;
    assert_has_released_locks(&site, release).await;
    // By this point, the current build has appended to the log that the release wrote.
    site.restart(&["--config member.toml"]).await;
    let highest = assert_has_released_locks(&site, release).await;

    let sessions = release.fixture("sessions.txt");
    let locks = release.fixture("locks.jsonl");
    assert_records_are_read(&site, &locks);
    let has_weights = locks.contains("/weighted");
    let first_sessions = sessions.lines().filter_map(|it| it.split_once(" first "));
    let sources: Vec<_> = first_sessions.map(|(source, _)| source).collect();
    assert!(sources.starts_with(&["snapshot", "log"]), "{sources:?}");
    for source in sources {
        let secret = |who| {
            let prefix = format!("{source} {who} ");
            let secret = sessions.lines().find_map(|line| line.strip_prefix(&prefix));
            secret.expect("a session")
        };
        if locks.contains("/ticket") {
            assert_ticket_works(&site, source, secret("ticket"));
            assert_job_is_remembered(&site, source);
        }
        let [holder, waiter] = ["first", "second"].map(secret);
        let form = format!("name={source}/exclusive");
        site.json("POST /v1/locks/release", holder, &form).await;
        let renewed = site.json("POST /v1/sessions/renew", waiter, "").await;
        let tokens = renewed["tokens"].as_array().expect("a list");
        assert_eq!(tokens.len(), 3, "shared, permits and now exclusive");
        assert!(tokens.iter().any(|token| token.as_u64() > Some(highest)));
        if has_weights {
            let form = format!("name={source}/weighted");
            site.json("POST /v1/locks/release", holder, &form).await;
            let lock = site.json(&format!("GET /v1/lock?{form}"), "", "").await;
            assert_eq!(lock["holders"][0]["weight"], 3, "{lock}");
            assert_eq!(lock["holders"][0]["value"], "second ü\n", "{lock}");
        }
    }
}

/// `scripts/upgrade` shows that the last release opens the migrated data.
#[tokio::test]
async fn the_first_grant_on_data_from_before_0_6_0_has_a_token_that_follows_the_clock() {
    for release in [Release::FIRST, Release::UPGRADED] {
        let now = std::time::UNIX_EPOCH.elapsed().expect("a clock").as_secs() * 1_000_000;
        let mut site = Site::member(release).await;
        assert!(assert_has_released_locks(&site, release).await < now - 1_000_000);
        let ran = site.lockc("run fenced -- printenv LOCK_TOKEN").assert();
        let token = String::from_utf8_lossy(&ran.get_output().stdout);
        assert!(token.trim().parse::<u64>().expect("a token") > now);
        site.restart(&["--config member.toml"]).await;
        assert_has_released_locks(&site, release).await;
        let status = site.send("admin", "GET /api/v1/status", "", "").await;
        let status: Value = serde_json::from_str(&status.body).expect("JSON");
        assert_eq!(status["tokens_follow_clock"], true);
    }
}

fn assert_ticket_works(site: &Site, source: &str, ticket: &str) {
    let rival = format!("acquire -n {source}/ticket");
    for (line, code) in [
        ("renew", 0),
        (&rival, 1),
        ("release", 0),
        (&rival, 0),
        ("renew", 1),
    ] {
        let mut lockc = site.lockc(line);
        lockc.env("LOCK_TICKET", ticket).assert().code(code);
    }
}

/// An export has each record with its time, and an import finds each in the release's listing.
fn assert_records_are_read(site: &Site, locks: &str) {
    let export = export(site);
    let records = locks.lines().filter(|it| it.contains("/.once"));
    for (index, line) in records.clone().enumerate() {
        let lock: Value = serde_json::from_str(line).expect("JSON");
        assert_eq!(export["records"][index]["record"], lock["name"]);
        // The grant of an imported record is younger than its success.
        if !line.contains("/imported/") {
            assert_eq!(export["records"][index]["at"], lock["holders"][0]["since"]);
        }
    }
    let listing = format!(r#"{{"locks": [{}]}}"#, locks.trim().replace('\n', ","));
    let import = site.lockc("jobs import -").write_stdin(listing).assert();
    let summary = String::from_utf8_lossy(&import.get_output().stdout);
    let present = format!(" {} already present", records.count());
    assert!(summary.contains(&present), "{import:?}");
}

fn export(site: &Site) -> Value {
    let export = site.lockc("jobs export").assert().success();
    serde_json::from_slice(&export.get_output().stdout).expect("JSON")
}

#[tokio::test]
async fn a_released_export_matches_its_data_and_is_imported_whole() {
    let releases = Release::all().filter(|it| it.path("jobs.json").exists());
    let releases: Vec<_> = releases.collect();
    assert!(!releases.is_empty());
    for release in releases {
        let text = release.fixture("jobs.json");
        let mut exported: Value = serde_json::from_str(&text).expect("JSON");
        let stored = export(&Site::member(release).await);
        assert!(
            includes(&stored["records"], &exported["records"]),
            "{stored}"
        );

        // With its own date, the file's records would expire as the release ages.
        exported["exported_at"] = stored["exported_at"].clone();
        let site = Site::pair(release).await;
        let mut import = site.lockc("jobs import -");
        import.write_stdin(exported.to_string()).assert().success();
        let imported = export(&site);
        assert!(
            includes(&imported["records"], &exported["records"]),
            "{imported}"
        );
        assert_job_is_remembered(&site, "log");
    }
}

fn assert_job_is_remembered(site: &Site, source: &str) {
    for (key, code) in [("done", 0), ("due", 1)] {
        let line = format!("run --once {key} --remember 1d {source}/job -- false");
        site.lockc(&line).assert().code(code);
    }
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn the_limits_and_quotas_of_released_files_apply() {
    for release in Release::all() {
        assert_limits_apply(release).await;
    }
}

async fn assert_limits_apply(release: Release) {
    for site in [Site::pair(release).await, Site::member(release).await] {
        let metrics = site.metrics().await;
        for (series, value) in [
            (r#"lockd_limit{resource="sessions"}"#, 3000.0),
            (r#"lockd_limit{resource="locks"}"#, 4000.0),
            (
                r#"lockd_identity_quota{identity="billing",resource="locks"}"#,
                100.0,
            ),
        ] {
            let found = metrics.lines().find_map(|line| line.strip_prefix(series));
            assert_eq!(
                found.map(|it| it.trim().parse()),
                Some(Ok(value)),
                "{series}"
            );
        }
    }
}

#[test]
fn a_released_policy_allows_and_denies_the_same() {
    Release::all().for_each(assert_policy_applies);
}

fn assert_policy_applies(release: Release) {
    let site = Site::new(release);
    for (question, code) in [
        ("billing lock billing/a", 0),
        ("billing look billing/a", 0),
        ("billing break billing/a", 1),
        ("billing lock leader/billing", 0),
        ("billing lock leader/billing2", 1),
        ("ops break other", 0),
    ] {
        site.lockc(&format!("access check --as {question}"))
            .assert()
            .code(code);
    }
}
