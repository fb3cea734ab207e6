//! `lockc run` inside another one, and locks that stay held after a run.

use std::fs;
use std::io::Write as _;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::Stdio;
use std::time::{Duration, Instant};

use lockservice::testkit::wait_until;
use rustix::process::Signal;
use tokio::process::Command;

use crate::support::fixture::Fixture;
use crate::support::lockc::LOCKC;
use crate::support::program::{TIMEOUT, next_line};

#[tokio::test]
async fn a_run_that_would_wait_for_itself_says_so_at_once() {
    let fixture = Fixture::new().await;
    for (words, inner) in [
        ("me", format!("{LOCKC} run me -- true")),
        ("me", format!("{LOCKC} run -w 1000 me -- true")),
        ("me", format!("{LOCKC} run -s me -- true")),
        ("-s me", format!("{LOCKC} run me -- true")),
        ("me", format!("{LOCKC} elect me")),
        ("me", format!("{LOCKC} run other -- {LOCKC} run me -- true")),
    ] {
        let mut run = fixture.start(&format!("run {words} -- {inner}"));
        let (_, err) = run.rest().await;
        assert_eq!(run.exited().await.code(), Some(2), "{inner}: {err}");
        assert!(err.contains("it would wait for itself"), "{inner}: {err}");
        assert_eq!(err.lines().count(), 1, "{inner}: {err}");
    }
}

#[tokio::test]
async fn a_run_inside_another_one_gets_what_it_does_not_wait_for() {
    let fixture = Fixture::new().await;
    for (words, inner, code) in [
        ("me", format!("{LOCKC} run -n me -- true"), 1),
        ("me", format!("{LOCKC} run other -- exit5"), 127),
        ("-s me", format!("{LOCKC} run -s me -- sh -c exit"), 0),
        (
            "--permits 2 me",
            format!("{LOCKC} run --permits 2 me -- true"),
            0,
        ),
    ] {
        let mut run = fixture.start(&format!("run {words} -- {inner}"));
        let (_, err) = run.rest().await;
        assert_eq!(run.exited().await.code(), Some(code), "{inner}: {err}");
    }
}

#[tokio::test]
async fn a_shared_run_inside_another_one_warns_if_a_writer_has_queued_between_them() {
    let fixture = Fixture::new().await;
    let script = format!("echo ready; read go; exec {LOCKC} run -s me -- true");
    let mut readers = fixture.run("-s me", &script);
    readers.says("ready").await;
    let writer = fixture.run("me", "true");
    let keeps_readers_out = async || fixture.code("-n -s me", "true").await == Some(1);
    wait_until("the writer waits", TIMEOUT, keeps_readers_out).await;
    readers.tell("go").await;
    let warning = next_line(&mut readers.stderr).await;
    assert!(warning.contains("deadlock unless"), "{warning}");
    writer.send(Signal::TERM);
    assert_eq!(readers.exited().await.code(), Some(0));
}

#[tokio::test]
async fn why_sees_two_runs_that_wait_for_each_other_inside_of_runs() {
    let fixture = Fixture::new().await;
    let mut runs = [("a", "b"), ("b", "a")].map(|(outer, inner)| {
        fixture.run(
            outer,
            &format!("echo ready; read go; exec {LOCKC} run {inner} -- true"),
        )
    });
    for run in &mut runs {
        run.says("ready").await;
    }
    let why = async || {
        let mut why = fixture.lockc().words("why a").into_tokio();
        why.output().await.expect("lockc runs")
    };
    assert_eq!(why().await.status.code(), Some(0), "{:?}", why().await);
    for run in &mut runs {
        run.tell("go").await;
    }
    wait_until("there is a deadlock", TIMEOUT, async || {
        why().await.status.code() == Some(1)
    })
    .await;
    let [mut one, mut other] = runs;
    one.send(Signal::TERM);
    one.exited().await;
    assert_eq!(other.exited().await.code(), Some(0));
}

#[tokio::test]
async fn a_lock_stays_taken_for_as_long_as_it_was_asked_for_or_until_it_is_broken() {
    let fixture = Fixture::new().await;
    let mut run = fixture.run("--at-least 1h x", "echo $LOCK_TOKEN; exit 3");
    let token = run.line().await;
    assert_eq!(run.exited().await.code(), Some(3));
    let mut next = fixture.run("-n x", "true");
    let (_, err) = next.rest().await;
    assert_eq!(next.exited().await.code(), Some(1), "{err}");
    assert!(err.contains("x is retained for 59m"), "{err}");
    fixture.break_lock("x", &token).await;
    assert_eq!(fixture.code("-n x", "exit 5").await, Some(5));
}

#[tokio::test]
async fn a_waiter_gets_a_retained_lock_when_its_time_is_over() {
    let fixture = Fixture::new().await;
    let begun = Instant::now();
    assert_eq!(fixture.code("--at-least 1s x", "exit 3").await, Some(3));
    assert_eq!(fixture.code("x", "exit 4").await, Some(4));
    assert!(
        begun.elapsed() >= Duration::from_secs(1),
        "{:?}",
        begun.elapsed()
    );
}

/// The command starts at that report. An outer run that then found no watchdog by its name would
/// send the command a SIGTERM beside that of the nested run.
#[tokio::test]
async fn a_watchdog_has_its_name_before_it_reports_that_it_is_ready() {
    // The report blocks, because its socket is full.
    let (mut reports, _unread) = UnixStream::pair().expect("sockets");
    reports.set_nonblocking(true).expect("it is a socket");
    while reports.write(&[0]).is_ok() {}
    reports.set_nonblocking(false).expect("it is a socket");

    let mut command = Command::new(LOCKC);
    command.arg0("lock-watchdog").arg("1s").kill_on_drop(true);
    command.stdin(Stdio::null()).stdout(OwnedFd::from(reports));
    let watchdog = command.spawn().expect("it starts");
    let name = format!("/proc/{}/comm", watchdog.id().expect("it runs"));
    let is_named = async || fs::read(&name).is_ok_and(|it| it == b"lock-watchdog\n");
    wait_until("the watchdog has its name", TIMEOUT, is_named).await;
}
