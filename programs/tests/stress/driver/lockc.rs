//! The driver that starts a `lockc run` for each request, and the command that it runs.

use std::env::{args, current_exe};
use std::os::unix::process::ExitStatusExt as _;
use std::process::{ExitCode, ExitStatus, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use signal_hook::consts::SIGTERM;
use tokio::io::AsyncReadExt as _;
use tokio::process::{Child, Command};

use super::work::Work;
use super::{ROLE, after};
use crate::protocol::{Conduct, Outcome, Request};
use crate::settings::variable;
use crate::ways::Way;

/// The exit code of a Rust program that has panicked.
const PANICKED: i32 = 101;

/// What the command writes to stderr, as `lockc` also exits with 0 if it skips a job.
const HAS_RUN: &str = "[the command runs]";

pub(super) async fn attempt(request: Request) -> Outcome {
    let mut lockc = command_line(&request).spawn().expect("lockc starts");
    let mut pipe = lockc.stderr.take().expect("a pipe");
    let mut stderr = String::new();
    let (status, read) = tokio::join!(wait(lockc, &request), pipe.read_to_string(&mut stderr));
    read.expect("stderr is text");
    match status.code() {
        Some(0) if stderr.contains(HAS_RUN) => Outcome::Done,
        Some(0) if request.way.is_job() => Outcome::Skipped,
        Some(1) => Outcome::Busy,
        Some(69) => Outcome::Unavailable(stderr),
        Some(75) => Outcome::Lost(stderr),
        Some(PANICKED) if request.conduct == Conduct::Panic => Outcome::GaveUp,
        None if status.signal() == Some(SIGTERM) && request.cancel_ms.is_some() => Outcome::GaveUp,
        _ => Outcome::Unexpected(format!("{status}: {stderr}")),
    }
}

async fn wait(mut lockc: Child, request: &Request) -> ExitStatus {
    tokio::select! {
        biased;
        _ = lockc.wait() => {}
        () = after(request.cancel_ms) => {}
    }
    // `id` returns `None` once the child has been reaped, so only a cancelled `lockc` is signalled.
    if let Some(pid) = lockc.id().and_then(|it| Pid::from_raw(it.cast_signed())) {
        kill_process(pid, Signal::TERM).expect("it is our child");
    }
    lockc.wait().await.expect("it is our child")
}

fn command_line(request: &Request) -> Command {
    let mut lockc = Command::new(args().nth(1).expect("the path of lockc"));
    lockc.arg("run").args(request.shared.then_some("--shared"));
    let wait = request.wait_ms.map(Duration::from_millis);
    lockc.args(wait.map(|it| format!("--wait={}", it.as_secs_f64())));
    lockc.args(request.at_most_ms.map(|it| format!("--at-most={it}ms")));
    if request.way.is_job() {
        lockc.args([&format!("--once={}", request.key), "--remember=1d"]);
    }
    lockc.args((request.way == Way::Any).then_some("--any"));
    lockc.args(&request.names).arg("--");
    lockc.arg(current_exe().expect("this program has a path"));
    lockc.arg(serde_json::to_string(request).expect("a request is plain data"));
    lockc
        .env(ROLE, "command")
        .stdin(Stdio::null())
        .stderr(Stdio::piped());
    lockc
}

/// Works until SIGTERM, and reports on the stdout that it has inherited from the driver.
pub(super) fn command() -> ExitCode {
    let is_told = Arc::new(AtomicBool::new(false));
    signal_hook::flag::register(SIGTERM, Arc::clone(&is_told)).expect("SIGTERM can be handled");
    eprintln!("{HAS_RUN}");
    let request = serde_json::from_str(&args().nth(1).expect("a request")).expect("a request");
    let given = |name| variable(name).expect("lockc sets it");
    let tokens = [(given("LOCK_NAME"), given("LOCK_TOKEN"))].into();
    Work::begin(&request, tokens, || is_told.load(Ordering::SeqCst)).run_on_thread();
    ExitCode::SUCCESS
}
