//! Runs the commands of `docs/tutorial.md` in one shell, and compares their output with the page.
//!
//! Only the addresses are replaced. An `sh` block must print nothing. In a `console` block, each
//! command follows `$ `, and must print the lines below it.

#![cfg(target_os = "linux")] // The tutorial uses flock(1).

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use lockservice::testkit::Reserved;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

use crate::support::lockc::programs;

const PAGE: &str = include_str!("../../../../docs/tutorial.md");

/// For each step, on a busy machine.
const TIMEOUT: Duration = Duration::from_mins(1);

/// The commands that the page says to repeat until they show the expected state.
const QUERIES: [&str; 3] = ["lockc status", "lockc ls", "cat "];

/// Follows the output of each step.
const END: &str = "end of the step";

/// Returns the commands of the page, each with the output that the page shows.
fn steps(page: &str) -> Vec<(&str, &str)> {
    let mut steps = Vec::new();
    for block in page.split("```").skip(1).step_by(2) {
        if let Some(script) = block.strip_prefix("sh\n") {
            steps.push((script, ""));
        } else {
            let session = block.strip_prefix("console\n$ ").expect("sh or console");
            let commands = session.split("\n$ ");
            steps.extend(commands.map(|step| step.split_once('\n').unwrap_or((step, ""))));
        }
    }
    steps
}

/// The real fencing token for each one on the page.
type Tokens = BTreeMap<u64, u64>;

/// A token counts from the Unix time in microseconds, so it is larger than any other number here.
fn token(word: &str) -> Option<u64> {
    word.parse().ok().filter(|&number| number > 1 << 50)
}

/// Compares word by word, and returns `tokens` with the new ones. `...` matches any words. A token
/// of the page must always stand for the same real one.
fn compare(shown: &[&str], printed: &[&str], mut tokens: Tokens) -> Option<Tokens> {
    match (shown, printed) {
        ([], []) => Some(tokens),
        (["...", shown @ ..], _) => {
            (0..=printed.len()).find_map(|at| compare(shown, &printed[at..], tokens.clone()))
        }
        ([expected, shown @ ..], [word, printed @ ..]) => {
            let is_same = match (token(expected), token(word)) {
                (Some(expected), Some(real)) => *tokens.entry(expected).or_insert(real) == real,
                _ => expected == word,
            };
            is_same.then(|| compare(shown, printed, tokens))?
        }
        _ => None,
    }
}

fn words(text: &str) -> Vec<&str> {
    text.split_whitespace().collect()
}

/// The reader's shell. Dropping it kills its process group, which has all of its jobs.
struct Shell {
    process: Child,
    output: Lines<BufReader<ChildStdout>>,
}

impl Shell {
    fn start(directory: &Path, servers: &str) -> Self {
        let path = format!("{}:/usr/bin:/bin", programs().display());
        let timeout = TIMEOUT.as_secs().to_string();
        let mut process = Command::new("sh")
            .current_dir(directory)
            .env_clear()
            .env("PATH", path)
            // No command may reach a developer's servers at the default addresses.
            .env("LOCK_SERVERS", servers)
            // A busy machine must not cause a timeout.
            .env("LOCK_TIMEOUT", &timeout)
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("a shell");
        let output = BufReader::new(process.stdout.take().expect("a pipe")).lines();
        Self { process, output }
    }

    /// Returns stdout and stderr of `commands`, without the shell's notices of ended jobs.
    async fn run(&mut self, commands: &str) -> String {
        let script = format!("{{\n{commands}\n}} </dev/null 2>&1; echo {END}\n");
        let input = self.process.stdin.as_mut().expect("a pipe");
        input.write_all(script.as_bytes()).await.expect("a shell");
        let mut printed = String::new();
        loop {
            let Ok(Ok(Some(line))) = tokio::time::timeout(TIMEOUT, self.output.next_line()).await
            else {
                panic!("`{commands}` did not finish, and printed:\n{printed}");
            };
            if line == END {
                return printed;
            }
            if !line.contains("Killed") && !line.contains("Terminated") {
                printed.extend([&line, "\n"]);
            }
        }
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        let id = self.process.id().and_then(|id| i32::try_from(id).ok());
        if let Some(group) = id.and_then(Pid::from_raw) {
            _ = kill_process_group(group, Signal::KILL);
        }
    }
}

#[tokio::test]
async fn every_command_of_the_tutorial_prints_what_the_page_shows() {
    let ports = [5100, 5101, 5102].map(|port| (port, Reserved::tcp().expect("a free port")));
    let page = ports.iter().fold(PAGE.to_owned(), |page, (port, free)| {
        page.replace(&format!("127.0.0.1:{port}"), &free.addr().to_string())
    });
    let directory = tempfile::tempdir().expect("a directory");
    let mut shell = Shell::start(directory.path(), &ports[0].1.addr().to_string());
    // If the test process is interrupted, `drop` does not run. The shell's input then ends, and the
    // trap kills the shell's process group.
    shell.run("trap 'kill -9 0' EXIT").await;

    let mut tokens = Tokens::new();
    for (command, shown) in steps(&page) {
        let is_query = !shown.is_empty() && QUERIES.iter().any(|it| command.starts_with(it));
        let start = Instant::now();
        tokens = loop {
            let printed = shell.run(command).await;
            if let Some(tokens) = compare(&words(shown), &words(&printed), tokens.clone()) {
                break tokens;
            }
            assert!(
                is_query && start.elapsed() < TIMEOUT,
                "$ {command}\n{printed}\nbut the page shows:\n{shown}"
            );
        };
    }
    let rise = tokens.values().is_sorted_by(|older, newer| older < newer);
    assert!(tokens.len() > 1 && rise, "tokens must rise: {tokens:?}");
    assert_eq!(shell.run("wait").await, "", "the page ends all of its jobs");
}
