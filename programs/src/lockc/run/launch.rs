//! Starts a command only after the watchdog knows its process group.
//!
//! `lockc run` could be killed between starting a process and telling the watchdog. So it first
//! starts a launcher, which blocks on a pipe. Once the watchdog knows the group, `lockc run` writes
//! a byte, and the launcher execs the command. If the pipe is closed instead, the command never
//! runs.

use std::ffi::{CString, OsStr, OsString};
use std::fs::File;
use std::io::{self, PipeWriter, Read as _, Write as _};
use std::os::fd::{AsRawFd as _, RawFd};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use clap::Parser;
use nix::sys::signal::{SigSet, Signal as PipeSignal};
use nix::unistd::{close, execvp};
use rustix::process::Pid;

use super::group::Group;
use super::not_found::NotFound;
use super::signals::ignores_broken_pipes;
use crate::exit::{Exit, complain};
use crate::platform;

/// The name of this program as a process that becomes a command.
pub(super) const PROGRAM: &str = "lock-launch";

/// The exit codes of shells for commands that cannot be run.
const NOT_EXECUTABLE: u8 = 126;
const NOT_FOUND: u8 = 127;

/// Holds a launched process back.
pub(super) struct Gate(PipeWriter);

impl Gate {
    /// Lets the process become the command.
    pub(super) fn open(mut self) {
        // An error means that the process was killed, which its exit status shows.
        let _ = self.0.write_all(&[0]);
    }
}

/// Starts `command` in a process group of its own, with these variables added to its environment.
/// The process becomes the command when its gate is opened.
pub(super) fn launch(
    command: &[OsString],
    environment: &[(&str, String)],
) -> io::Result<(Group, Gate)> {
    let (reader, writer) = io::pipe()?;
    // Unlike the original descriptor, the duplicate is not close-on-exec, so the launcher inherits
    // it.
    let inherited = rustix::io::dup(reader)?;
    let child = Command::new(platform::this_program()?)
        .arg0(PROGRAM)
        .arg(inherited.as_raw_fd().to_string())
        .args(ignores_broken_pipes().then_some("--ignore-broken-pipes"))
        .arg("--")
        .args(command)
        .envs(environment.iter().map(|(name, value)| (name, value)))
        .process_group(0)
        .spawn()?;
    Ok((Group::led_by(Pid::from_child(&child)), Gate(writer)))
}

/// The arguments of the process that becomes a command.
#[derive(Debug, Parser)]
#[command(name = PROGRAM)]
pub(super) struct Launch {
    /// The descriptor of the pipe to wait at
    gate: RawFd,
    /// The command ignores SIGPIPE from the start
    #[arg(long)]
    ignore_broken_pipes: bool,
    /// The command, and its arguments
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

/// Becomes a command once the watchdog knows its group.
pub(super) fn become_command(
    Launch {
        gate,
        ignore_broken_pipes,
        command,
    }: Launch,
) -> Exit {
    if let Err(error) = wait_at(gate) {
        complain("lockc", &format!("cannot start a command: {error}"));
        return Exit::Internal;
    }
    let Some((program, args)) = command.split_first() else {
        return Exit::Usage;
    };
    let error = if ignore_broken_pipes {
        exec_as_it_is(program, args)
    } else {
        // `Command::exec` resets SIGPIPE, which Rust ignores, to its default action.
        Command::new(program).args(args).exec()
    };
    // The failed `exec` may have reset SIGPIPE to its default action. The signal is blocked, so
    // that it does not kill this process if the reader of stderr has gone.
    let _ = SigSet::from(PipeSignal::SIGPIPE).thread_block();
    let (code, cause) = match error.kind() {
        io::ErrorKind::NotFound => (NOT_FOUND, NotFound::explain(program)),
        _ => (NOT_EXECUTABLE, None),
    };
    let cause = cause.map_or_else(|| error.to_string(), |it| it.to_string());
    let program = program.to_string_lossy();
    complain("lockc", &format!("cannot run `{program}`: {cause}"));
    Exit::Code(code)
}

/// Becomes `program`, which then ignores the signals that this process ignores. Returns only an
/// error.
fn exec_as_it_is(program: &OsStr, args: &[OsString]) -> io::Error {
    let c_string = |text: &OsStr| CString::new(text.as_bytes());
    let words = [program]
        .into_iter()
        .chain(args.iter().map(OsString::as_os_str));
    match words.map(c_string).collect::<Result<Vec<_>, _>>() {
        Ok(words) => match execvp(&words[0], &words) {
            Ok(never) => match never {},
            Err(error) => error.into(),
        },
        Err(error) => error.into(),
    }
}

fn wait_at(gate: RawFd) -> io::Result<()> {
    let mut pipe = File::open(platform::descriptor_path(gate))?;
    close(gate)?;
    pipe.read_exact(&mut [0])
        .map_err(|_| io::Error::other("lockc was killed"))
}
