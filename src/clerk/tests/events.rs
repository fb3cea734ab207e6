//! The events that applications count, against the tables of the API documentation.

use std::collections::BTreeSet;

use tracing::Level;

use super::fake::Kind;
use super::logs::Log;
use super::*;
use crate::clerk::events::{HoldEnd, failed_over, hold_ended};
use crate::config::LEASE;
use crate::rpc::DialError;
use crate::service::{Acquired, Refusal};
use crate::types::{LockName, Token};

const PAGE: &str = include_str!("../events.md");

const SECOND: Duration = Duration::from_secs(1);

/// Returns the cells of each row of the table that begins with `header`, without backquotes.
fn table(header: &str) -> Vec<Vec<String>> {
    let (_, table) = PAGE.split_once(header).expect("the table");
    let rows = table.lines().skip(2).map_while(|it| it.strip_prefix('|'));
    let cell = |it: &str| it.trim().replace('`', "");
    rows.map(|row| row.split('|').map(cell).collect()).collect()
}

fn ends_of_holds(log: &Log) -> Vec<String> {
    let mut lines = log.take_lines();
    lines.retain(|(metadata, _)| metadata.is_some_and(|it| it.name() == "hold_ended"));
    let fields = |line: String| line.replace("the hold has ended ", "");
    lines.into_iter().map(|(_, line)| fields(line)).collect()
}

#[tokio::test(start_paused = true)]
async fn the_named_events_and_their_fields_are_the_documented_ones() {
    let pair = Pair::up().await;
    let (log, _keeps) = Log::keep(Level::DEBUG);
    let clerk = pair.clerk().await;
    pair.a
        .on_acquires([Acquired::Granted(Token(1)), Acquired::Queued]);
    let guard = clerk.acquire("x").await.expect("granted");
    let nested = clerk.request("x").timeout(SECOND).acquire().await;
    nested.expect_err("it waits for itself");
    pair.a.on(Kind::KeepAlive, Reply::Never);
    pair.b.on(Kind::KeepAlive, Reply::Never);
    guard.lost().await;
    drop(guard);

    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    pair.a.on_every_call(Reply::HangUp);
    clerk.lock("x").await.expect("the backup answers");
    let guard = clerk.acquire("y").await.expect("granted");
    let mut work = Box::pin(guard.with_guard(async |_| std::future::pending::<()>().await));
    assert!(work.as_mut().now_or_never().is_none());
    clerk.close().await;

    // `tracing` calls an event without a name of its own "event FILE:LINE".
    let all = log.take_lines().into_iter().filter_map(|it| it.0);
    let named = all.filter(|it| !it.name().starts_with("event "));
    let emitted = named.map(|it| {
        let fields = it.fields().iter().map(|field| field.name());
        let fields: Vec<_> = fields.filter(|it| *it != "message").collect();
        let level = it.level().as_str().to_lowercase();
        vec![it.name().to_owned(), level, fields.join(", ")]
    });
    let documented = table("| name | level |")
        .into_iter()
        .map(|it| it[..3].to_vec());
    assert_eq!(emitted.collect::<BTreeSet<_>>(), documented.collect());
}

#[test]
fn the_codes_are_the_documented_ones() {
    use LossReason::{Broken, Closed, Diverged, Expired, HeldTooLong, SessionLost};
    let (log, _keeps) = Log::keep(Level::DEBUG);
    let name = LockName::new("x").expect("a name");
    let losses = [Closed, Expired, SessionLost, Broken, Diverged, HeldTooLong].map(HoldEnd::Lost);
    for end in [HoldEnd::Released, HoldEnd::Detached]
        .into_iter()
        .chain(losses)
    {
        hold_ended(&name, Token(1), || SECOND, end);
    }
    let server = "memory:a".parse().expect("an address");
    for cause in [
        AttemptError::NoConnection,
        AttemptError::ConnectionLost,
        AttemptError::NoAnswer,
        AttemptError::Refused(Refusal::NotReady),
        AttemptError::Dial(Arc::new(DialError::NotALockServer)),
    ] {
        failed_over(&server, &server, Some(&cause));
    }
    let lines = log.take_lines();
    let documented = table("| event | values of `code` |");
    assert_eq!(documented.len(), 3);
    for row in &documented {
        let own = lines
            .iter()
            .filter(|it| it.0.is_some_and(|it| it.name() == row[0]));
        let codes: Vec<_> = own.filter_map(|it| it.1.rsplit('"').nth(1)).collect();
        let expected = row[1].replace("and those of a loss", &documented[0][1]);
        assert_eq!(codes.join(", "), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn each_hold_ends_once_with_its_length_and_cause() {
    for (way, seconds, code) in [
        ("release", 1, "released"),
        ("drop", 1, "released"),
        ("break", 1, "broken"),
        ("close", 1, "closed"),
        ("limit", 2, "held_too_long"),
    ] {
        let pair = Pair::up().await;
        let clerk = pair.clerk().await;
        let (log, _keeps) = Log::keep(Level::DEBUG);
        let request = clerk.request("x").at_most(2 * SECOND);
        let mut guard = Some(request.acquire().await.expect("granted"));
        sleep(SECOND).await;
        match way {
            "release" => drop(guard.take().expect("a guard").release().await),
            "drop" => guard = None,
            "break" => pair.a.break_lock(0),
            "close" => clerk.close().await,
            _ => {}
        }
        sleep(LEASE).await;
        drop(guard);
        let expected = format!(r#"name="x" token=1 held_seconds={seconds}.0 code="{code}""#);
        assert_eq!(ends_of_holds(&log), [expected], "{way}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_ticket_that_is_handed_on_does_not_count_as_released() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    let (log, _keeps) = Log::keep(Level::DEBUG);
    let _ticket = clerk.acquire_ticket("x", LEASE).await.expect("granted");
    let expected = r#"name="x" token=1 held_seconds=0.0 code="detached""#;
    assert_eq!(ends_of_holds(&log), [expected]);
}

#[tokio::test(start_paused = true)]
async fn closing_ends_the_hold_of_a_bare_guard_at_once_although_work_goes_on() {
    let pair = Pair::up().await;
    let clerk = pair.clerk().await;
    let _bare = clerk.acquire("bare").await.expect("granted");
    let guard = clerk.acquire("x").await.expect("granted");
    let mut work = Box::pin(guard.with_guard(async |_| std::future::pending::<()>().await));
    assert!(work.as_mut().now_or_never().is_none());
    let (log, _keeps) = Log::keep(Level::DEBUG);
    clerk.close().await;
    let expected = r#"name="bare" token=1 held_seconds=0.0 code="closed""#;
    assert_eq!(ends_of_holds(&log), [expected]);
}
