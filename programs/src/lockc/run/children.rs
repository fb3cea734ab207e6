//! Collects the children of `lockc run`, and turns the end of its command into its own.

use std::io;

use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, WaitOptions, WaitStatus, wait, waitid};

use crate::death::SignalDeath;
use crate::exit::Exit;

/// Whether this process has a child, even if only a zombie.
pub(super) fn has_children() -> bool {
    let peek = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    waitid(WaitId::All, peek).is_ok()
}

/// Returns the next child that has ended or was suspended.
pub(super) fn next_change() -> io::Result<Option<(Pid, WaitStatus)>> {
    match wait(WaitOptions::NOHANG | WaitOptions::UNTRACED) {
        Ok(change) => Ok(change),
        // `ECHILD` means that this process has no children.
        Err(Errno::CHILD) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Returns how `lockc run` ends after its command.
pub(super) fn exit(status: WaitStatus, had_terminal: bool) -> Exit {
    if let Some(signal) = status.terminating_signal() {
        let is_key = [Signal::INT, Signal::QUIT].map(Signal::as_raw);
        // Ctrl-C or Ctrl-\ was meant for the shell's whole job, but reached only the command's
        // group, which had the terminal. So the group of this process gets the signal too.
        return Exit::Signal(if had_terminal && is_key.contains(&signal) {
            SignalDeath::with_group(signal)
        } else {
            SignalDeath::of_this_process(signal)
        });
    }
    let code = status
        .exit_status()
        .and_then(|code| u8::try_from(code).ok());
    Exit::Code(code.unwrap_or(u8::MAX))
}
