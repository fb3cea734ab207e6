//! The metrics: each is documented, moves, and has few series.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::ops::Range;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures::StreamExt as _;
use futures::stream::iter;
use lockservice::Clerk;
use lockservice::testkit::wait_until;
use lockservice_test_support::http::Request;
use rustix::process::{Resource, Signal, getrlimit};
use tokio::io::AsyncWriteExt as _;
use tokio::net::UnixStream;

use crate::support::edition::{is_long, rounds};
use crate::support::group::{Group, TIMEOUT};
use crate::support::vanish::acquire_and_vanish;

const DOCUMENTATION: &str = include_str!("../../../../docs/metrics.md");

/// Nobody has the user number 1 here.
const POLICY: &str = "[[identity]]\nname = 'other'\nuid = [1]";

/// Each series with its value.
type Series = BTreeMap<String, f64>;

async fn scrape(group: &Group, server: usize) -> Series {
    let metrics = group.get(server, "/metrics").await.body;
    let samples = metrics.lines().filter(|line| !line.starts_with('#'));
    let parse = |line: &str| {
        let (series, value) = line.rsplit_once(' ').expect("a value");
        (series.to_owned(), value.parse().expect("a number"))
    };
    samples.map(parse).collect()
}

async fn wait_until_above(group: &Group, server: usize, series: &str, value: f64) {
    let is_above = async || {
        let found = scrape(group, server).await.get(series).copied();
        found.is_some_and(|found| found > value)
    };
    wait_until(&format!("{series} above {value}"), TIMEOUT, is_above).await;
}

fn since_1970() -> f64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.expect("a clock that is set").as_secs_f64()
}

/// The name of the metric that a series belongs to.
fn metric(series: &str) -> &str {
    let name = series.split('{').next().expect("a name");
    let parts = ["_bucket", "_sum", "_count"];
    let histogram = parts.iter().find_map(|part| name.strip_suffix(part));
    histogram.unwrap_or(name)
}

fn names(series: &Series) -> BTreeSet<&str> {
    series.keys().map(|series| metric(series)).collect()
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
async fn every_metric_is_documented_and_the_other_way_round() {
    let mut found = Series::new();
    for mut group in [Group::pair(), Group::cluster()] {
        group.start_all().await;
        let clerk = group.clerk().await;
        for server in 0..group.size() {
            clerk.lock("a").await.expect("it answers");
            found.extend(scrape(&group, server).await);
        }
        clerk.close().await;
    }
    let rows = DOCUMENTATION.lines().filter(|line| line.starts_with("| `"));
    let documented = rows.filter_map(|row| row.split(['`', '{']).nth(1));
    let documented: BTreeSet<_> = documented.filter(|name| name.contains('_')).collect();
    // These metrics appear only with options that this test does not use, or after a long log.
    let others = [
        "lockd_access_policy_info",
        "lockd_certificate_not_after_timestamp_seconds",
        "lockd_identity_usage",
        "lockd_identity_quota",
        "lockd_isolation_address_up",
        "lockd_snapshot_timestamp_seconds",
    ];
    let mut found = names(&found);
    found.extend(others);
    assert_eq!(found, documented);
}

#[test]
fn alerts_and_the_dashboard_use_metrics_that_are_there() {
    let mut checked = 0;
    for text in [
        include_str!("../../../../monitoring/alerts.yml"),
        include_str!("../../../../monitoring/dashboard.json"),
    ] {
        let words = text.split(|char: char| !char.is_ascii_lowercase() && char != '_');
        for used in words.filter(|word| word.starts_with("lockd_") || word.starts_with("process_"))
        {
            let row = format!("| `{}", metric(used));
            assert!(DOCUMENTATION.contains(&row), "{used} is not documented");
            checked += 1;
        }
    }
    assert!(
        checked > 20,
        "the names are not where this test looks for them"
    );
}

#[tokio::test]
async fn the_metrics_move_with_what_happens() {
    let mut pair = Group::pair();
    pair.start_all().await;
    let before = scrape(&pair, 0).await;
    let clerk = pair.clerk().await;
    clerk.lock("plain").await.expect("it is free");
    let guard = clerk.acquire("owned").await.expect("it is free");
    let token = guard.token();
    let released = clerk.acquire("short").await.expect("it is free");
    released.release().await.expect("it is held");
    let _ = clerk
        .break_lock("owned", token, "a test")
        .await
        .expect("it answers");
    let after = scrape(&pair, 0).await;
    let rise = |series: &str| after[series] - before.get(series).copied().unwrap_or_default();
    for (series, expected) in [
        (r#"lockd_requests_total{method="lock",result="ok"}"#, 1.0),
        (r#"lockd_requests_total{method="acquire",result="ok"}"#, 2.0),
        ("lockd_acquire_wait_seconds_count", 2.0),
        ("lockd_hold_seconds_count", 1.0),
        (
            r#"lockd_request_duration_seconds_count{method="lock"}"#,
            1.0,
        ),
        (r#"lockd_locks{kind="unowned"}"#, 1.0),
        ("lockd_locks_broken_total", 1.0),
        (r#"lockd_connections{purpose="client"}"#, 1.0),
    ] {
        assert!(
            (rise(series) - expected).abs() < 0.5,
            "{series}: {}",
            rise(series)
        );
    }
    assert!(rise("lockd_op") > 0.0 && rise("lockd_sessions") > 0.0);
    assert!(rise("lockd_replication_ack_seconds_count") > 0.0);

    pair.kill(1);
    // An idle primary hears from its backup several times a second, so only the kill explains 2 s
    // without contact.
    wait_until_above(&pair, 0, "lockd_peer_last_contact_seconds", 2.0).await;
    let lost = r#"lockd_role_changes_total{reason="lost_backup"}"#;
    let is_counted = async || scrape(&pair, 0).await[lost] > 0.0;
    wait_until("the loss of the backup is counted", TIMEOUT, is_counted).await;
    let alone = scrape(&pair, 0).await;
    assert!(alone["lockd_alone"] > 0.0 && alone["lockd_in_sync"] < 1.0);
    assert!(alone[r#"lockd_probes_total{result="refused"}"#] > 0.0);
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
async fn load_strangers_and_a_failover_show_in_the_metrics() {
    let begun = since_1970();
    let mut pair = Group::pair();
    pair.start_all().await;
    let [one, other] = [pair.clerk().await, pair.clerk().await];
    let _held = one.acquire("held").await.expect("it is free");
    let before = scrape(&pair, 0).await;
    assert!(before[r#"lockd_locks{kind="owned"}"#] > 0.0);
    let age = since_1970() - before["process_start_time_seconds"];
    // The margin of 1 s allows for an adjustment of the wall clock during the test.
    assert!((-1.0..since_1970() - begun + 1.0).contains(&age), "{age} s");
    let most = getrlimit(Resource::Nofile).maximum;
    let told = before.get("process_max_fds").map(ToString::to_string);
    assert_eq!(told, most.map(|most| most.to_string()));

    let load = async { while one.lock("a").await.is_ok() && one.unlock("a").await.is_ok() {} };
    let cpu = "process_cpu_seconds_total";
    let shows = async {
        wait_until_above(&pair, 0, "lockd_waiters", 0.0).await;
        wait_until_above(&pair, 0, "lockd_replication_lag_ops", 0.0).await;
        wait_until_above(&pair, 0, cpu, before[cpu]).await;
    };
    tokio::select! {
        () = load => panic!("a call has failed"),
        _ = other.acquire("held") => panic!("the lock is held"),
        () = shows => {}
    }

    let mut strangers = Vec::new();
    for _ in 0..20 {
        let stranger = UnixStream::connect(pair.path().join("primary")).await;
        strangers.push(stranger.expect("it listens"));
    }
    // The test expects only 10 of the 20 new descriptors, because others may have been closed.
    let more = before["process_open_fds"] + 10.0;
    wait_until_above(&pair, 0, "process_open_fds", more).await;
    for stranger in &mut strangers {
        stranger.write_all(b"GET / HTTP").await.expect("it reads");
    }
    let refused = r#"lockd_connections_refused_total{reason="other"}"#;
    wait_until_above(&pair, 0, refused, 19.0).await;

    let backup = scrape(&pair, 1).await;
    assert!(
        backup.contains_key(r#"lockd_role{role="backup"}"#),
        "{backup:?}"
    );
    let of_servers = r#"lockd_connections{purpose="server"}"#;
    assert!(backup[of_servers] > 0.0, "{backup:?}");
    pair.kill(0);
    wait_until_above(&pair, 1, r#"lockd_role{role="primary"}"#, 0.0).await;
    wait_until_above(&pair, 1, "lockd_view", backup["lockd_view"]).await;
    let is_gone = async || scrape(&pair, 1).await[of_servers] < 1.0;
    wait_until("the connections of the primary are gone", TIMEOUT, is_gone).await;
}

/// The backup is stopped too, and cannot confirm the primary at once. Both are stopped until a
/// client has given up.
#[tokio::test]
async fn a_server_that_was_stopped_is_not_ready_until_it_is_confirmed() {
    let mut pair = Group::pair().with(&["--peer-timeout=4s".to_owned()]);
    pair.start_all().await;
    for server in [1, 0] {
        assert_eq!(pair.get(server, "/readyz").await.status, 200);
        pair.process(server).stop();
    }
    let client = Clerk::builder(pair.servers()).timeout(Duration::from_secs(3));
    assert!(client.connect().await.is_err(), "nobody answers");
    pair.process(0).wake();
    let ready = pair.get(0, "/readyz").await;
    assert_eq!(ready.status, 503, "{ready:?}");
    assert!(ready.body.contains("unconfirmed"), "{ready:?}");
    assert!(scrape(&pair, 0).await["lockd_unconfirmed"] > 0.0);
    pair.process(1).wake();
    let is_ready = async || pair.get(0, "/readyz").await.status == 200;
    wait_until("the backup has confirmed it", TIMEOUT, is_ready).await;
    assert!(scrape(&pair, 0).await["lockd_unconfirmed"] < 1.0);
}

#[tokio::test]
async fn a_holder_that_vanishes_counts_as_a_lost_session() {
    let mut pair = Group::pair();
    pair.start_all().await;
    let builder = Clerk::builder(pair.servers()).timeout(TIMEOUT);
    acquire_and_vanish(builder.lease(Duration::from_secs(2)), "a").await;
    let is_lost = async || scrape(&pair, 0).await["lockd_sessions_lost_total"] > 0.0;
    wait_until("the session expires", TIMEOUT, is_lost).await;
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn rare_events_are_counted_too() {
    let denying = Group::pair();
    let file = denying.path().join("access.toml");
    fs::write(&file, POLICY).expect("it writes");
    let mut denying = denying.with(&[format!("--access={}", file.display())]);
    denying.start_all().await;
    let refused = Clerk::connect(denying.servers()).await;
    assert!(refused.is_err(), "{refused:?}");
    let denied = [0, 1].map(async |server| scrape(&denying, server).await);
    let [first, second] = futures::future::join_all(denied)
        .await
        .try_into()
        .expect("two");
    let denied = r#"lockd_denied_total{right="unknown_client"}"#;
    assert!(first[denied] + second[denied] > 0.0);

    let mut cluster = Group::cluster();
    cluster.start_all().await;
    let sum = async |series: &str| {
        let mut sum = 0.0;
        for server in 0..cluster.size() {
            sum += scrape(&cluster, server).await[series];
        }
        sum
    };
    let log = async || {
        let entries = ["last", "committed", "applied"];
        let mut indexes = Vec::new();
        for entry in entries {
            indexes.push(sum(&format!(r#"lockd_log_index{{entry="{entry}"}}"#)).await);
        }
        indexes
    };
    let before = log().await;
    let builder = Clerk::builder(cluster.servers()).timeout(TIMEOUT);
    acquire_and_vanish(builder.lease(Duration::from_secs(2)), "a").await;
    let is_expired = async || sum("lockd_sessions_expired_total").await > 0.0;
    wait_until("the session expires", TIMEOUT, is_expired).await;
    let after = log().await;
    let mut indexes = before.iter().zip(&after);
    assert!(
        indexes.all(|(before, after)| after > before),
        "{before:?}, then {after:?}"
    );
    assert!(sum(r#"lockd_role_changes_total{reason="elected"}"#).await > 0.0);
    assert!(sum("lockd_log_write_seconds_count").await > 0.0);
    assert!(sum("lockd_term").await > 0.0 && sum("lockd_log_bytes").await > 0.0);
    assert!((sum("lockd_members").await - 9.0).abs() < 0.5);
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /dev/full")]
async fn what_is_wrong_with_files_is_counted() {
    let pair = Group::pair();
    let access = pair.path().join("access.toml");
    fs::write(&access, POLICY.replace("other", "first")).expect("it writes");
    let tls = pair.path().join("tls").display().to_string();
    for args in [&["init", &tls][..], &["server", &tls, "localhost"]] {
        pair.lockc(&["cert"]).args(args).assert().success();
    }
    let options = [
        format!("--access={}", access.display()),
        "--audit=/dev/full".to_owned(),
        format!("--tls-cert={tls}/localhost.pem"),
        format!("--tls-key={tls}/localhost-key.pem"),
        format!("--tls-ca={tls}/ca.pem"),
    ];
    let mut pair = pair.with(&options);
    pair.start_all().await;
    let end = scrape(&pair, 0).await["lockd_certificate_not_after_timestamp_seconds"];
    let days = (end - since_1970()) / 86_400.0;
    assert!((729.0..731.0).contains(&days), "two years, not {days} days");
    let is_above_zero = async |series: &str| scrape(&pair, 0).await[series] > 0.0;
    let lost = async || is_above_zero(r#"lockd_log_lines_lost_total{log="audit"}"#).await;
    wait_until("lines of the audit log are lost", TIMEOUT, lost).await;
    for (policy, result) in [("[[identity]]", "refused"), (POLICY, "applied")] {
        fs::write(&access, policy).expect("it writes");
        pair.signal(0, Signal::HUP);
        let series = format!(r#"lockd_reloads_total{{result="{result}"}}"#);
        let counted = async || is_above_zero(&series).await;
        wait_until("the reload is counted", TIMEOUT, counted).await;
    }
}

/// `LockdReloadRefused` fires while the counter rises.
#[tokio::test]
async fn a_refused_configuration_is_counted_until_it_is_corrected() {
    let pair = Group::pair();
    let config = pair.path().join("lockd.toml");
    fs::write(&config, "").expect("it writes");
    let mut pair = pair.with(&[format!("--config={}", config.display())]);
    pair.start_all().await;
    fs::write(&config, "max-lock = 5").expect("it writes");
    pair.signal(0, Signal::HUP);
    let refusals = async || scrape(&pair, 0).await[r#"lockd_reloads_total{result="refused"}"#];
    wait_until("it is refused again", TIMEOUT, async || {
        refusals().await > 1.0
    })
    .await;
    fs::write(&config, "log-filter = 'info'").expect("it writes");
    pair.logs(0, "the log filter is now info").await;
    assert_eq!(pair.log(0).matches("was not reloaded").count(), 1);
}

#[tokio::test]
async fn what_each_identity_uses_is_told() {
    let pair = Group::pair();
    let me = rustix::process::getuid();
    // The policy has more identities than can get a time series of their own.
    let others = 1_000_000..1_000_300;
    let others = others.map(|uid| format!("[[identity]]\nname = 'user{uid}'\nuid = [{uid}]\n"));
    let policy = format!(
        "[[identity]]\nname = 'me'\nuid = [{me}]\nroles = ['all']\n\
         [role.all]\n'*' = ['lock']\n[quota.me]\nlocks = 5\n{}",
        others.collect::<String>()
    );
    let file = pair.path().join("access.toml");
    fs::write(&file, policy).expect("it writes");
    let mut pair = pair.with(&[format!("--access={}", file.display())]);
    pair.start_all().await;
    let clerk = pair.clerk().await;
    for lock in ["a", "b"] {
        clerk.lock(lock).await.expect("it answers");
    }
    for server in 0..pair.size() {
        let series = scrape(&pair, server).await;
        for (metric, resource, expected) in [
            ("lockd_identity_usage", "locks", "2"),
            ("lockd_identity_usage", "sessions", "1"),
            ("lockd_identity_quota", "locks", "5"),
        ] {
            let of_me = format!(r#"{metric}{{identity="me",resource="{resource}"}}"#);
            assert_eq!(series[&of_me].to_string(), expected, "{of_me}");
        }
        assert!(series.contains_key(r#"lockd_identity_usage{identity="other",resource="locks"}"#));
        let of_identities = series.keys().filter(|key| key.contains("identity="));
        assert!(of_identities.count() < 700);
    }
}

/// The alert `LockdNearLimit` divides the usage by the limit.
#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn usage_has_reached_the_limit_when_refusals_begin() {
    let limits = ["--max-locks=10", "--max-clients=6"].map(str::to_owned);
    // The primary has the default limits, and applies those of its backup.
    let mut pair = Group::pair();
    pair.start_next().await;
    for group in [pair, Group::cluster()] {
        let mut group = group.with(&limits);
        group.start_all().await;
        // A busy disk must neither end the lease, nor fail a call that then looks like a refusal.
        let connect = || {
            let builder = Clerk::builder(group.servers());
            builder.timeout(TIMEOUT).lease(TIMEOUT).connect()
        };
        let mut clerks = vec![connect().await.expect("a server replies")];
        let mut guards = Vec::new();
        while let Ok(guard) = clerks[0].acquire(guards.len().to_string()).await {
            guards.push(guard);
        }
        assert_eq!(guards.len(), 5);
        let is_full = async || {
            // A repeated opening leaves an unused session, whose end makes room for another clerk.
            let refusal = loop {
                match connect().await {
                    Ok(clerk) => clerks.push(clerk),
                    Err(error) => break error.to_string(),
                }
            };
            assert!(refusal.contains("too many clients"), "{refusal}");
            let series = scrape(&group, 0).await;
            ["connections", "calls", "sessions", "locks"].map(|resource| {
                let of = |metric| series[&format!(r#"{metric}{{resource="{resource}"}}"#)];
                of("lockd_usage") >= of("lockd_limit")
            }) == [false, false, true, true]
        };
        wait_until("sessions and locks are at their limits", TIMEOUT, is_full).await;
    }
}

/// Locks one name for each number, which begins with `prefix`.
async fn lock_all(clerk: &Clerk, prefix: &str, numbers: Range<u32>) {
    let calls = iter(numbers).map(|number| clerk.lock(format!("{prefix}/{number}")));
    let answers = calls.buffer_unordered(256);
    let check = answers.for_each(async |answer| assert_eq!(answer, Ok(true)));
    check.await;
}

/// `LONG_TESTS=1` makes the log so long that a snapshot replaces it.
#[tokio::test]
async fn a_member_tells_the_size_and_the_age_of_its_snapshot() {
    let mut cluster = Group::cluster();
    cluster.start_all().await;
    // The timeout is long, because the disk may be busy for a while.
    let builder = Clerk::builder(cluster.servers()).timeout(TIMEOUT);
    let clerk = builder.connect().await.expect("a server answers");
    // In the long run, the names add up to a little more than 64 MiB.
    lock_all(&clerk, &"n".repeat(1_000), 0..rounds(100, 72_000)).await;
    let bytes = "lockd_snapshot_bytes";
    let written = "lockd_snapshot_timestamp_seconds";
    if is_long() {
        wait_until_above(&cluster, 0, bytes, 1e6).await;
        let age = since_1970() - scrape(&cluster, 0).await[written];
        assert!((-1.0..TIMEOUT.as_secs_f64()).contains(&age), "{age} s");
    } else {
        let series = scrape(&cluster, 0).await;
        assert!(series[bytes] < 1.0 && !series.contains_key(written));
    }
}

/// Locks many names, from a client that has a name as well.
#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
async fn the_number_of_series_does_not_depend_on_what_clients_do() {
    let mut pair = Group::pair();
    pair.start_all().await;
    let clerk = pair.clerk().await;
    lock_all(&clerk, "lock", 0..1).await;
    let few = scrape(&pair, 0).await;
    let locks = rounds(1_000, 100_000);
    lock_all(&clerk, "lock", 1..locks).await;
    let many = scrape(&pair, 0).await;
    let held = many[r#"lockd_locks{kind="unowned"}"#];
    assert!((held - f64::from(locks)).abs() < 0.5, "{held}");
    // The test looks only for new series. The series of a backup may disappear if a busy machine
    // keeps the backup from answering.
    let new = many.keys().filter(|series| !few.contains_key(*series));
    assert_eq!(new.collect::<Vec<_>>(), Vec::<&String>::new());
    let [few, many] = [few, many].map(|series| series["lockd_state_bytes"]);
    assert!(many > few, "{few}, and {many} with many locks");
    // The resident memory need not grow, because the kernel may reclaim pages at any time.
    let is_right = async || {
        let told = scrape(&pair, 0).await["process_resident_memory_bytes"] / 1024.0;
        let used = crate::support::memory(pair.process(0), "VmRSS") as f64;
        (told - used).abs() < used / 10.0
    };
    wait_until("the memory is as the system says", TIMEOUT, is_right).await;
}

#[tokio::test]
async fn who_asks_for_open_metrics_gets_it() {
    let mut pair = Group::pair();
    pair.start_next().await;
    let accepted = "application/openmetrics-text;version=1.0.0,text/plain;q=0.5";
    let request = Request::new("GET /metrics").header("Accept", accepted);
    let answer = pair.request(0, request).await;
    assert!(answer.headers.contains("application/openmetrics-text"));
    assert!(answer.body.ends_with("# EOF\n"), "{}", answer.body);
}
