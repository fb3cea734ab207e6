//! Jobs that succeed once, over HTTP.

use futures::future::join_all;
use rustix::process::Signal;
use serde_json::{Value, json};

use super::api::Api;
use crate::support::group::{Group, TIMEOUT};

const RECORD: &str = "POST /v1/locks/record";
const KEY: &str = "name=job&once=key&remember=1d";

async fn record(api: &Api, server: usize, session: &str, job: &str, token: u64) -> (u16, Value) {
    let form = format!("{job}&token={token}");
    api.ask(server, RECORD, session, &form).await
}

async fn succeed(api: &Api, job: &str) {
    let session = api.open(0, "").await;
    let token = api.acquire(0, &session, job).await;
    assert_eq!(record(api, 1, &session, job, token).await.0, 204);
    assert_eq!(api.ask(0, "DELETE /v1/sessions", &session, "").await.0, 204);
}

async fn show(api: &Api, name: &str) -> Value {
    let line = format!("GET /v1/lock?name={name}");
    api.ask(0, &line, "", "").await.1
}

fn done() -> (u16, Value) {
    (208, json!({"done": true}))
}

#[tokio::test]
async fn a_job_that_one_client_has_done_is_done_for_all() {
    for group in [Group::pair(), Group::cluster()] {
        let api = Api::start(group).await;
        let run = |options: &str, command| {
            let line = format!("run {options} job -- {command}");
            let words: Vec<_> = line.split(' ').collect();
            api.group.lockc(&words).assert().success();
        };
        run("--once-per 1h --at @7300", "true");
        let same_hour = "name=job&once_per=60m&at=@10799&lease=9s";
        assert_eq!(api.try_acquire(1, "", same_hour).await, done());

        succeed(&api, "name=job&once_per=1h&at=1933124401").await;
        run("--once-per 1h --at @1933124400", "false");
        succeed(&api, "name=job&once=v42&remember=forever").await;
        run("--once v42 --remember 1d", "false");
        let holder = &show(&api, "job/.once/v42").await["holders"][0];
        assert_eq!(holder["value"], "remember=forever");
        assert_eq!(holder["retained_seconds"], 36_500 * 86_400_u64);

        let next_hour = "name=job&once_per=1h&at=@10801&lease=9s";
        let (status, due) = api.try_acquire(0, "", next_hour).await;
        assert_eq!((status, &due["period"]), (200, &json!(10_800)));
    }
}

#[tokio::test]
async fn the_next_candidate_runs_after_a_failure_and_the_others_keep_nothing_after_a_success() {
    for group in [Group::pair(), Group::cluster()] {
        let api = Api::start(group).await;
        let sessions = join_all((0..4).map(|_| api.open(0, "lease=1h"))).await;
        let [failing, next, polling, waiting] = &sessions[..] else {
            unreachable!("there are four");
        };
        let poll = format!("{KEY}&poll=true");
        api.acquire(0, failing, KEY).await;
        for session in [next, polling] {
            assert_eq!(api.try_acquire(1, session, &poll).await.0, 202);
        }
        let wait = format!("{KEY}&wait=1m");
        let (waited, ()) = tokio::join!(api.try_acquire(1, waiting, &wait), async {
            api.has_waiters(0, "job", 3).await;
            api.release(0, failing, "name=job").await;
            let token = api.acquire(0, next, &poll).await;
            assert_eq!(record(&api, 0, next, KEY, token).await.0, 204);
            api.release(0, next, "name=job").await;
            assert_eq!(api.try_acquire(1, polling, &poll).await, done());
        });
        assert_eq!(waited, done());
        assert_eq!(show(&api, "job").await["state"], "free");
    }
}

#[tokio::test]
async fn a_late_copy_of_an_acquire_ends_no_reported_grant() {
    const NEXT: &str = "name=job&once=next&remember=1d&poll=true";
    for group in [Group::pair(), Group::cluster()] {
        let api = Api::start(group).await;
        let first = api.open(0, "lease=1h").await;
        let second = api.open(0, "lease=1h").await;
        let keeps = async |session: &str, token: u64| {
            let held = (208, json!({"done": true, "held_token": token}));
            for form in [KEY, &format!("{KEY}&poll=true")] {
                assert_eq!(api.try_acquire(1, session, form).await, held);
            }
            let grant = format!("name=job&token={token}");
            assert_eq!(api.release(1, session, &grant).await, 204);
        };
        let token = api.acquire(0, &first, KEY).await;
        assert_eq!(api.try_acquire(0, &second, NEXT).await.0, 202);
        assert_eq!(record(&api, 0, &first, KEY, token).await.0, 204);
        keeps(&first, token).await;
        keeps(&second, api.acquire(0, &second, NEXT).await).await;
        keeps(&first, api.acquire(0, &first, NEXT).await).await;

        let token = api.acquire(0, &first, NEXT).await;
        api.group.signal(0, Signal::KILL);
        keeps(&first, token).await;
    }
}

#[tokio::test]
async fn a_grant_that_only_a_renewal_has_shown_is_freed_unless_its_session_did_the_job() {
    for group in [Group::pair(), Group::cluster()] {
        let api = Api::start(group).await;
        let runner = api.open(0, "lease=1h").await;
        let waiter = api.open(0, "lease=1h").await;
        let renew = async |session: &str| {
            let (_, renewed) = api.ask(1, "POST /v1/sessions/renew", session, "").await;
            renewed["tokens"][0].as_u64().expect("a grant")
        };
        let poll = format!("{KEY}&poll=true");
        let token = api.acquire(0, &runner, KEY).await;
        assert_eq!(api.try_acquire(0, &waiter, &poll).await.0, 202);
        assert_eq!(record(&api, 0, &runner, KEY, token).await.0, 204);
        assert_eq!(api.release(0, &runner, "name=job").await, 204);
        let next = "name=job&once=next&remember=1d&poll=true";
        assert_eq!(api.try_acquire(0, &runner, next).await.0, 202);

        renew(&waiter).await;
        assert_eq!(api.try_acquire(1, &waiter, &poll).await, done());
        let held = json!({"done": true, "held_token": renew(&runner).await});
        assert_eq!(api.try_acquire(1, &runner, &poll).await, (208, held));
    }
}

#[tokio::test]
async fn a_candidate_does_not_wait_for_another_key_once_its_own_is_done() {
    let api = Api::start(Group::pair()).await;
    let holder = api.open(0, "lease=1h").await;
    let token = api.acquire(0, &holder, "name=job").await;
    let form = "name=job&once=key&lease=1h&wait=1h&remember=4s";
    let (waited, ()) = tokio::join!(api.try_acquire(1, "", form), async {
        api.has_waiters(0, "job", 1).await;
        assert_eq!(record(&api, 0, &holder, KEY, token).await.0, 204);
    });
    assert_eq!(waited, done());
    assert_eq!(show(&api, "job").await["waiters"], 0);
    let attempt = format!("{KEY}&lease=1h");
    assert_eq!(api.try_acquire(1, "", &attempt).await, done());
}

#[tokio::test]
async fn a_recording_can_be_repeated_at_any_server_also_after_a_failover() {
    for group in [Group::pair(), Group::cluster()] {
        let api = Api::start(group).await;
        let session = api.open(0, "lease=1h").await;
        let token = api.acquire(0, &session, KEY).await;
        let copies = (0..6).map(|it| record(&api, it % 2, &session, KEY, token));
        assert_eq!(join_all(copies).await, vec![(204, Value::Null); 6]);
        api.group.signal(0, Signal::KILL);
        assert_eq!(record(&api, 1, &session, KEY, token).await.0, 204);
        let (_, renewed) = api.ask(1, "POST /v1/sessions/renew", &session, "").await;
        assert_eq!(renewed["tokens"], json!([token]));
        let (_, after) = api.ask(1, "GET /v1/lock?name=job/.once/key", "", "").await;
        assert_eq!(after["holders"].as_array().map(Vec::len), Some(1));
    }
}

/// A slow copy of a recording takes the record again after another copy has left it.
#[tokio::test]
async fn a_copy_of_a_recording_adds_no_holder_to_the_record() {
    let api = Api::start(Group::pair()).await;
    let session = api.open(0, "lease=1h").await;
    let token = api.acquire(0, &session, KEY).await;
    assert_eq!(record(&api, 0, &session, KEY, token).await.0, 204);
    let taken_again = "name=job/.once/key&mode=shared";
    api.acquire(0, &session, taken_again).await;
    assert_eq!(record(&api, 0, &session, KEY, token).await.0, 204);
    let holders = &show(&api, "job/.once/key").await["holders"];
    assert_eq!(holders.as_array().map(Vec::len), Some(1), "{holders}");
    assert_eq!(
        api.try_acquire(0, "", &format!("{KEY}&lease=9s")).await,
        done()
    );
}

#[tokio::test]
async fn a_holder_that_has_lost_its_lock_records_nothing() {
    for group in [Group::pair(), Group::cluster()] {
        let api = Api::start(group).await;
        let session = api.open(0, "lease=1h").await;
        let broken = api.acquire(0, &session, KEY).await;
        let token = format!("--token={broken}");
        let mut breaking = api.group.lockc(&["break", "job", &token, "--reason=test"]);
        breaking.assert().success();
        assert_eq!(record(&api, 1, &session, KEY, broken).await.0, 404);
        let shared = api.acquire(0, &session, "name=job&mode=shared").await;
        assert_eq!(record(&api, 1, &session, KEY, shared).await.0, 404);
        api.release(0, &session, "name=job").await;
        let later = api.acquire(0, &session, KEY).await;
        assert_eq!(record(&api, 1, &session, KEY, broken).await.0, 404);
        api.ask(0, "DELETE /v1/sessions", &session, "").await;
        assert_eq!(record(&api, 1, &session, KEY, later).await.0, 410);
        assert_eq!(show(&api, "job/.once/key").await["state"], "free");
    }
}

#[tokio::test]
async fn a_job_that_has_begun_is_recorded_at_the_limit_of_locks() {
    for group in [Group::pair(), Group::cluster()] {
        let api = Api::start(group.with(&["--max-locks=1".to_owned()])).await;
        succeed(&api, KEY).await;
        let other = api.send(
            0,
            "POST /v1/locks/acquire?name=job&once=other&remember=1d&lease=9s",
            "",
            "",
        );
        assert_eq!(other.await.expect("it answers").status, 503);
    }
}

#[tokio::test]
async fn a_job_does_not_begin_without_the_right_to_its_record() {
    let group = Group::pair();
    let policy = format!(
        "[[identity]]\nname = 'local'\nuid = [{}]\nroles = ['local']\n\
         [role.local]\n'job*' = ['lock']\nexact = ['lock']\n",
        rustix::process::getuid().as_raw()
    );
    let file = group.path().join("access.toml");
    std::fs::write(&file, policy).expect("a file");
    let group = group.with(&[format!("--access={}", file.display())]);
    let api = Api::start_on_sockets(group).await;
    let session = api.open(0, "").await;
    let exact = "name=exact&once=key&remember=1d";
    assert_eq!(api.try_acquire(0, &session, exact).await.0, 403);
    let token = api.acquire(0, &session, "name=exact").await;
    assert_eq!(record(&api, 0, &session, exact, token).await.0, 403);
    succeed(&api, KEY).await;
    assert_eq!(api.try_acquire(0, &session, KEY).await, done());
}

#[tokio::test]
async fn a_ticket_runs_no_job_and_a_lock_is_no_record() {
    let api = Api::start(Group::pair()).await;
    let clerk = api.group.clerk().await;
    let acquired = clerk.acquire_ticket("other", TIMEOUT).await;
    let ticket = acquired.expect("it is free").0.to_string();
    assert_eq!(api.try_acquire(0, &ticket, KEY).await.0, 400);

    let session = api.open(0, "").await;
    let token = api.acquire(0, &session, KEY).await;
    api.acquire(0, "", "name=job/.once/key&lease=1h").await;
    let (status, refused) = record(&api, 0, &session, KEY, token).await;
    assert_eq!((status, &refused["error"]), (409, &json!("record_held")));
}

#[tokio::test]
async fn a_key_without_remember_is_refused_before_the_work_and_kept_forever_after_it() {
    let api = Api::start(Group::pair()).await;
    let session = api.open(0, "").await;
    for (key, advice) in [("a", "remember=forever"), ("b", "remember=1d")] {
        let job = format!("name=job&once={key}");
        let (status, refused) = api.try_acquire(0, &session, &job).await;
        let message = refused["message"].as_str().unwrap_or_default();
        let is_offered = message.contains(&format!("`{advice}`"));
        assert!(status == 400 && is_offered, "{refused}");
        assert_eq!(show(&api, "job").await["state"], "free");

        let token = api.acquire(0, &session, &format!("{job}&{advice}")).await;
        assert_eq!(record(&api, 0, &session, &job, token).await.0, 204);
        api.release(0, &session, "name=job").await;
        let kept = show(&api, &format!("job/.once/{key}")).await;
        assert_eq!(kept["holders"][0]["value"], "remember=forever");
    }
}

#[tokio::test]
async fn a_bad_parameter_is_named() {
    let api = Api::start(Group::pair()).await;
    let session = api.open(0, "").await;
    let refuses = async |line, form: &str, named: &str| {
        let form = format!("name=job&{form}");
        let (status, refused) = api.ask(0, line, &session, &form).await;
        let message = refused["message"].as_str().unwrap_or_default();
        let is_named = message.contains(&format!("`{named}`"));
        assert!(status == 400 && is_named, "{form}: {refused}");
    };
    let long = format!("once={}", "k".repeat(1_024));
    for (form, named) in [
        ("once=", "once"),
        (&long, "once"),
        ("once=k&once_per=1h", "once_per"),
        ("once=k&at=1933124400", "at"),
        ("once=k&remember=1500ms", "remember"),
        ("once=k&remember=always", "remember"),
        ("remember=1h", "remember"),
        ("once_per=1h", "at"),
        ("once_per=1h&at=1933124400000", "at"),
        ("once_per=1h&at=%2B5m", "at"),
        ("once_per=1h&at=1933124400&remember=1m", "remember"),
        ("once_per=0s&at=1933124400", "once_per"),
        ("once_per=367d&at=1933124400", "once_per"),
        ("once_per=1month&at=1933124400", "once_per"),
    ] {
        refuses("POST /v1/locks/acquire", form, named).await;
        refuses(RECORD, &format!("{form}&token=1"), named).await;
    }
    for (form, named) in [
        ("once=k&remember=1d&mode=shared", "mode"),
        ("once=k&remember=1d&permits=2", "permits"),
    ] {
        refuses("POST /v1/locks/acquire", form, named).await;
    }
    refuses(RECORD, "once=k", "token").await;
    refuses(RECORD, "token=1", "once").await;
}

#[tokio::test]
async fn the_outcome_of_a_release_or_a_close_is_in_the_history_of_the_next_leader() {
    for group in [Group::pair(), Group::cluster()] {
        let api = Api::start(group).await;
        let outcomes = ["failed", "at_most", "stopped", "lost"];
        let ends = [
            ("POST /v1/locks/release", "name=job"),
            ("DELETE /v1/sessions", ""),
        ];
        for (outcome, (line, form)) in outcomes.into_iter().zip(ends.into_iter().cycle()) {
            let session = api.open(0, "").await;
            api.acquire(0, &session, KEY).await;
            for (value, status) in [("oops", 400), (outcome, 204)] {
                assert_eq!(show(&api, "job").await["state"], "owned");
                let headers = format!("Lock-Session: {session}\r\nLock-Outcome: {value}\r\n");
                let answer = api.send(1, line, &headers, form).await.expect("it answers");
                assert_eq!(answer.status, status, "{answer:?}");
                assert_eq!(answer.body.contains("`Lock-Outcome`"), status == 400);
            }
        }
        api.group.signal(0, Signal::KILL);
        let (_, history) = api.ask(1, "GET /v1/history", "", "").await;
        let grants = history["grants"].as_array().expect("a list");
        assert!(grants.iter().all(|it| it["is_job"] == true));
        assert_eq!(
            Vec::from_iter(grants.iter().map(|it| &it["outcome"])),
            outcomes
        );
    }
}
