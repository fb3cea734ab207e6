//! Exit codes. Scripts depend on them.

use std::fmt;
use std::future::Future;
use std::panic::{AssertUnwindSafe, PanicHookInfo, catch_unwind, set_hook};
use std::process::ExitCode;

use rustix::process::{Resource, getrlimit};

use super::death::SignalDeath;
use super::escape::escaped;
use super::output::{self, Unwritten, stderr};
use super::signals::{StopSignal, leave_to_main_thread};
use super::usage::legible;

/// The minimum number of file descriptors that a program needs.
const DESCRIPTORS: u64 = 16;

/// How a program ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Exit {
    /// The answer is yes: granted, released, answered, stopped on request.
    Yes,
    /// The answer is no: held by someone, or not held.
    No,
    /// The command line is wrong.
    Usage,
    /// No server could answer, or the address could not be bound (`EX_UNAVAILABLE`).
    Unavailable,
    /// The access policy of the servers denies the request (`EX_NOPERM`).
    Denied,
    /// The lock was lost while a command ran under it (`EX_TEMPFAIL`).
    Lost,
    /// The code of a command that was run, or one that the user chose.
    Code(u8),
    /// Death by a signal: that of a command that was run, or one that this program caught.
    Signal(SignalDeath),
    /// A failure of the program or of the machine under it (`EX_SOFTWARE`).
    Internal,
    /// The answer could not be written (`EX_IOERR`).
    Unwritten,
}

impl Exit {
    pub(super) fn code(self) -> u8 {
        match self {
            Self::Yes => 0,
            Self::No => 1,
            Self::Usage => 2,
            Self::Unavailable => 69,
            Self::Internal => 70,
            Self::Unwritten => 74,
            Self::Lost => 75,
            Self::Denied => 77,
            Self::Code(code) => code,
            Self::Signal(death) => death.code(),
        }
    }
}

/// The exit code of an interrupted program, by the convention of shells.
impl From<StopSignal> for Exit {
    fn from(signal: StopSignal) -> Self {
        Self::Code(u8::try_from(128 + signal.number()).unwrap_or(u8::MAX))
    }
}

impl Unwritten {
    /// Returns how `program` ends if it has changed nothing: as `usual` if the reader has gone, as
    /// nobody misses the answer then.
    pub(crate) fn end(&self, program: &str, usual: Exit) -> Exit {
        match self {
            Self::ReaderGone => usual,
            Self::Failed(_) | Self::Json(_) => {
                complain(program, &format!("cannot write the answer: {self}"));
                Exit::Unwritten
            }
        }
    }

    /// Returns how `program` ends if it has changed something. Reports the change, `what`, on
    /// stderr, because the caller has not learnt of it.
    pub(crate) fn end_after(&self, program: &str, what: &str) -> Exit {
        complain(
            program,
            &format!("{what}, but the answer could not be written: {self}"),
        );
        Exit::Unwritten
    }
}

/// Parses the command line by `parse`, and hands it to `run`.
///
/// A panic counts as an internal error, and is reported like one.
pub(super) fn main<C>(
    program: &'static str,
    parse: impl FnOnce() -> Result<C, clap::Error>,
    run: impl FnOnce(C) -> Exit,
) -> ExitCode {
    set_hook(Box::new(move |panic| {
        complain(
            program,
            &format_args!("internal error: {}", Panicked(panic)),
        );
    }));
    let exit = match parse() {
        Ok(cli) => catch_unwind(AssertUnwindSafe(|| run(cli))).unwrap_or(Exit::Internal),
        Err(answer) => refuse(answer),
    };
    output::finish();
    if let Exit::Signal(death) = exit {
        death.die();
    }
    ExitCode::from(exit.code())
}

/// Prints what is wrong with the command line, or the help or version that was asked for.
fn refuse(answer: clap::Error) -> Exit {
    let answer = legible(answer);
    if !answer.use_stderr() {
        // A failure to write the help or the version is not reported.
        let _ = answer.print();
        return Exit::Yes;
    }
    let plain = answer.render().to_string();
    let lines: Vec<_> = plain
        .lines()
        .map(|line| escaped(line).to_string())
        .collect();
    let shown = lines.join("\n");
    if shown == plain.trim_end() {
        let _ = answer.print();
    } else {
        stderr::say(format!("{shown}\n").into_bytes());
    }
    Exit::Usage
}

/// Shows a panic in one line.
pub(super) struct Panicked<'a, 'b>(pub(super) &'a PanicHookInfo<'b>);

impl fmt::Display for Panicked<'_, '_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let message = self.0.payload_as_str().unwrap_or("no message");
        match self.0.location() {
            Some(location) => write!(f, "panicked at {location}: {message}"),
            None => write!(f, "panicked: {message}"),
        }
    }
}

/// Runs `program` on a runtime with one thread, on which the servers answer fastest.
pub(super) fn block_on(name: &str, program: impl Future<Output = Exit>) -> Exit {
    // With fewer file descriptors, a later step fails with an error that does not name the cause.
    if let Some(limit) = getrlimit(Resource::Nofile).current
        && limit < DESCRIPTORS
    {
        let message = format!(
            "this process may have {limit} descriptors, and needs {DESCRIPTORS}: raise the limit \
             (ulimit -n)"
        );
        complain(name, &message);
        return Exit::Internal;
    }
    match tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .on_thread_start(leave_to_main_thread)
        .build()
    {
        Ok(runtime) => {
            let exit = runtime.block_on(program);
            // Dropping the runtime would wait for a DNS lookup that is still running.
            runtime.shutdown_background();
            exit
        }
        Err(error) => {
            complain(name, &error);
            Exit::Internal
        }
    }
}

/// Reports an error on stderr, in one line.
pub(super) fn complain(program: &str, what: &dyn fmt::Display) {
    let what = what.to_string();
    stderr::say(format!("{program}: {}\n", escaped(&what)).into_bytes());
}
