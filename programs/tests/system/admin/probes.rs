//! Health checks, by the role and state of the servers, and the API, which says what `lockc` says.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;
use std::time::Duration;

use futures::future::join_all;
use lockservice::testkit::wait_until;
use lockservice_test_support::http::Request;
use rustix::process::Signal;
use serde_json::Value;
use tokio::time::sleep;

use crate::support::group::{Group, TIMEOUT};
use crate::support::lockc::Lockc;
use crate::support::whole::wait_until_whole;

#[tokio::test]
async fn health_checks_tell_a_server_that_waits_from_one_that_serves() {
    let mut pair = Group::pair();
    pair.start_next().await;
    let statuses = async |pair: &Group, server| {
        let mut statuses = Vec::new();
        for path in ["/livez", "/readyz?verbose", "/whole"] {
            statuses.push(pair.get(server, path).await.status);
        }
        statuses
    };
    assert_eq!(
        statuses(&pair, 0).await,
        [200, 503, 503],
        "it waits for the other one"
    );

    pair.start_next().await;
    for server in [0, 1] {
        let is_whole = async || statuses(&pair, server).await == [200, 200, 200];
        wait_until("both are ready, and the pair is whole", TIMEOUT, is_whole).await;
    }

    pair.kill(0);
    let is_alone = async || statuses(&pair, 1).await == [200, 200, 503];
    wait_until("the backup has taken over, alone", TIMEOUT, is_alone).await;
    let whole = pair.get(1, "/whole").await.body;
    assert!(whole.contains("The pair is NOT whole"), "{whole}");
}

/// The status waits for the silent member, and the log grows meanwhile.
#[tokio::test]
async fn a_silent_member_makes_no_other_one_seem_behind() {
    let mut cluster = Group::cluster();
    cluster.start_all().await;
    let clerk = cluster.clerk().await;
    let status = cluster.json(0, "/api/v1/status").await;
    let is_follower = |it: &usize| status["servers"][it]["role"] == "follower";
    let silent = (0..3).find(is_follower).expect("a follower");
    cluster.signal(silent, Signal::STOP);

    let mut writes = 0;
    let load = async {
        loop {
            writes += 1;
            clerk.lock(format!("a/{writes}")).await.expect("an answer");
            sleep(Duration::from_millis(20)).await;
        }
    };
    let survivors = (0..3).filter(|it| *it != silent);
    let statuses = tokio::select! {
        statuses = join_all(survivors.map(|it| cluster.json(it, "/api/v1/status"))) => statuses,
        () = load => unreachable!("the load has no end"),
    };
    for status in statuses {
        let servers = status["servers"].as_array().expect("servers").iter();
        let lags: Vec<_> = servers
            .filter_map(|it| it["member"]["lag"].as_u64())
            .collect();
        assert_eq!(lags.len(), 2, "{status}");
        assert!(
            lags.iter().all(|it| *it <= 1 + writes / 4),
            "{lags:?} of {writes}"
        );
    }
}

/// Its admin listener is stopped too, so nobody gets a wrong answer. The other one notices.
#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_server_that_hangs_makes_the_others_not_whole() {
    let mut cluster = Group::cluster();
    cluster.start_all().await;
    cluster.process(2).stop();
    let is_degraded = async || cluster.get(0, "/whole").await.status == 503;
    wait_until("the other members notice", TIMEOUT, is_degraded).await;
    assert_eq!(cluster.get(0, "/readyz").await.status, 200);
    cluster.process(2).wake();
    wait_until_whole(TIMEOUT, async || cluster.get(0, "/whole").await).await;
}

#[tokio::test]
async fn a_leader_that_no_majority_answers_is_not_ready() {
    let mut cluster = Group::cluster();
    cluster.start_all().await;
    let status = cluster.json(0, "/api/v1/status").await;
    let listed = status["servers"].as_array().expect("servers");
    let leader = listed.iter().find(|server| server["role"] == "leader");
    let address = &leader.expect("one leads")["address"];
    let servers = cluster.servers();
    let addresses = servers.addresses().iter().map(ToString::to_string);
    let leader = addresses.into_iter().position(|it| *address == it);
    let leader = leader.expect("it is listed");
    let others = (0..3).filter(|server| *server != leader);
    others
        .clone()
        .for_each(|other| cluster.process(other).stop());
    let is_unconfirmed = async || {
        let ready = cluster.get(leader, "/readyz").await;
        ready.status == 503 && ready.body.contains("unconfirmed")
    };
    wait_until("the leader notices", TIMEOUT, is_unconfirmed).await;
    others.for_each(|other| cluster.process(other).wake());
    let is_ready = async || cluster.get(leader, "/readyz").await.status == 200;
    wait_until("it is ready again", TIMEOUT, is_ready).await;
}

/// What each server says of itself, by the rows of the table for people.
type Rows = Vec<(&'static str, Vec<String>)>;

/// What `lockc status --json` says.
fn rows_of_status(group: &Group) -> Rows {
    let status = group.lockc(&["status", "--json"]).output();
    let status = status.expect("lockc runs").stdout;
    let status: Value = serde_json::from_slice(&status).expect("JSON");
    let text = |value: &Value| {
        let text = value.as_str().map(str::to_owned);
        text.unwrap_or_else(|| value.to_string())
    };
    let view = |server: &Value| match server["member"]["term"].as_u64() {
        Some(term) => format!("term {term}"),
        None => text(&server["view"]) + &text(&server["view_primary"]),
    };
    let servers = status["servers"].as_array().expect("servers");
    let row = |name| (name, servers.iter().map(move |it| text(&it[name])));
    let rows = ["role", "op", "clients", "locks", "waiters"].map(row);
    let mut rows: Rows = rows.map(|(name, cells)| (name, cells.collect())).into();
    rows.push(("view", servers.iter().map(view).collect()));
    if group.size() > 2 {
        let applied = servers.iter().map(|it| text(&it["member"]["applied"]));
        rows.push(("applied", applied.collect()));
    }
    rows
}

/// The same rows of what `lockc top` shows first.
fn rows_of_top(group: &Group, rows: &Rows) -> Rows {
    let mut top = Lockc::new()
        .into_std()
        .args(["--servers", &group.servers().to_string(), "top"])
        .stdout(Stdio::piped())
        .spawn()
        .expect("lockc starts");
    let shown = BufReader::new(top.stdout.take().expect("a pipe"));
    let lines = shown.lines().map(|line| line.expect("text"));
    let table: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
    assert!(top.wait().expect("it ends, as its reader has").success());
    let cells = |name: &str| {
        let row = table.iter().find_map(|line| line.strip_prefix(name));
        let cells = row.expect("the row is there").split("  ").map(str::trim);
        let cells = cells.filter(|cell| !cell.is_empty());
        cells.map(str::to_owned).collect()
    };
    let rows = rows.iter().map(|(name, _)| (*name, cells(name)));
    rows.collect()
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn the_api_top_and_status_say_the_same() {
    for mut group in [Group::pair(), Group::cluster()] {
        group.start_all().await;
        let clerk = group.clerk().await;
        clerk.lock("plain").await.expect("it is free");
        let guard = clerk.acquire("jobs/<b>").await.expect("it is free");
        // The API and `lockc status` describe the same state, apart from the fields that change
        // with time.
        let settled = |mut status: Value| {
            for server in status["servers"].as_array_mut().expect("servers") {
                for field in [
                    "uptime_seconds",
                    "cpu_seconds",
                    "busy_poll_us",
                    "op",
                    "acked",
                ] {
                    server[field].take();
                }
                server["digest"].take();
                server["member"].take();
            }
            let fields = status.as_object_mut().expect("an object");
            fields.remove("messages");
            fields.remove("own_addresses");
            status
        };
        let lockc = |args: &[&str]| -> Value {
            let output = group.lockc(args).output().expect("lockc runs");
            serde_json::from_slice(&output.stdout).expect("JSON")
        };
        let last = group.size() - 1;
        // The other servers learn of the leader's operations a moment later.
        let agree = async || {
            let status = group.json(last, "/api/v1/status").await;
            settled(status) == settled(lockc(&["status", "--json"]))
        };
        wait_until("both say the same", TIMEOUT, agree).await;
        let listed = group.json(last, "/api/v1/locks?prefix=jobs/").await;
        assert_eq!(listed["locks"], lockc(&["ls", "--json", "jobs/"])["locks"]);
        let lock = group.json(last, "/api/v1/lock?name=jobs%2F%3Cb%3E").await;
        assert_eq!(lock, lockc(&["show", "--json", "jobs/<b>"]));

        let other = group.clerk().await;
        let waits_everywhere = ("waiters", vec!["1".to_owned(); group.size()]);
        let agree = async || {
            let status = rows_of_status(&group);
            status.contains(&waits_everywhere) && rows_of_top(&group, &status) == status
        };
        tokio::select! {
            _ = other.acquire("jobs/<b>") => panic!("the lock is held"),
            () = wait_until("`lockc top` says the same", TIMEOUT, agree) => {}
        }
        other.close().await;
        guard.release().await.expect("it is held");
        clerk.close().await;
    }
}

#[tokio::test]
async fn of_too_many_locks_the_api_lists_those_that_most_wait_for() {
    let mut pair = Group::pair();
    pair.start_all().await;
    let [one, other] = [pair.clerk().await, pair.clerk().await];
    let names = (0..1_500).map(|number| one.lock(format!("free/{number}")));
    let locked = join_all(names).await;
    assert_eq!(locked, vec![Ok(true); 1_500]);
    let _held = one.acquire("wanted").await.expect("it is free");
    let is_first = async || {
        let listed = pair.json(1, "/api/v1/locks").await;
        let locks = listed["locks"].as_array().expect("locks");
        assert_eq!((locks.len(), &listed["truncated"]), (1_000, &true.into()));
        locks[0]["name"] == "wanted"
    };
    tokio::select! {
        _ = other.acquire("wanted") => panic!("the lock is held"),
        () = wait_until("the lock is listed first", TIMEOUT, is_first) => {}
    }
}

#[tokio::test]
async fn the_api_finds_deadlocks() {
    let mut pair = Group::pair();
    pair.start_all().await;
    let [one, other] = [pair.clerk().await, pair.clerk().await];
    let _a = one.acquire("a").await.expect("it is free");
    let _b = other.acquire("b").await.expect("it is free");
    let waits = async { tokio::join!(one.acquire("b"), other.acquire("a")) };
    let is_found = async || {
        let found = pair.json(1, "/api/v1/deadlocks").await;
        found["deadlocks"][0]
            .as_array()
            .is_some_and(|cycle| cycle.len() == 2)
    };
    tokio::select! {
        _ = waits => panic!("they wait for each other"),
        () = wait_until("the deadlock is found", TIMEOUT, is_found) => {}
    }
}

#[tokio::test]
async fn only_questions_are_answered() {
    let mut pair = Group::pair();
    pair.start_next().await;
    for method in ["POST", "PUT", "DELETE"] {
        let line = format!("{method} /api/v1/locks");
        let answer = pair.request(0, Request::new(&line)).await;
        assert_eq!(answer.status, 405, "{answer:?}");
        assert!(answer.headers.contains("allow: GET, HEAD"), "{answer:?}");
    }
    assert_eq!(pair.get(0, "/nothing").await.status, 404);
    assert_eq!(pair.get(0, "/api/v1/lock?name=").await.status, 400);
    let long = format!("/api/v1/locks?prefix={}", "x".repeat(50_000));
    assert_eq!(pair.get(0, &long).await.status, 400);
    let events = pair.json(0, "/api/v1/events").await;
    assert!(events.is_array(), "{events}");
}
