//! Real processes that share a gate file, and are killed. Each runs this test program again, with
//! its part in an environment variable.

use std::assert_matches;
use std::fs::{self, File, TryLockError};
use std::io::{self, BufRead as _, BufReader, Read as _};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use lockservice::fencing::{FileGate, GateError};
use lockservice::types::Token;
use tempfile::TempDir;

/// The variable that tells a child what to do.
const PART: &str = "FENCE_TEST_PART";

const WRITERS: u64 = 4;
const ROUNDS: u64 = 60;

/// What a child prints when it is inside its write.
const INSIDE: &str = "inside the write";

fn directory() -> TempDir {
    TempDir::new().expect("a directory")
}

/// Starts this program again, in `directory`.
fn child(directory: &Path, part: &str) -> Child {
    command(directory, part).spawn().expect("a process")
}

fn command(directory: &Path, part: &str) -> Command {
    let program = std::env::current_exe().expect("the path of this program");
    let mut command = Command::new(program);
    command
        .args(["fence::the_part_of_a_child", "--ignored", "--nocapture"])
        .env(PART, part)
        .current_dir(directory)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    command
}

/// No test by itself: the child processes of the tests below run it.
#[test]
#[ignore = "run by other tests, in a child process"]
fn the_part_of_a_child() {
    #[expect(clippy::disallowed_methods, reason = "a child is told its part so")]
    let Ok(part) = std::env::var(PART) else {
        return;
    };
    match part.parse() {
        Ok(writer) => write_with_every_token_of(writer),
        Err(_) if part == "twice" => write_twice_with_one_token(),
        Err(_) => stay_inside_a_write(),
    }
}

/// Reads and replaces the whole log, so that two at once would lose something.
fn append(token: Token) -> io::Result<()> {
    let before = fs::read_to_string("log").unwrap_or_default();
    fs::write("log", format!("{before}{token}\n"))
}

fn write_with_every_token_of(writer: u64) {
    let gate = FileGate::new("gate");
    let mut admitted = 0;
    for round in 0..ROUNDS {
        let token = Token::new(round * WRITERS + writer);
        match gate.write(token, || append(token)) {
            Ok(()) => admitted += 1,
            Err(GateError::Stale(_)) => {}
            Err(other) => panic!("{other}"),
        }
    }
    fs::write(format!("admitted.{writer}"), admitted.to_string()).expect("a file");
}

fn write_twice_with_one_token() {
    let gate = FileGate::new("gate");
    for _ in 0..2 {
        let written = gate.write(Token::new(7), || fs::write("resource", "new"));
        written.expect("it is admitted");
    }
}

fn stay_inside_a_write() {
    let gate = FileGate::new("gate");
    let written = gate.write(Token::new(7), || {
        println!("{INSIDE}");
        // The read never ends, because the test keeps the other end of the pipe open.
        io::stdin().read_to_end(&mut Vec::new())
    });
    panic!("it was to be killed: {written:?}");
}

#[test]
fn processes_write_one_at_a_time_and_in_the_order_of_their_tokens() {
    let directory = directory();
    let writers = (0..WRITERS).map(|writer| child(directory.path(), &writer.to_string()));
    for writer in writers.collect::<Vec<_>>() {
        let ended = writer.wait_with_output().expect("it ends");
        assert!(ended.status.success(), "{ended:?}");
    }
    let read = |name: &str| fs::read_to_string(directory.path().join(name)).expect("a file");
    let log = read("log");
    let log: Vec<Token> = log
        .lines()
        .map(|line| line.parse().expect("a token"))
        .collect();
    let admitted: usize = (0..WRITERS)
        .map(|writer| read(&format!("admitted.{writer}")))
        .map(|count| count.parse::<usize>().expect("a number"))
        .sum();
    assert_eq!(log.len(), admitted, "{log:?}");
    assert!(log.is_sorted(), "{log:?}");
}

#[test]
fn a_process_killed_inside_its_write_keeps_nobody_out_but_older_ones() {
    let directory = directory();
    let mut holder = child(directory.path(), "stay");
    let mut lines = BufReader::new(holder.stdout.take().expect("it is piped")).lines();
    let inside = lines.any(|line| line.expect("a line").contains(INSIDE));
    assert!(inside, "it ended too early");
    let lock = File::open(directory.path().join("gate.lock")).expect("a lock file");
    assert_matches!(lock.try_lock(), Err(TryLockError::WouldBlock));

    holder.kill().expect("it runs");
    holder.wait().expect("it ends");
    let gate = FileGate::new(directory.path().join("gate"));
    let older = gate.write(Token::new(6), || Ok(()));
    assert_matches!(older, Err(GateError::Stale(_)));
    assert!(gate.write(Token::new(8), || Ok(())).is_ok());
}

#[test]
#[cfg(target_os = "linux")]
fn a_token_is_synced_and_renamed_and_its_directory_synced_before_the_write() {
    use crate::file_calls;

    let directory = directory();
    let mut writer = command(directory.path(), "twice");
    writer.env("LD_PRELOAD", file_calls::compile(directory.path()));
    let ended = writer.output().expect("it ends");
    assert!(ended.status.success(), "{ended:?}");
    let expected = [
        "write gate.new",
        "sync gate.new",
        "rename-to gate",
        "sync .",
        "write resource",
        // The writer that stored a token may have been killed before it synced the directory.
        "sync .",
        "write resource",
    ];
    assert_eq!(file_calls::read(directory.path()), expected);
}
