//! Renewals and releases come first: with each limit and quota used up, at each entrance, at a
//! leader and at a relay, on a pair, and with `--include-ignored` also on a cluster.

use std::fmt::Display;
use std::fs;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::{join_all, select_all};
use lockservice::clerk::{DialError, Refusal};
use lockservice::inspect::LockMode;
use lockservice::internals::config::MAX_FRAME_BYTES;
use lockservice::internals::rpc::{Purpose, client_transport, dial, without_deadline};
use lockservice::internals::service::{Scope, WatchRequest};
use lockservice::protocol::{AcquireOptions, CallId, LockServiceClient, SessionTerms};
use lockservice::service::{Answer, Request};
use lockservice::testkit::wait_until;
use lockservice::transport::SystemNetwork;
use lockservice::types::{ClientId, Lease, Seq};
use lockservice_test_support::http::{self, Connection, Response};
use rustix::process::getuid;
use serde_json::{Value, json};
use tarpc::client::Config;
use tokio::task::JoinSet;
use tokio::time::{interval, timeout};

use crate::http::api::Api;
use crate::support::edition::is_exhaustive;
use crate::support::group::{Group, TIMEOUT};

/// Leaves 32 connections to HTTP, of which 24 may wait, and 96 to clerks.
const CONNECTIONS: &str = "--max-connections=128";

/// More than those 32.
const CROWD: usize = 40;

/// Starts servers that do not fail over because the machine is busy. `quota` is that of this user.
async fn start(group: Group, options: &[&str], quota: &str) -> Api {
    let mut options: Vec<_> = options.iter().map(ToString::to_string).collect();
    options.push(match group.size() {
        2 => "--peer-timeout=20s".to_owned(),
        _ => "--election-timeout=5s".to_owned(),
    });
    if !quota.is_empty() {
        let policy = format!(
            "[[identity]]\nname = 'me'\nuid = [{}]\nroles = ['all']\n\
             [role.all]\nadmin = true\n'*' = ['lock', 'look']\n[quota.me]\n{quota}\n",
            getuid().as_raw()
        );
        let file = group.path().join("access.toml");
        fs::write(&file, policy).expect("a file");
        options.push(format!("--access={}", file.display()));
    }
    let api = Api::start_on_sockets(group.with(&options)).await;
    // `/whole` has asked each server as this user, and its connections may still count.
    for server in 0..api.group.size() {
        let parts = ["lockd_identity_usage", "connections"];
        let is_unused = async || metric(&api, server, &parts).await == 0;
        wait_until("no connection counts", TIMEOUT, is_unused).await;
    }
    api
}

/// The sum of the series that have all these parts.
async fn metric(api: &Api, server: usize, parts: &[&str]) -> u64 {
    let metrics = api.group.get(server, "/metrics").await.body;
    let is_meant = |line: &&str| !line.starts_with('#') && parts.iter().all(|it| line.contains(it));
    let value = |line: &str| {
        line.rsplit(' ')
            .next()?
            .split('.')
            .next()?
            .parse::<u64>()
            .ok()
    };
    metrics.lines().filter(is_meant).filter_map(value).sum()
}

async fn reaches(api: &Api, server: usize, parts: &[&str], least: u64) {
    let has_reached = async || metric(api, server, parts).await >= least;
    wait_until(&format!("{parts:?} is {least}"), TIMEOUT, has_reached).await;
}

async fn native(api: &Api, server: usize) -> Result<LockServiceClient, DialError> {
    let network = SystemNetwork::default();
    let servers = api.group.servers();
    let stream = dial(&network, &servers.addresses()[server], Purpose::Client).await?;
    let transport = client_transport(stream, MAX_FRAME_BYTES);
    Ok(LockServiceClient::new(Config::default(), transport).spawn())
}

/// Repeats a request while a quota or a limit refuses it.
async fn patiently<T>(mut attempt: impl AsyncFnMut() -> Option<T>) -> T {
    let mut result = None;
    let succeeds = async || {
        result = attempt().await;
        result.is_some()
    };
    wait_until("there is room", TIMEOUT, succeeds).await;
    result.expect("that was waited for")
}

async fn post(api: &Api, server: usize, path: &str, session: &str, form: &str) -> Value {
    let line = format!("POST /v1/{path}");
    patiently(async || {
        let (status, answer) = api.ask(server, &line, session, form).await;
        (status < 300).then_some(answer)
    })
    .await
}

async fn open(api: &Api, server: usize) -> String {
    let opened = post(api, server, "sessions", "", "lease=1h").await;
    opened["session"].as_str().expect("a secret").to_owned()
}

/// A holder at each entrance of a server. They never retry, so they notice every refusal.
struct Holders {
    server: usize,
    native: LockServiceClient,
    acquired: CallId,
    session: String,
    form: String,
    token: Value,
}

impl Holders {
    async fn new(api: &Api, server: usize, name: &str) -> Self {
        let native = patiently(async || native(api, server).await.ok()).await;
        let lease = Lease::new(Duration::from_hours(1)).expect("a lease");
        let client = ClientId::random();
        let terms = Some(SessionTerms::nameless(lease));
        let open_session = || native.open_session(without_deadline(), client, terms.clone());
        let opened = patiently(async || open_session().await.ok()?.ok()).await;
        let acquired = CallId {
            client,
            session: opened.session,
            seq: Seq(0),
            first_incomplete: Seq(0),
        };
        let mode = LockMode::Exclusive;
        let waits = false;
        let options = AcquireOptions { mode, waits };
        let acquire = || native.acquire(without_deadline(), acquired, name.to_owned(), options);
        patiently(async || acquire().await.ok()?.ok()).await;
        let session = open(api, server).await;
        let form = format!("name=http/{name}");
        let token = post(api, server, "locks/acquire", &session, &form).await["token"].take();
        Self {
            server,
            native,
            acquired,
            session,
            form,
            token,
        }
    }

    async fn renew_and_release(&self, api: &Api) {
        let headers = format!("Lock-Session: {}\r\n", self.session);
        let send = async |line, form, status| {
            let answer = timeout(TIMEOUT, api.send(self.server, line, &headers, form)).await;
            let answer = answer.expect("it does not hang").expect("it answers");
            assert_eq!(answer.status, status, "{line}: {answer:?}");
            serde_json::from_str::<Value>(&answer.body).unwrap_or_default()
        };
        let renewed = send("POST /v1/sessions/renew", "", 200).await;
        assert_eq!(renewed["tokens"], json!([self.token]));
        send("POST /v1/locks/release", &self.form, 204).await;
        send("DELETE /v1/sessions", "", 204).await;

        let native = &self.native;
        let mut id = self.acquired;
        let renewed = native
            .keep_alive(without_deadline(), id.client, id.session)
            .await;
        assert_eq!(renewed.expect("it answers"), Ok(()));
        id.seq = Seq(1);
        let released = native.release(without_deadline(), id, Seq(0)).await;
        assert_eq!(released.expect("it answers"), Ok(true));
        let closed = native.close_session(without_deadline(), id.client, id.session);
        assert_eq!(closed.await.expect("it answers"), Ok(()));
    }
}

/// Runs one row of the matrix. `exhaust` returns the load at a server, which lasts until it is
/// dropped, and `verify` checks afterwards that the limit was reached.
async fn row<L>(
    options: &[&str],
    quota: &str,
    exhaust: impl AsyncFn(&Api, usize) -> L,
    verify: impl AsyncFn(&Api, usize, &mut L),
) {
    let engine = async |group| {
        let api = start(group, options, quota).await;
        let mut leader = 0;
        for server in 0..api.group.size() {
            if metric(&api, server, &["lockd_role{", "\"leader\""]).await == 1 {
                leader = server;
            }
        }
        let relay = (leader + 1) % api.group.size();
        // The three cases are: a loaded relay, a loaded leader, and a relay to a loaded leader.
        for (name, loaded, asked) in [
            ("a", relay, relay),
            ("b", leader, leader),
            ("c", leader, relay),
        ] {
            let holders = Holders::new(&api, asked, name).await;
            let mut load = exhaust(&api, loaded).await;
            holders.renew_and_release(&api).await;
            verify(&api, loaded, &mut load).await;
            drop((load, holders));
            let is_idle = async || {
                let used = |resource| metric(&api, loaded, resource);
                used(&["lockd_usage{", "connections"]).await == 0
            };
            wait_until("the load has gone", TIMEOUT, is_idle).await;
            for session in api.take_opened() {
                api.ask(loaded, "DELETE /v1/sessions", &session, "").await;
            }
        }
    };
    engine(Group::pair()).await;
    if is_exhaustive() {
        engine(Group::cluster()).await;
    }
}

const fn short_request() -> http::Request<'static> {
    http::Request::new("GET /v1/lock?name=a")
}

/// Opens connections that send `text`, and read nothing.
async fn crowd(api: &Api, server: usize, count: usize, text: impl Display) -> Vec<Connection> {
    let mut streams = Vec::new();
    for _ in 0..count {
        streams.push(api.begin(server, &text).await);
    }
    streams
}

/// Waits for a response on one of the connections, or for its end.
async fn first_response(streams: &mut [Connection]) -> io::Result<Response> {
    let reads = streams.iter_mut().map(|stream| Box::pin(stream.receive()));
    let first = timeout(TIMEOUT, select_all(reads)).await;
    first.expect("one is answered or closed").0
}

async fn observers(api: &Api, server: usize, count: usize) -> Vec<Connection> {
    let line = "GET /v1/locks/observe?name=idle";
    let version = api.ask(server, line, "", "").await.1["version"].take();
    let version = version.as_str().expect("a version");
    let line = format!("{line}&wait=1h&version={version}");
    crowd(api, server, count, http::Request::new(&line)).await
}

/// Returns a session, and has another one hold the lock `held`.
async fn contender(api: &Api, server: usize) -> String {
    let [holder, session] = [open(api, server).await, open(api, server).await];
    post(api, server, "locks/acquire", &holder, "name=held").await;
    session
}

async fn waiters(api: &Api, server: usize, count: usize) -> Vec<Connection> {
    let session = contender(api, server).await;
    let request = http::Request::new("POST /v1/locks/acquire?name=held&wait=1h");
    crowd(api, server, count, request.session(&session)).await
}

async fn waits_are_refused(api: &Api, server: usize, streams: &mut [Connection], method: &str) {
    let refused = first_response(streams).await.expect("a response");
    assert_eq!(refused.status, 503, "{refused:?}");
    assert!(
        refused
            .body
            .contains("waiting HTTP requests, whose limit is 24")
    );
    reaches(
        api,
        server,
        &["lockd_requests_total", method, "overloaded"],
        1,
    )
    .await;
    reaches(api, server, &["lockd_usage{", "http_waits"], 24).await;
    reaches(api, server, &["lockd_usage{", "http_connections"], 24).await;
    for (resource, limit) in [("http_waits", 24), ("http_connections", 32)] {
        assert_eq!(
            metric(api, server, &["lockd_limit{", resource]).await,
            limit
        );
    }
}

#[tokio::test]
async fn with_too_many_blocking_reads() {
    let exhaust = async |api: &Api, server| observers(api, server, CROWD).await;
    row(&[CONNECTIONS], "", exhaust, async |api, server, streams| {
        waits_are_refused(api, server, streams, "watch").await;
    })
    .await;
}

#[tokio::test]
async fn with_too_many_http_waiters() {
    let exhaust = async |api: &Api, server| waiters(api, server, CROWD).await;
    row(&[CONNECTIONS], "", exhaust, async |api, server, streams| {
        waits_are_refused(api, server, streams, "acquire").await;
        // An acquire of a free lock need not wait, so the limit on waiters does not refuse it.
        api.acquire(server, &open(api, server).await, "name=free&wait=1h")
            .await;
    })
    .await;
}

/// The idle connections are silent, have sent half a request, or have had their response.
#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn with_too_many_idle_http_connections() {
    let exhaust = async |api: &Api, server| {
        let mut streams = Vec::new();
        let request = http::Request::new("POST /v1/sessions");
        for text in [
            String::new(),
            request.header("Content-Length", 9).to_string(),
            short_request().to_string(),
        ] {
            streams.extend(crowd(api, server, CROWD, text).await);
        }
        streams
    };
    row(&[CONNECTIONS], "", exhaust, async |_, _, streams| {
        let unfinished = first_response(&mut streams[CROWD..2 * CROWD]).await;
        let end = unfinished.expect_err("it is closed, and has not timed out");
        let silent_ends = [io::ErrorKind::UnexpectedEof, io::ErrorKind::ConnectionReset];
        assert!(silent_ends.contains(&end.kind()), "{end}");
    })
    .await;
}

#[tokio::test]
async fn with_too_many_native_connections() {
    let exhaust = async |api: &Api, server| {
        let mut clients = Vec::new();
        while let Ok(client) = native(api, server).await {
            clients.push(client);
        }
        clients
    };
    row(&[CONNECTIONS], "", exhaust, async |api, server, _| {
        reaches(api, server, &["lockd_connections_refused_total", "busy"], 1).await;
    })
    .await;
}

/// Has each of `count` connections send four requests at a time, which `next` makes of the last
/// answer. Returns when all have had an answer.
async fn flood(
    api: &Api,
    server: usize,
    count: usize,
    next: fn(Option<Answer>) -> Request,
) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    let answered = Arc::new(AtomicUsize::new(0));
    for _ in 0..count {
        let client = native(api, server).await.expect("there is room");
        for (client, answered) in vec![(client, answered.clone()); 4] {
            tasks.spawn(async move {
                let mut last = None;
                let mut pace = interval(Duration::from_millis(100));
                while let Ok(mut answers) = client
                    .batch(without_deadline(), vec![next(last.clone())])
                    .await
                {
                    match answers.0.pop() {
                        Some(Ok(answer)) if last.replace(answer.clone()).is_none() => {
                            answered.fetch_add(1, Ordering::Relaxed);
                        }
                        Some(Err(Refusal::Overloaded(_))) => drop(pace.tick().await),
                        _ => {}
                    }
                }
            });
        }
    }
    let all_are = async || answered.load(Ordering::Relaxed) >= count;
    wait_until("the flood has begun", TIMEOUT, all_are).await;
    tasks
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn with_too_many_watches() {
    let watch = |last| {
        let (from, hold) = match last {
            Some(Answer::Updates(it)) => (Some(it.cursor), WatchRequest::MAX_HOLD),
            _ => (None, Duration::ZERO),
        };
        let scope = Scope::Holders("idle".parse().expect("a name"));
        Request::Watch(Box::new(WatchRequest { scope, from, hold }))
    };
    let exhaust = async |api: &Api, server| {
        let all_left = async || metric(api, server, &["lockd_usage{", "watches"]).await == 0;
        wait_until("earlier watches have ended", TIMEOUT, all_left).await;
        flood(api, server, CROWD, watch).await
    };
    let options = [CONNECTIONS, "--max-calls=40", "--max-clients=8"];
    row(&options, "", exhaust, async |api, server, _| {
        reaches(api, server, &["lockd_usage{", "watches"], 96).await;
        assert_eq!(metric(api, server, &["lockd_limit{", "watches"]).await, 96);
        reaches(
            api,
            server,
            &["lockd_requests_total", "watch", "overloaded"],
            1,
        )
        .await;
    })
    .await;
}

#[tokio::test]
async fn with_too_many_calls() {
    let show = |_| Request::Show {
        name: "a".parse().expect("a name"),
    };
    let exhaust = async |api: &Api, server| flood(api, server, 4, show).await;
    row(&["--max-calls=1"], "", exhaust, async |api, server, _| {
        reaches(
            api,
            server,
            &["lockd_requests_total", "show", "overloaded"],
            1,
        )
        .await;
    })
    .await;
}

/// Repeats a request, with its number in place of `{}`, until it is refused because of `cause`.
async fn until_refused(
    api: &Api,
    server: usize,
    path: &str,
    session: &str,
    form: &str,
    cause: &str,
) {
    let line = format!("POST /v1/{path}");
    let headers = format!("Lock-Session: {session}\r\n");
    let repeat = async {
        for number in 0_u64.. {
            let form = form.replace("{}", &number.to_string());
            let answer = api.send(server, &line, &headers, &form).await;
            if answer.expect("it answers").body.contains(cause) {
                return;
            }
        }
    };
    timeout(TIMEOUT, repeat).await.expect("it is refused");
}

#[tokio::test]
async fn with_too_many_sessions_and_locks() {
    for (options, quota, [locks, sessions]) in [
        (
            &["--max-clients=6", "--max-locks=12"][..],
            "",
            ["held locks", "many clients"],
        ),
        (
            &[],
            "sessions = 6\nlocks = 6",
            ["awaited locks", "many sessions"],
        ),
    ] {
        let exhaust = async |api: &Api, server| {
            let session = open(api, server).await;
            until_refused(api, server, "locks/acquire", &session, "name={}", locks).await;
            until_refused(api, server, "sessions", "", "lease=1h", sessions).await;
        };
        row(options, quota, exhaust, async |api, server, ()| {
            reaches(api, server, &["lockd_requests_total", "overloaded"], 2).await;
        })
        .await;
    }
}

#[tokio::test]
async fn with_the_quota_of_connections_used_up() {
    let exhaust = async |api: &Api, server| {
        let streams = waiters(api, server, 4).await;
        reaches(api, server, &["lockd_identity_usage", "connections"], 4).await;
        streams
    };
    row(&[], "connections = 4", exhaust, async |api, server, _| {
        until_refused(api, server, "sessions", "", "", "whose quota is 4").await;
        // A clerk can still connect, as a holder must after a failover.
        native(api, server).await.expect("a clerk connects");
        reaches(
            api,
            server,
            &["lockd_connections_refused_total", "quota"],
            1,
        )
        .await;
    })
    .await;
}

#[tokio::test]
async fn with_the_quota_of_calls_used_up_by_polling_a_held_lock() {
    let exhaust = async |api: &Api, server| {
        let headers = format!("Lock-Session: {}\r\n", contender(api, server).await);
        let poll = |_| api.send(server, "POST /v1/locks/acquire", &headers, "name=held");
        // Many polls are sent at once, so that they exceed the rate limit on a slow machine too.
        let is_refused = async || {
            let answers = join_all((0..CROWD).map(poll)).await;
            answers.iter().flatten().any(|it| it.status == 429)
        };
        wait_until("a poll is refused", TIMEOUT, is_refused).await;
    };
    row(
        &[],
        "calls-per-second = 10",
        exhaust,
        async |api, server, ()| {
            reaches(
                api,
                server,
                &["lockd_requests_total", "acquire", "overloaded"],
                1,
            )
            .await;
        },
    )
    .await;
}

#[tokio::test]
async fn an_acquire_counts_as_one_call_however_many_steps_it_has() {
    let api = start(Group::pair(), &[], "calls-per-second = 1").await;
    post(&api, 1, "locks/acquire", "", "name=a&lease=1h").await;
}

#[tokio::test]
async fn an_identity_keeps_no_more_idle_http_connections_than_its_quota() {
    let api = start(Group::pair(), &[], "connections = 3").await;
    let mut streams = Vec::new();
    for number in 0..6 {
        streams.push(api.begin(0, short_request()).await);
        let answer = first_response(&mut streams[number..])
            .await
            .expect("a response");
        assert_eq!(answer.status, 200, "{answer:?}");
        assert_eq!(answer.is_closing(), number >= 3);
    }
    reaches(&api, 0, &["lockd_identity_usage", "connections"], 3).await;
}

#[tokio::test]
#[ignore = "takes long: `.ci/run extras` runs it"]
async fn dormant_http_connections_stay_open_and_count_again_when_they_are_used() {
    let api = start(Group::pair(), &[], "connections = 1").await;
    let are_counted = async |count| {
        for parts in [
            ["lockd_identity_usage", "connections"],
            ["lockd_usage{", "http_connections"],
        ] {
            let is_counted = async || metric(&api, 0, &parts).await == count;
            wait_until(&format!("{parts:?} is {count}"), TIMEOUT, is_counted).await;
        }
    };
    let mut stream = api.connect(0).await;
    let is_kept = async |stream: &mut Connection| {
        let request = http::Request::new("HEAD /v1/lock?name=a");
        stream.send(request).await.expect("it is open");
        !stream
            .receive_head()
            .await
            .expect("it is open")
            .is_closing()
    };
    assert!(is_kept(&mut stream).await);
    are_counted(1).await;
    are_counted(0).await;
    assert!(is_kept(&mut stream).await);
    are_counted(1).await;
}

/// Neither a burst nor connections that are never idle may keep a request from its answer.
#[tokio::test]
async fn more_short_requests_than_connections_take_turns() {
    let api = start(Group::pair(), &["--max-connections=8"], "").await;
    let mut burst = crowd(&api, 0, CROWD, short_request()).await;
    let mut closed = 0;
    for stream in burst.chunks_mut(1) {
        let answer = first_response(stream).await.expect("a response");
        assert_eq!(answer.status, 200, "{answer:?}");
        closed += usize::from(answer.is_closing());
    }
    assert!(closed > 0);
}

#[tokio::test]
async fn http_has_a_quarter_of_the_connections_that_the_memory_allows() {
    let api = start(Group::pair(), &["--max-memory=28MiB"], "").await;
    let _waiting = observers(&api, 0, 140).await;
    reaches(&api, 0, &["lockd_usage{", "connections"], 24).await;
    for (resource, limit) in [("\"connections", 96), ("http_connections", 32)] {
        assert_eq!(metric(&api, 0, &["lockd_limit{", resource]).await, limit);
    }
    native(&api, 0).await.expect("there is room");
}

#[tokio::test]
async fn a_message_beyond_the_limit_of_its_connection_is_counted() {
    let api = start(Group::pair(), &["--max-calls=1"], "").await;
    let client = native(&api, 0).await.expect("there is room");
    let scope = Scope::Holders("a".parse().expect("a name"));
    let hold = WatchRequest::MAX_HOLD;
    let watch = Request::Watch(Box::new(WatchRequest {
        scope,
        from: None,
        hold,
    }));
    let is_counted = async || {
        let watches = (0..CROWD).map(|_| client.batch(without_deadline(), vec![watch.clone()]));
        join_all(watches).await;
        metric(&api, 0, &["lockd_requests_throttled_total"]).await > 0
    };
    wait_until("it is counted", TIMEOUT, is_counted).await;
}
