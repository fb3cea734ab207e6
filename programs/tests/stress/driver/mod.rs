//! This program as a child of the test: the driver of Rust or of `lockc`, or a command's work.

mod errors;
mod lockc;
mod rust;
mod work;

use std::io::{self, Write as _};
use std::process::ExitCode;
use std::time::Duration;

use rustix::process::{Signal, kill_current_process_group};
use tokio::io::{AsyncBufReadExt as _, BufReader, stdin};
use tokio::runtime::Builder;
use tokio::task::{LocalSet, spawn_local};
use tokio::time::sleep;

use crate::protocol::{Event, Outcome, Report, Request, now};

/// The variable that makes this program a child.
pub(crate) const ROLE: &str = "STRESS_ROLE";

pub(crate) fn run(role: &str) -> ExitCode {
    match role {
        "rust" => rust::run(&mut Builder::new_current_thread()),
        "rust-with-workers" => rust::run(Builder::new_multi_thread().worker_threads(2)),
        "lockc" => block_on(&mut Builder::new_current_thread(), serve(lockc::attempt)),
        "command" => return lockc::command(),
        _ => panic!("{ROLE} must name a driver, but is {role}"),
    }
    ExitCode::SUCCESS
}

fn block_on(runtime: &mut Builder, main: impl Future<Output = ()>) {
    let runtime = runtime.enable_all().build().expect("a runtime");
    LocalSet::new().block_on(&runtime, main);
}

/// Runs each request in a task. All tasks run on this thread, so that the requests have an order.
async fn serve<F: Future<Output = Outcome> + 'static>(attempt: impl Fn(Request) -> F) {
    let mut lines = BufReader::new(stdin()).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        if line.is_empty() {
            return;
        }
        for request in serde_json::from_str::<Vec<Request>>(&line).expect("requests") {
            let id = request.id;
            let attempt = attempt(request);
            let task = spawn_local(async move {
                report(id, Event::Asked);
                attempt.await
            });
            spawn_local(async move {
                report(
                    id,
                    Event::Finished(task.await.unwrap_or_else(Outcome::from)),
                );
            });
        }
    }
    // The test has closed stdin, and neither a blocked thread nor a `lockc` may outlive the test.
    kill_current_process_group(Signal::KILL).expect("a process may kill its own group");
}

fn report(id: usize, event: Event) {
    let report = Report {
        id,
        at: micros(),
        event,
    };
    let line = serde_json::to_string(&report).expect("a report is plain data") + "\n";
    // The line goes out in one write, because the commands share the pipe. The write fails if the
    // run has ended.
    let _ = io::stdout().write_all(line.as_bytes());
}

fn micros() -> u64 {
    now().as_micros().try_into().expect("the uptime fits")
}

/// Completes after `ms`, or never.
async fn after(ms: Option<u64>) {
    match ms {
        Some(ms) => sleep(Duration::from_millis(ms)).await,
        None => std::future::pending().await,
    }
}
