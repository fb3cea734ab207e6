//! `lockc` with an output that cannot be written: no lock is lost or kept silently, and every
//! command ends.

use std::assert_matches;
use std::process::Stdio;
use std::time::Duration;

use lockservice::ServerId;
use lockservice::clerk::Clerk;
use lockservice::testkit::wait_until;
use rustix::process::Signal;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};

use super::fault::Fault::{Blocked, Closed, Full, ReaderGone};
use super::fault::Which::{Stderr, Stdout};
use super::fault::{FULL, Fault, Faulty, TIMEOUT, Which};
use crate::support::fixture::Fixture;
use crate::support::lockc::LOCKC;

impl Fixture {
    pub(crate) fn start_faulty(&self, line: &str, which: Which, fault: Fault) -> Faulty {
        let args: Vec<_> = line.split(' ').collect();
        Faulty::start(
            LOCKC,
            &args,
            &self.pair.servers().to_string(),
            (which, fault),
            Stdio::piped(),
        )
    }

    /// Runs `lockc` to its end. Returns its exit code, and what it wrote to the other output.
    async fn run_faulty(&self, line: &str, which: Which, fault: Fault) -> (Option<i32>, String) {
        self.start_faulty(line, which, fault).ended().await
    }

    async fn wait_until_clients(&self, what: &str, condition: impl Fn(u64) -> bool) {
        wait_until(what, TIMEOUT, async || {
            let status = self.pair.status(ServerId::A).await;
            condition(status.expect("an answer").clients)
        })
        .await;
    }
}

async fn is_held(clerk: &Clerk, name: &str) -> bool {
    let lock = clerk.show(name).await.expect("an answer");
    lock.is_held()
}

async fn wait_until_held(clerk: &Clerk, name: &str) {
    wait_until("the lock is held", TIMEOUT, async || {
        is_held(clerk, name).await
    })
    .await;
}

async fn break_lock(clerk: &Clerk, name: &str) {
    let lock = clerk.show(name).await.expect("an answer");
    let token = lock.entries[0].token.expect("it is held");
    let broken = clerk.break_lock(name, token, "a test").await;
    assert!(broken.expect("an answer").is_broken());
}

#[tokio::test]
async fn what_was_changed_is_told_where_the_answer_could_not_be_written() {
    let fixture = Fixture::new().await;
    let clerk = fixture.clerk().await;
    for (fault, why) in [(ReaderGone, "broken pipe"), (Full, FULL)] {
        let told = |what| {
            let line = format!("lockc: {what}, but the answer could not be written: {why}\n");
            (Some(74), line)
        };
        let ended = fixture.run_faulty("lock x", Stdout, fault).await;
        assert_eq!(ended, told("the lock `x` is now held"));
        assert!(is_held(&clerk, "x").await);
        let ended = fixture.run_faulty("unlock x", Stdout, fault).await;
        assert_eq!(ended, told("the lock `x` is now free"));
        let held = clerk.acquire("x").await.expect("it is free");
        let line = format!("break x --token {} --reason why", held.token());
        let ended = fixture.run_faulty(&line, Stdout, fault).await;
        assert_eq!(ended, told("the lock `x` was taken from its holder"));
        assert!(!is_held(&clerk, "x").await);
    }
}

#[tokio::test]
async fn an_inspection_ends_quietly_without_a_reader_and_says_so_when_it_cannot_be_written() {
    let fixture = Fixture::new().await;
    let clerk = fixture.clerk().await;
    assert!(clerk.lock("x").await.expect("an answer"));
    for (line, code) in [
        ("ls", 0),
        ("show x", 0),
        ("show y", 1),
        ("why x", 0),
        ("lock x", 1),
        ("status", 0),
        ("watch", 0),
        ("completions bash", 0),
    ] {
        let ended = fixture.run_faulty(line, Stdout, ReaderGone).await;
        assert_eq!(ended, (Some(code), String::new()), "{line}");
        let (code, told) = fixture.run_faulty(line, Stdout, Full).await;
        let expected = format!("lockc: cannot write the answer: {FULL}\n");
        assert_eq!((code, told), (Some(74), expected), "{line}");
    }
    let ended = fixture.run_faulty("ls", Stdout, Closed).await;
    assert_eq!(ended, (Some(0), String::new()));
}

#[tokio::test]
async fn a_watch_ends_with_its_reader_though_nothing_changes() {
    let fixture = Fixture::new().await;
    let clerk = fixture.clerk().await;
    assert!(clerk.lock("x").await.expect("an answer"));
    let mut watch = fixture.start_faulty("watch", Stderr, Closed);
    let line = watch.first_line().await;
    assert!(line.starts_with("x: locked"), "{line}");
    assert_eq!(watch.code().await, Some(0));
}

#[tokio::test]
async fn a_watch_that_cannot_write_still_heeds_signals() {
    let fixture = Fixture::new().await;
    let clerk = fixture.clerk().await;
    assert!(clerk.lock("x").await.expect("an answer"));
    let mut watch = fixture.start_faulty("watch --every 10ms", Stdout, Blocked);
    fixture
        .wait_until_clients("it has connected", |count| count == 2)
        .await;
    watch.send(Signal::HUP);
    assert_eq!(watch.code().await, Some(0));
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_watch_that_cannot_complain_goes_on() {
    let mut fixture = Fixture::new().await;
    for fault in [Blocked, Full, ReaderGone] {
        // Each round needs a new clerk, because the last round's session was lost with the servers.
        let holder = fixture.pair.clerk().await;
        assert!(holder.lock("x").await.expect("an answer"));
        let mut watch = fixture.start_faulty("--timeout 2s watch --every 10ms", Stderr, fault);
        let stdout = watch.child.stdout.take().expect("a pipe");
        let mut lines = BufReader::new(stdout).lines();
        let mut next_line = async || {
            lines
                .next_line()
                .await
                .expect("it is text")
                .expect("a line")
        };
        assert_eq!(next_line().await, "x: locked, and belongs to nobody");
        for server in ServerId::BOTH {
            fixture.pair.kill(server);
        }
        // This attempt lasts 3 s, so the watch's inspection times out after 2 s and is reported.
        let clerk = Clerk::builder(fixture.pair.servers().clone()).timeout(Duration::from_secs(3));
        assert!(clerk.connect().await.is_err(), "no server runs");
        for server in ServerId::BOTH {
            fixture.pair.run(server);
        }
        assert_eq!(next_line().await, "x: unlocked", "{fault:?}");
        watch.send(Signal::TERM);
        assert_eq!(watch.code().await, Some(0), "{fault:?}");
    }
}

#[tokio::test]
async fn a_command_is_ended_in_time_though_nothing_can_be_said() {
    let fixture = Fixture::new().await;
    let clerk = fixture.clerk().await;
    for fault in Fault::ALL {
        let script = "echo up; exec sleep 1000";
        let mut run = Faulty::start(
            LOCKC,
            &["run", "--grace", "200ms", "x", "--", "sh", "-c", script],
            &fixture.pair.servers().to_string(),
            (Stderr, fault),
            Stdio::piped(),
        );
        assert_eq!(run.first_line().await, "up");
        break_lock(&clerk, "x").await;
        assert_eq!(run.code().await, Some(75), "{fault:?}");
        assert!(!is_held(&clerk, "x").await);

        let (code, _) = fixture
            .run_faulty("run x -- no-such-command", Stderr, fault)
            .await;
        assert_eq!(code, Some(127), "{fault:?}");
        assert!(!is_held(&clerk, "x").await);
    }
}

#[tokio::test]
async fn a_candidate_that_cannot_print_that_it_leads_resigns() {
    let fixture = Fixture::new().await;
    let clerk = fixture.clerk().await;
    let ended = fixture.run_faulty("elect x", Stdout, Full).await;
    let expected = format!("lockc: cannot write the answer: {FULL}\n");
    assert_eq!(ended, (Some(74), expected));
    assert!(!is_held(&clerk, "x").await);

    let (_, told) = fixture.run_faulty("elect x", Stdout, ReaderGone).await;
    assert_eq!(told, "");
    assert!(!is_held(&clerk, "x").await);

    let mut elect = fixture.start_faulty("elect x", Stdout, Blocked);
    wait_until_held(&clerk, "x").await;
    elect.send(Signal::HUP);
    // The candidate exits with 0 if it resigns, and with 1 if it had not yet learned of its
    // election.
    let code = elect.code().await;
    assert_matches!(code, Some(0 | 1));
    assert!(!is_held(&clerk, "x").await);

    for fault in Fault::ALL {
        let mut elect = fixture.start_faulty("elect x", Stderr, fault);
        wait_until_held(&clerk, "x").await;
        break_lock(&clerk, "x").await;
        assert_eq!(elect.code().await, Some(75), "{fault:?}");
    }
}

#[tokio::test]
async fn a_leader_resigns_when_its_reader_has_gone() {
    let fixture = Fixture::new().await;
    let clerk = fixture.clerk().await;
    let mut elect = fixture.start_faulty("elect x", Stderr, Closed);
    let line = elect.first_line().await;
    assert!(line.starts_with("leader "), "{line}");
    assert_eq!(elect.code().await, Some(0));
    assert!(!is_held(&clerk, "x").await);
}

#[tokio::test]
async fn a_shell_gives_back_what_it_owns_whatever_ends_it() {
    let fixture = Fixture::new().await;
    let clerk = fixture.clerk().await;
    // A signal ends the shell, even while the shell cannot write an answer.
    for (signal, code) in [(Signal::INT, 130), (Signal::TERM, 143), (Signal::HUP, 129)] {
        let faults = [Blocked, Full, ReaderGone].map(|fault| (Stderr, fault));
        for (which, fault) in faults.into_iter().chain([(Stdout, Blocked)]) {
            let mut shell = fixture.start_faulty("shell", which, fault);
            shell
                .stdin
                .write_all(b"acquire x\n")
                .await
                .expect("it reads");
            wait_until_held(&clerk, "x").await;
            shell.send(signal);
            assert_eq!(shell.code().await, Some(code), "{which:?} {fault:?}");
            assert!(
                !is_held(&clerk, "x").await,
                "{signal:?} {which:?} {fault:?}"
            );
        }
    }
    // The shell also ends when the reader of its stdout has gone.
    let mut shell = fixture.start_faulty("shell", Stderr, Closed);
    shell
        .stdin
        .write_all(b"acquire x\n")
        .await
        .expect("it reads");
    shell.first_line().await;
    assert_eq!(shell.code().await, Some(0));
    assert!(!is_held(&clerk, "x").await);
}

#[tokio::test]
async fn a_shell_tells_what_it_has_changed_where_the_answer_could_not_be_written() {
    let fixture = Fixture::new().await;
    let clerk = fixture.clerk().await;
    let mut shell = fixture.start_faulty("shell", Stdout, Full);
    shell.stdin.write_all(b"lock x\n").await.expect("it reads");
    let expected =
        format!("lockc: the lock `x` is now held, but the answer could not be written: {FULL}\n");
    assert_eq!(shell.ended().await, (Some(74), expected));
    assert!(is_held(&clerk, "x").await);
}

#[tokio::test]
async fn torture_comes_to_its_end_whatever_can_be_written() {
    let fixture = Fixture::new().await;
    // The counts of clients below include this one.
    let _clerk = fixture.clerk().await;
    let line = "torture --duration 100ms --clerks 2 --in-flight 1 --owners 1 --locks 4";
    for fault in Fault::ALL {
        let (code, report) = fixture.run_faulty(line, Stderr, fault).await;
        assert_eq!(code, Some(0), "{fault:?}");
        assert!(report.starts_with("CLEAN"), "{report}");
    }
    let ended = fixture.run_faulty(line, Stdout, ReaderGone).await;
    assert_eq!(ended, (Some(0), String::new()));
    let (code, told) = fixture.run_faulty(line, Stdout, Full).await;
    assert_eq!(code, Some(74), "{told}");
    // The first signal ends the load, and the second signal ends the blocked write.
    let line = line.replace("100ms", "1h");
    let mut torture = fixture.start_faulty(&line, Stdout, Blocked);
    fixture
        .wait_until_clients("it has connected", |count| count > 1)
        .await;
    torture.send(Signal::TERM);
    fixture
        .wait_until_clients("it has left", |count| count == 1)
        .await;
    torture.send(Signal::TERM);
    assert_eq!(torture.code().await, Some(70));
}
