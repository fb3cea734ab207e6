//! The programs as their users run them: real processes, real sockets, exit codes, output.

use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use assert_cmd::Command;
use lockservice_test_support::testbed::{Testbed, layer};
use rustix::process::Signal;
use serde_json::Value;
use tokio::net::UnixDatagram;
use tokio::time::timeout;

use crate::support::program::{Program, next_line};

/// Longer than any step takes, even on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A pair whose servers run as [`Program`]s, so that a test reads their stderr line by line.
struct TestDir {
    testbed: Testbed,
}

layer!(TestDir);

impl TestDir {
    fn new() -> Self {
        let testbed = Testbed::on_sockets(&["a", "b"]);
        Self { testbed }
    }

    async fn listening(&self, args: &[&str]) -> Program {
        let mut lockd = self.start(args);
        lockd.line_with("listens on").await;
        lockd
    }

    fn start(&self, args: &[&str]) -> Program {
        self.start_with(args, None)
    }

    fn start_with(&self, args: &[&str], variable: Option<(&str, &Path)>) -> Program {
        let mut lockd = tokio::process::Command::new(env!("CARGO_BIN_EXE_lockd"));
        lockd.env_clear().env("LOCK_SERVERS", self.list());
        lockd.envs(variable).args(args);
        Program::start(lockd)
    }
}

impl Program {
    /// Reads stderr up to a line that contains `text`.
    async fn line_with(&mut self, text: &str) -> String {
        let find = async {
            loop {
                let line = next_line(&mut self.stderr).await;
                if line.contains(text) {
                    return line;
                }
            }
        };
        timeout(TIMEOUT, find).await.expect(text)
    }

    async fn exit_code(mut self) -> Option<i32> {
        let status = timeout(TIMEOUT, self.exited()).await;
        status.expect("it ends in time").code()
    }
}

#[tokio::test]
async fn lock_and_unlock_print_their_answer_and_exit_with_it() {
    let place = TestDir::new();
    let _dev = place.listening(&["dev"]).await;
    for (verb, answer, code) in [
        ("unlock", "false\n", 1),
        ("lock", "true\n", 0),
        ("lock", "false\n", 1),
        ("unlock", "true\n", 0),
    ] {
        let assert = place.lockc(&[verb, "jobs/nightly"]).assert();
        assert.code(code).stdout(answer).stderr("");
    }
}

#[tokio::test]
async fn the_shell_answers_every_line_in_order() {
    let place = TestDir::new();
    let _dev = place.listening(&["dev"]).await;
    place
        .lockc(&["shell"])
        .write_stdin("lock a\nlock a\nlock b c\n\nsteal a\nunlock a\nunlock b c\nunlock x")
        .assert()
        .code(0)
        .stdout(
            "true\nfalse\ntrue\nerror: unknown command `steal`; `help` names those there \
             are\ntrue\ntrue\nfalse\n",
        )
        .stderr("");
}

#[tokio::test]
async fn status_shows_a_whole_pair() {
    let place = TestDir::new();
    let _dev = place.listening(&["dev"]).await;
    place.lockc(&["lock", "x"]).assert().code(0);
    place.wait_until_whole();
    let status = place.status();
    let servers = status["servers"].as_array().expect("a list");
    assert_eq!(servers.len(), 2);
    for (server, role) in servers.iter().zip(["primary", "backup"]) {
        assert_eq!(server["reachable"], true);
        assert_eq!(server["role"], role);
        assert_eq!(server["locks"], 1);
    }
    assert_eq!(servers[0]["op"], servers[1]["op"]);
    let table = place.lockc(&["status"]).assert().code(0);
    let table = String::from_utf8_lossy(&table.get_output().stdout).into_owned();
    assert!(table.contains("The pair is whole"), "{table}");
}

#[tokio::test]
async fn health_tells_a_server_that_waits_from_one_that_serves() {
    let place = TestDir::new();
    let address = place.addresses[0].clone();
    let health = |code, answer: &str| {
        let assert = place.lockc(&["health", &address]).assert();
        assert.code(code).stdout(answer.to_owned());
    };
    health(69, "");
    let _primary = place.listening(&["primary"]).await;
    health(1, "starting\n");
    let _backup = place.listening(&["backup"]).await;
    place.wait_until_whole();
    health(0, "primary\n");
}

#[tokio::test]
async fn top_shows_the_busiest_locks_again_and_again_until_its_reader_has_gone() {
    let place = TestDir::new();
    let _dev = place.listening(&["dev"]).await;
    place.lockc(&["lock", "jobs/nightly"]).assert().code(0);
    let mut top = std::process::Command::new(env!("CARGO_BIN_EXE_lockc"))
        .args(["--servers", &place.list(), "top", "--every", "10ms"])
        .stdout(Stdio::piped())
        .spawn()
        .expect("lockc starts");
    let shown = std::io::BufReader::new(top.stdout.take().expect("a pipe"));
    let lines = std::io::BufRead::lines(shown).map(|line| line.expect("text"));
    let mut found = lines.filter(|line| line.starts_with("jobs/nightly  nobody"));
    assert!(found.nth(1).is_some(), "it ended");
    drop(found);
    assert!(top.wait().expect("it ends").success());
}

#[test]
fn without_a_server_lockc_says_in_one_line_what_it_tried_and_for_how_long() {
    let place = TestDir::new();
    for command in [&["lock", "x"][..], &["status"]] {
        let mut args = vec!["--timeout", "200ms"];
        args.extend(command);
        let assert = place
            .lockc(&args)
            .env("RUST_LOG", "trace")
            .assert()
            .code(69);
        let stderr = String::from_utf8_lossy(&assert.get_output().stderr).into_owned();
        assert_eq!(stderr.lines().count(), 1, "{stderr}");
        assert!(stderr.contains("200ms"), "{stderr}");
        assert!(stderr.contains("try `lockd dev`"), "{stderr}");
        for server in place.list().split(',') {
            assert!(stderr.contains(server), "{stderr}");
        }
    }
    place
        .lockc(&["--timeout", "200ms", "lock", "x"])
        .assert()
        .stdout("");
    let status: Value = place.status();
    assert_eq!(status["whole"], false);
}

#[test]
fn a_shell_without_a_server_answers_with_errors() {
    let place = TestDir::new();
    let assert = place
        .lockc(&["--timeout", "100ms", "shell"])
        .write_stdin("help\nlock a\nlock b\n")
        .assert()
        .code(69);
    let stdout = String::from_utf8_lossy(&assert.get_output().stdout).into_owned();
    assert_eq!(stdout.lines().count(), 3, "{stdout}");
    let mut unanswered = stdout.lines().skip(1);
    assert!(unanswered.all(|line| line.starts_with("error: no server answered")));
}

#[test]
fn a_wrong_command_line_is_told_and_exits_with_2() {
    let long = "x".repeat(1_025);
    for args in [
        &[][..],
        &["lock"],
        &["steal", "x"],
        &["lock", ""],
        &["lock", &long],
    ] {
        let place = TestDir::new();
        let assert = place.lockc(args).assert().code(2).stdout("");
        assert!(!assert.get_output().stderr.is_empty());
    }
    let mut lockd = Command::new(env!("CARGO_BIN_EXE_lockd"));
    lockd
        .args(["primary", "--peer-timeout", "soon"])
        .assert()
        .code(2);
}

/// A unit file or a shell sets a variable to the empty string when its value is missing.
#[test]
fn an_empty_variable_counts_as_unset() {
    let empty = [
        "LOCK_SERVERS",
        "LOCK_TIMEOUT",
        "LOCK_LISTEN",
        "LOCK_PEER_ADDR",
    ];
    let tuning = [
        "LOCK_PEER_TIMEOUT",
        "LOCK_SESSION_TTL",
        "LOCK_BUSY_POLL",
        "LOCK_LOG",
        "RUST_LOG",
        "LOCK_TLS",
        "LOCK_TLS_CERT",
    ];
    let limits = ["MAX_CONNECTIONS", "MAX_CALLS", "MAX_CLIENTS", "MAX_LOCKS"];
    let limits = limits.map(|limit| format!("LOCK_{limit}"));
    let all: Vec<_> = empty
        .into_iter()
        .chain(tuning)
        .chain(limits.iter().map(|limit| &limit[..]))
        .collect();
    // If an empty variable counted as set, its error would be reported before the invalid port.
    for (program, args) in [
        (
            env!("CARGO_BIN_EXE_lockd"),
            &["primary", "--servers", "127.0.0.1:0,127.0.0.1:1"][..],
        ),
        (
            env!("CARGO_BIN_EXE_lockc"),
            &["lock", "--servers", "127.0.0.1:0,127.0.0.1:1", "x"][..],
        ),
    ] {
        let mut command = Command::new(program);
        command
            .env_clear()
            .envs(all.iter().map(|name| (name, "")))
            .args(args);
        let output = command.output().expect("it runs");
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{said}");
        assert!(said.contains("`127.0.0.1:0` has port 0"), "{said}");
        assert!(
            !said.contains("''"),
            "a variable was taken for a value: {said}"
        );
    }
    let mut completions = Command::new(env!("CARGO_BIN_EXE_lockc"));
    completions
        .env_clear()
        .envs(all.iter().map(|name| (name, "")));
    let output = completions
        .args(["completions", "bash"])
        .output()
        .expect("it runs");
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(0), "{said}");
    let mut server = Command::new(env!("CARGO_BIN_EXE_lockd"));
    server.env_clear().envs(all.iter().map(|name| (name, "")));
    // The directory is missing, so the server fails when it binds.
    let args = ["primary", "--listen", "unix:/nowhere/a"];
    let output = server.args(args).output().expect("it runs");
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(69), "{said}");
}

#[test]
fn usage_names_what_is_missing_and_not_what_the_environment_has_set() {
    let place = TestDir::new();
    for (args, usage) in [
        (&["unlock"][..], "Usage: lockc unlock <NAME>\n"),
        (&[], "subcommands: run, lock"),
    ] {
        let mut lockc = Command::new(env!("CARGO_BIN_EXE_lockc"));
        lockc.env_clear().env("LOCK_SERVERS", place.list());
        let output = lockc.args(args).output().expect("it runs");
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{said}");
        assert!(said.contains(usage) && !said.contains("__"), "{said}");
    }
}

#[tokio::test]
async fn a_server_that_cannot_bind_says_why_and_exits_with_69() {
    let place = TestDir::new();
    let _first = place.listening(&["primary"]).await;
    for listen in [
        format!("unix:{}/a", place.path().display()),
        "unix:/no/such/place".to_owned(),
    ] {
        let mut second = place.start(&["primary", "--listen", &listen]);
        let line = second.line_with("cannot listen on").await;
        assert!(line.contains(&listen), "{line}");
        let is_taken = listen.ends_with("/a");
        assert_eq!(line.contains("--listen sets another"), is_taken, "{line}");
        assert_eq!(second.exit_code().await, Some(69));
    }
}

#[tokio::test]
async fn a_server_of_a_pair_that_is_listed_with_other_than_two_says_so_and_exits_with_2() {
    let place = TestDir::new();
    for (count, listed) in [(1, "unix:/a"), (3, "unix:/a,unix:/b,unix:/c")] {
        for command in ["primary", "backup", "dev"] {
            let mut lockd = place.start(&[command, "--servers", listed]);
            let line = lockd.line_with("a pair must have two servers").await;
            assert!(line.contains(&format!("has {count}: {listed}")), "{line}");
            assert_eq!(lockd.exit_code().await, Some(2));
        }
    }
}

#[tokio::test]
async fn the_locks_survive_when_the_primary_is_killed_and_the_pair_becomes_whole_again() {
    let place = TestDir::new();
    let primary = place.listening(&["primary"]).await;
    let _backup = place.listening(&["backup"]).await;
    place.lockc(&["lock", "x"]).assert().code(0);

    primary.send(Signal::KILL);
    assert_eq!(primary.exit_code().await, None);
    place
        .lockc(&["lock", "x"])
        .assert()
        .code(1)
        .stdout("false\n");
    place
        .lockc(&["lock", "y"])
        .assert()
        .code(0)
        .stdout("true\n");

    let _primary = place.listening(&["primary"]).await;
    place.wait_until_whole();
    assert_eq!(place.status()["servers"][1]["role"], "primary");
    place.lockc(&["lock", "x"]).assert().code(1);
}

#[tokio::test]
async fn servers_with_different_peer_timeouts_serve_nobody_until_that_is_corrected() {
    let place = TestDir::new();
    let mut primary = place.listening(&["primary"]).await;
    let mut backup = place.listening(&["backup", "--peer-timeout", "2s"]).await;
    for lockd in [&mut primary, &mut backup] {
        let line = lockd.line_with("cannot pair").await;
        assert!(line.contains("the peer timeouts differ"), "{line}");
    }
    place.wait_for_status("both say why", |status| {
        let reason = |server: usize| status["servers"][server]["obstacle"].as_str();
        let says = |server| reason(server).is_some_and(|why| why.contains("--peer-timeout"));
        says(0) && says(1)
    });
    let locked = place.lockc(&["--timeout", "1s", "lock", "x"]).output();
    let locked = locked.expect("lockc runs");
    assert_eq!(locked.status.code(), Some(69), "{locked:?}");
    let status = place.status();
    assert_eq!(status["whole"], false, "{status}");
    for server in [0, 1] {
        assert_eq!(status["servers"][server]["role"], "starting", "{status}");
    }

    backup.send(Signal::TERM);
    assert_eq!(backup.exit_code().await, Some(0));
    let _backup = place.listening(&["backup"]).await;
    place.wait_until_whole();
}

#[tokio::test]
async fn the_smaller_limits_of_two_servers_apply_and_both_say_so() {
    let place = TestDir::new();
    let mut primary = place.listening(&["primary"]).await;
    let mut backup = place.listening(&["backup", "--max-locks", "2"]).await;
    for (lockd, differ) in [
        (&mut primary, "--max-locks is 4000000 here and 2 there"),
        (&mut backup, "--max-locks is 2 here and 4000000 there"),
    ] {
        let line = lockd.line_with("limits of the two servers differ").await;
        assert!(line.contains("WARN") && line.contains(differ), "{line}");
    }
    place.wait_until_whole();
    for lock in ["x", "y"] {
        place.lockc(&["lock", lock]).assert().code(0);
    }
    assert_eq!(place.status()["servers"][0]["role"], "primary");
    let refused = place.lockc(&["--timeout", "1s", "lock", "z"]).output();
    let refused = refused.expect("lockc runs");
    let says = String::from_utf8_lossy(&refused.stderr);
    assert!(!refused.status.success(), "{refused:?}");
    assert!(says.contains("locks"), "{says}");
}

#[tokio::test]
async fn a_list_of_servers_of_two_pairs_is_refused_by_name_and_grants_nothing() {
    let places = [TestDir::new(), TestDir::new()];
    let mut running = Vec::new();
    for place in &places {
        running.push(place.listening(&["primary"]).await);
        running.push(place.listening(&["backup"]).await);
        place.wait_until_whole();
    }
    let [one, other] = places.each_ref().map(|place| place.path().display());
    let first = format!("unix:{one}/a");
    let second = format!("unix:{other}/b");
    let mix = format!("{first},{second}");
    let lockc = |args: &[&str]| {
        let mut lockc = Command::new(env!("CARGO_BIN_EXE_lockc"));
        lockc.timeout(TIMEOUT).env_clear().env("LOCK_SERVERS", &mix);
        lockc.args(args).output().expect("lockc runs")
    };
    for args in [
        ["lock", "x"].as_slice(),
        &["unlock", "x"],
        &["run", "x", "--", "true"],
    ] {
        let refused = lockc(args);
        let error = String::from_utf8_lossy(&refused.stderr);
        assert_eq!(refused.status.code(), Some(2), "{args:?}: {refused:?}");
        assert!(error.contains("mixes two clusters"), "{args:?}: {error}");
        assert!(
            error.contains(&first) && error.contains(&second),
            "{args:?}: {error}"
        );
    }
    let json = lockc(&["status", "--json"]).stdout;
    let json: Value = serde_json::from_slice(&json).expect("it prints JSON");
    assert_eq!(json["whole"], false, "{json}");
    for server in [0, 1] {
        let cluster = places[server].status()["servers"][server]["cluster"].clone();
        let cluster = cluster.as_str().expect("it is a member of one");
        let told = json["mixed_clusters"].as_str().expect("it is told");
        assert!(told.contains(cluster), "{json}");
    }
    let text = lockc(&["status"]).stdout;
    let text = String::from_utf8_lossy(&text);
    assert!(
        text.contains("mixes two clusters") && !text.contains("whole"),
        "{text}"
    );
    for place in &places {
        place
            .lockc(&["lock", "x"])
            .assert()
            .code(0)
            .stdout("true\n");
    }
}

#[tokio::test]
async fn two_servers_started_as_the_same_one_both_say_so_once() {
    for (command, other, own, peer) in [
        ("primary", "backup", "a", "b"),
        ("backup", "primary", "b", "a"),
    ] {
        let place = TestDir::new();
        let mut first = place.listening(&[command]).await;
        let listen = format!("unix:{}/{peer}", place.path().display());
        let mut second = place.listening(&[command, "--listen", &listen]).await;
        let told = format!(
            "started as `{command}`, which --servers lists at unix:{}/{own}; \
             cannot pair with the `{other}` at unix:{}/{peer}",
            place.path().display(),
            place.path().display()
        );
        for (lockd, reason) in [
            (&mut first, "was started as the same server of the pair"),
            (&mut second, "the server connected to itself"),
        ] {
            let line = lockd.line_with("cannot pair").await;
            assert!(line.contains(&told) && line.contains(reason), "{line}");
        }
        second.send(Signal::TERM);
        let (_, rest) = second.rest().await;
        assert!(!rest.contains("cannot pair"), "{rest}");

        let _second = place.listening(&[other]).await;
        place.wait_until_whole();
        first.send(Signal::TERM);
        let (_, rest) = first.rest().await;
        assert!(!rest.contains("cannot pair"), "{rest}");
    }
}

#[tokio::test]
async fn a_signal_stops_a_server_with_0_and_its_peer_goes_on() {
    for signal in [Signal::TERM, Signal::INT] {
        let place = TestDir::new();
        let primary = place.listening(&["primary"]).await;
        let _backup = place.listening(&["backup"]).await;
        place.lockc(&["lock", "x"]).assert().code(0);
        primary.send(signal);
        assert_eq!(primary.exit_code().await, Some(0));
        place.lockc(&["lock", "x"]).assert().code(1);
    }
}

#[tokio::test]
async fn a_second_signal_stops_a_server_that_waits_for_its_peer() {
    let place = TestDir::new();
    let slow = ["--peer-timeout", "60s"];
    let mut primary = place.listening(&[&["primary"], &slow[..]].concat()).await;
    let backup = place.listening(&[&["backup"], &slow[..]].concat()).await;
    place.lockc(&["lock", "x"]).assert().code(0);
    backup.send(Signal::STOP);
    // The reply to this call needs the stopped backup, so the call stays in flight.
    let _waiting = tokio::process::Command::new(env!("CARGO_BIN_EXE_lockc"))
        .args(["--servers", &place.list(), "lock", "y"])
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .expect("lockc starts");
    place.wait_for_status("a call is in flight", |status| {
        let primary = &status["servers"][0];
        primary["op"].as_u64() > primary["acked"].as_u64()
    });

    primary.send(Signal::TERM);
    primary.line_with("answering what is in flight").await;
    primary.send(Signal::TERM);
    primary.line_with("SIGTERM again: stopped at once").await;
    assert_eq!(primary.exit_code().await, Some(0));
}

#[tokio::test]
async fn a_server_that_waits_for_its_peer_says_where_and_why() {
    let place = TestDir::new();
    let mut primary = place.start(&["primary", "--peer-timeout", "100ms"]);
    let line = primary.line_with("waiting for the other server").await;
    let address = format!("the `backup` at unix:{}/b: ", place.path().display());
    assert!(line.contains(&address), "{line}");
    assert!(line.contains("nobody listens there"), "{line}");
    let _backup = place
        .listening(&["backup", "--peer-timeout", "100ms"])
        .await;
    primary.line_with("primary of view 1A").await;
}

#[tokio::test]
async fn a_service_manager_learns_that_a_server_is_ready_before_its_peer_is_there() {
    let place = TestDir::new();
    let socket = place.path().join("notify");
    let manager = UnixDatagram::bind(&socket).expect("a socket");
    let notified = async || {
        let mut message = [0; 64];
        let received = timeout(TIMEOUT, manager.recv(&mut message)).await;
        let bytes = received.expect("it comes in time").expect("it can be read");
        String::from_utf8_lossy(&message[..bytes]).into_owned()
    };
    let primary = place.start_with(&["primary"], Some(("NOTIFY_SOCKET", &socket)));
    assert_eq!(notified().await, "READY=1\n");
    assert_eq!(notified().await, "STATUS=starting\n");
    let _backup = place.listening(&["backup"]).await;
    assert_eq!(notified().await, "STATUS=primary\n");
    primary.send(Signal::TERM);
    assert_eq!(notified().await, "STOPPING=1\n");
    assert_eq!(primary.exit_code().await, Some(0));
}

#[tokio::test]
async fn probes_of_the_port_are_not_logged_and_strangers_once_a_minute() {
    let place = TestDir::new();
    let mut dev = place.listening(&["dev"]).await;
    place.wait_until_whole();
    for _ in 0..20 {
        drop(UnixStream::connect(place.path().join("a")).expect("it listens"));
        let mut stranger = UnixStream::connect(place.path().join("a")).expect("it listens");
        stranger
            .write_all(b"GET / HTTP/1.1\r\n\r\n")
            .expect("it reads");
        let mut answer = String::new();
        // The server does not read the rest of the request, so the connection ends with a reset.
        let _ = stranger.read_to_string(&mut answer);
        assert!(answer.starts_with("This is a lock server"), "{answer}");
    }
    dev.send(Signal::TERM);
    let (_, log) = dev.rest().await;
    let is_refusal = |line: &&str| line.contains("refused a connection");
    let refused: Vec<_> = log.lines().filter(is_refusal).collect();
    assert_eq!(refused.len(), 1, "{refused:?}");
    assert!(refused[0].contains("unrecognized protocol"), "{refused:?}");
}

#[tokio::test]
async fn logs_for_machines_are_json_lines() {
    let place = TestDir::new();
    let mut dev = place.start(&["dev", "--log", "json"]);
    let line = dev.line_with("listens on").await;
    let line: Value = serde_json::from_str(&line).expect("a line is JSON");
    assert_eq!(line["level"], "INFO");
}

#[test]
fn completions_are_printed() {
    for (program, name) in [
        (env!("CARGO_BIN_EXE_lockd"), "lockd"),
        (env!("CARGO_BIN_EXE_lockc"), "lockc"),
    ] {
        let assert = Command::new(program)
            .args(["completions", "bash"])
            .assert()
            .code(0);
        let script = String::from_utf8_lossy(&assert.get_output().stdout).into_owned();
        assert!(script.contains(&format!("_{name}")), "{script}");
    }
}

#[tokio::test]
async fn bench_tells_what_it_measured_and_leaves_no_lock() {
    bench(&[]).await;
}

#[tokio::test]
async fn bench_measures_owned_locks_as_well() {
    let told = bench(&["--owned"]).await;
    assert_eq!(told["owned"], true, "{told}");
}

#[tokio::test]
async fn bench_measures_the_handovers_of_one_lock() {
    let told = bench(&["--contended"]).await;
    assert_eq!(told["contended"], true, "{told}");
}

async fn bench(options: &[&str]) -> Value {
    let place = TestDir::new();
    let _pair = place.listening(&["dev"]).await;
    place.wait_until_whole();
    // A busy machine may answer few calls in a short time, so the test repeats the measurement with
    // longer durations.
    let durations = ["50ms", "500ms", "5s", "50s"];
    let mut measured = durations
        .into_iter()
        .map(|duration| measure(&place, duration, options));
    let told = measured.find(|told| told["calls"].as_u64() >= Some(6));
    let told = told.expect("an answer to each call in flight");
    assert_eq!(
        (&told["clerks"], &told["in_flight"]),
        (&2.into(), &3.into())
    );
    assert_eq!(told["failed"], 0);
    let figure = |name: &str| {
        told.pointer(name)
            .and_then(Value::as_f64)
            .expect("a figure")
    };
    assert!(figure("/calls_per_second") > 0.0, "{told}");
    assert!(
        figure("/latency_us/p50") <= figure("/latency_us/p99"),
        "{told}"
    );
    assert!(figure("/server_cpu_us_per_call") > 0.0, "{told}");
    let status = place.status();
    assert_eq!(
        status.pointer("/servers/0/locks"),
        Some(&0.into()),
        "{status}"
    );
    assert_eq!(
        status.pointer("/servers/0/clients"),
        Some(&0.into()),
        "{status}"
    );
    told
}

/// Runs `lockc bench` for `duration`, with six calls in flight. Returns what it prints.
fn measure(place: &TestDir, duration: &str, options: &[&str]) -> Value {
    let load = ["--clerks", "2", "--in-flight", "3"];
    let mut bench = place.lockc(&["bench", "--json", "--warm-up", "10ms"]);
    let bench = bench
        .args(load)
        .args(["--duration", duration])
        .args(options);
    let output = bench.output().expect("lockc runs");
    let is_warned = String::from_utf8_lossy(&output.stderr).contains("a debug build");
    assert_eq!(is_warned, cfg!(debug_assertions), "{output:?}");
    let told: Value = serde_json::from_slice(&output.stdout).expect("it prints JSON");
    assert_eq!(output.status.success(), told["calls"] != 0, "{output:?}");
    told
}

#[test]
fn bench_without_a_pair_says_so() {
    let place = TestDir::new();
    let bench = place.lockc(&["--timeout", "50ms", "bench"]).output();
    let output = bench.expect("lockc runs");
    assert_eq!(output.status.code(), Some(69));
    assert!(output.stdout.is_empty(), "{output:?}");
}
