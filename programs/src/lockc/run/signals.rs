//! Handles signals to `lockc run`, and job control.
//!
//! A signal that was ignored when the program was started stays ignored, by it and by the command,
//! as `nohup` and shells expect. One that was blocked stays blocked. Only SIGCHLD is never ignored.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::process::Process;
use crate::platform::{self, process_group, session};
use crate::signals::{FATAL, Signals};
use rustix::process::{Signal, getppid, kill_current_process_group};

/// Receives the signals that `lockc run` forwards to the command.
pub(super) struct Forwarded {
    signals: Signals,
    /// The handler of each signal sets its flag. Tokio tells of a signal only when some thread has
    /// read a pipe, which can be later than the end of the command that the signal has caused.
    flags: Vec<(Signal, Arc<AtomicBool>)>,
}

impl Forwarded {
    pub(super) fn catch() -> io::Result<Self> {
        let of_terminal = [Signal::WINCH, Signal::TSTP, Signal::CONT];
        let caught = platform::not_ignored(&[&FATAL[..], &of_terminal].concat())?;
        // A handler runs its actions in this order, so a flag is set before Tokio tells.
        let register = |&signal: &Signal| {
            let flag = Arc::<AtomicBool>::default();
            signal_hook::flag::register(signal.as_raw(), flag.clone())?;
            Ok((signal, flag))
        };
        let flags = caught.iter().map(register).collect::<io::Result<_>>()?;
        let signals = Signals::catch(caught)?;
        Ok(Self { signals, flags })
    }

    /// Waits for the next signal.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub(super) async fn next(&mut self) -> Signal {
        let signal = self.signals.next().await;
        for (_, flag) in self.flags.iter().filter(|(it, _)| *it == signal) {
            flag.store(false, Ordering::SeqCst);
        }
        signal
    }

    /// The signals that have arrived, and that [`Self::next`] has not returned yet.
    pub(super) fn pending(&self) -> impl Iterator<Item = Signal> {
        let set = self
            .flags
            .iter()
            .filter(|(_, it)| it.load(Ordering::SeqCst));
        set.map(|(signal, _)| *signal)
    }
}

static IGNORES_BROKEN_PIPES: AtomicBool = AtomicBool::new(false);

/// Notes whether this program was started to ignore SIGPIPE, if the system tells. Call it before
/// `main`, where Rust ignores SIGPIPE already.
pub(in crate::lockc) fn note_ignored() {
    if platform::procfs().is_some()
        && let Ok(heeded) = platform::not_ignored(&[Signal::PIPE])
    {
        IGNORES_BROKEN_PIPES.store(heeded.is_empty(), Ordering::Relaxed);
    }
}

/// Whether this program was started to ignore SIGPIPE.
pub(super) fn ignores_broken_pipes() -> bool {
    IGNORES_BROKEN_PIPES.load(Ordering::Relaxed)
}

/// Suspends the job of this process by a signal that is not caught, as the terminal does at Ctrl-Z.
/// Returns when the job is continued.
///
/// Returns false, and suspends nothing, if no shell is there to continue the job.
pub(super) fn suspend_job(by: Signal) -> bool {
    !is_orphaned() && kill_current_process_group(by).is_ok()
}

/// Whether no shell controls the process group of this process. A shell is an ancestor of the same
/// session in another group. An unknown group counts as orphaned.
fn is_orphaned() -> bool {
    let Some(group) = process_group(None) else {
        return true;
    };
    let mut ancestor = getppid();
    while let Some(process) = ancestor {
        if process_group(Some(process)) != Some(group) {
            // If both numbers are 0, this process has inherited its session from that ancestor.
            return session(Some(process)) != session(None);
        }
        let Some(process) = Process::read(process) else {
            // The ancestor cannot be read, so the process group decides: a shell with job control
            // puts each job into a group other than that of the session leader.
            return session(None) == Some(group.as_raw_pid());
        };
        ancestor = process.parent;
    }
    true
}
