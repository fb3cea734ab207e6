//! `lockc acquire`, `renew` and `release`.

use std::time::{Duration, Instant};

use lockservice::testkit::wait_until;
use lockservice::{Ticket, TicketError};
use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::{Ended, on_both_engines};
use crate::http::api::Api;
use crate::support::group::{Group, TIMEOUT};

async fn with_ticket(group: &Group, ticket: &str, words: &str) -> Ended {
    let script = format!("LOCK_TICKET='{ticket}' lockc {words}");
    let ended = group.script(&script).await;
    let secret = ticket.get(8..32).unwrap_or("a secret");
    assert!(!format!("{ended:?}").contains(secret), "{ended:?}");
    ended
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn an_acquire_that_is_refused_interrupted_or_unheard_leaves_nothing() {
    on_both_engines(async |group| {
        #[cfg(target_os = "linux")]
        {
            let unheard = group.script("lockc acquire job > /dev/full").await;
            unheard.expect(74, "cannot write the ticket");
        }
        let closed = group.script("lockc acquire job >&-").await;
        closed.expect(74, "cannot write the ticket");
        let ticket = group.script("lockc acquire -n job").await.expect(0, "");
        for signal in [Signal::QUIT, Signal::USR1, Signal::USR2] {
            let waiter = group.start_script("exec lockc acquire job --lease 1h");
            group.has_waiters("job", 1).await;
            waiter.send(signal);
            Ended::of(waiter).await.expect(128 + signal.as_raw(), "");
            group.has_waiters("job", 0).await;
        }
        for wait in ["-n", "-w 0.1"] {
            let refused = group.script(&format!("lockc acquire {wait} job")).await;
            assert_eq!(refused.expect(1, "not acquired: job "), "");
        }
        let unread = group.script("lockc acquire job | true").await;
        unread.expect(0, "cannot write the ticket");

        // The waiter's servers hang for longer than a clerk usually waits for them at exit.
        let mut waiter = group.start_script("exec lockc acquire job --lease 1h");
        group.has_waiters("job", 1).await;
        let signal_all = |signal| (0..group.size()).for_each(|it| group.signal(it, signal));
        signal_all(Signal::STOP);
        waiter.send(Signal::TERM);
        let exited = timeout(Duration::from_secs(3), waiter.exited()).await;
        signal_all(Signal::CONT);
        assert!(exited.is_err(), "it has left its request behind");
        assert_eq!(Ended::of(waiter).await.expect(143, ""), "");
        with_ticket(&group, &ticket, "release").await.expect(0, "");
        group.script("lockc show job").await.expect(1, "");
    })
    .await;
}

#[tokio::test]
async fn a_ticket_ends_with_its_lease_and_is_never_repeated() {
    on_both_engines(async |group| {
        let ticket = group
            .script("lockc acquire job --lease 2s")
            .await
            .expect(0, "");
        let next = group.script("lockc acquire job --permits 3 --weight 2 --value v");
        let next = next.await.expect(0, "");
        for words in ["renew", "release"] {
            let ended = with_ticket(&group, &ticket, words).await;
            ended.expect(1, "the ticket's lock has ended");
        }
        let cut = next.trim().to_owned() + "x";
        with_ticket(&group, &cut, "renew")
            .await
            .expect(2, "not a ticket");
        with_ticket(&group, "", "renew")
            .await
            .expect(2, "LOCK_TICKET is empty");
        let misplaced = format!("release {next}");
        with_ticket(&group, &next, &misplaced)
            .await
            .expect(2, "in LOCK_TICKET");
        for words in ["renew --help", "renew", "ls --json"] {
            with_ticket(&group, &next, words).await.expect(0, "");
        }
        let shown = with_ticket(&group, &next, "show job --json").await;
        let shown: Value = serde_json::from_str(&shown.expect(0, "")).expect("JSON");
        let holder = &shown["holders"][0];
        let claim = json!([holder["permits"], holder["weight"], holder["value"]]);
        assert_eq!(claim, json!([3, 2, "v"]));
        assert!((0..group.size()).all(|server| !group.log(server).contains(&next[8..32])));
    })
    .await;
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_ticket_and_the_secret_of_an_http_acquire_are_valid_as_each_other() {
    for group in [Group::pair(), Group::cluster()] {
        let api = Api::start(group).await;
        let group = &api.group;
        let clerk = api.group.clerk().await;
        let grant = group.script("lockc acquire a --lease 30m --json").await;
        let grant: Value = serde_json::from_str(&grant.expect(0, "")).expect("JSON");
        assert_eq!(
            json!([grant["name"], grant["lease_seconds"]]),
            json!(["a", 1_800])
        );
        let ticket = grant["ticket"].as_str().expect("a ticket");
        let (_, renewed) = api.ask(0, "POST /v1/sessions/renew", ticket, "").await;
        assert_eq!(renewed["tokens"], json!([grant["token"]]));
        api.acquire(0, ticket, "name=b").await;
        with_ticket(group, ticket, "release")
            .await
            .expect(2, "has several");
        assert_eq!(api.ask(1, "DELETE /v1/sessions", ticket, "").await.0, 204);
        with_ticket(group, ticket, "renew")
            .await
            .expect(1, "has ended");

        let (_, grant) = api.try_acquire(0, "", "name=a&lease=20m").await;
        let ticket: Ticket = serde_json::from_value(grant["session"].clone()).expect("a ticket");
        let guard = clerk.resume_ticket(&ticket).await.expect("it is held");
        assert_eq!(guard.token().0, grant["token"]);
        let left = guard.safe_until() - Instant::now();
        assert_eq!(left.as_secs().div_ceil(300), 4, "{left:?}");

        // A stored ticket may have random bits in place of the lease.
        let mut old = guard.detach().to_string();
        old.replace_range(8..16, "0fff4fff");
        let guard = clerk.resume_ticket(&old.parse().expect("a ticket")).await;
        let guard = guard.expect("it is held");
        assert!(guard.safe_until() <= Instant::now() + Duration::from_secs(1));
        assert_eq!(guard.detach().session(), ticket.session());
        with_ticket(group, &old, "release").await.expect(0, "");
        let has_ended = async || clerk.renew_ticket(&ticket).await == Err(TicketError::Ended);
        wait_until("it has ended", TIMEOUT, has_ended).await;
    }
}
