//! An idle child that stands in the command's process group, to get the signals of the terminal.
//!
//! The command itself is a poor witness of those. A wrapper such as timeout(1) does not stop when
//! its child reads from the terminal, and a job that handles SIGINT may exit with 0 halfway.
//!
//! | the group gets | the sentinel |
//! |---|---|
//! | SIGTTIN or SIGTTOU | stops |
//! | SIGINT from the terminal | dies of it |
//! | any other signal, or SIGINT from a process | stays |

use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, ExitCode, Stdio};

use nix::sys::signal::{SigSet, Signal as NixSignal, raise};
use rustix::process::{Pid, Signal, WaitOptions, WaitStatus, kill_process, waitpid};

use super::group::Group;
use crate::platform;

/// The name of this program as a sentinel.
pub(super) const PROGRAM: &str = "lock-sentinel";

/// By this signal, a nested run tells the sentinel of the outer run of Ctrl-C.
const CTRL_C_BELOW: NixSignal = NixSignal::SIGURG;

/// A sentinel. It exits by itself when this is dropped.
#[derive(Debug)]
pub(super) struct Sentinel(Child);

impl Sentinel {
    pub(super) fn start(group: Group) -> io::Result<Self> {
        let mut command = Command::new(platform::this_program()?);
        command.arg0(PROGRAM).env_clear();
        command.envs(platform::environment()).stdin(Stdio::piped());
        command.stdout(Stdio::null()).stderr(Stdio::null());
        command.process_group(group.number());
        // It inherits the mask, so a signal that comes before it is ready waits for it.
        platform::without_signals(|| command.spawn())?.map(Self)
    }

    pub(super) fn pid(&self) -> Pid {
        Pid::from_child(&self.0)
    }

    /// Continues a sentinel that was not reaped, and no other member of its group.
    pub(super) fn resume(&self) {
        let _ = kill_process(self.pid(), Signal::CONT);
    }

    /// Ends a sentinel that was not reaped, at once.
    pub(super) fn kill(mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }

    /// Lets a sentinel that was not reaped read its signals and exit. Returns how it has ended.
    pub(super) fn dismiss(mut self) -> Option<WaitStatus> {
        drop(self.0.stdin.take());
        loop {
            kill_process(self.pid(), Signal::CONT).ok()?;
            let (_, status) = waitpid(Some(self.pid()), WaitOptions::UNTRACED).ok()??;
            if !status.stopped() {
                return Some(status);
            }
        }
    }
}

/// Whether a sentinel that has ended thus has seen Ctrl-C.
pub(super) fn saw_ctrl_c(status: WaitStatus) -> bool {
    status.terminating_signal() == Some(Signal::INT.as_raw())
}

/// What a nested run has to tell the outer one.
#[derive(Debug, Clone, Copy)]
pub(super) enum Message {
    /// The key has reached only the nested run's command, which had the terminal.
    CtrlC,
    /// The nested run's command waits for the terminal, but the nested run must not be stopped.
    WantsTerminal,
}

/// Tells an outer run, if its command is in the group `home`.
pub(super) fn tell_outer(home: Group, message: Message) {
    let signal = match message {
        Message::CtrlC => CTRL_C_BELOW,
        Message::WantsTerminal => NixSignal::SIGTTIN,
    };
    for (pid, _) in home.running().iter().filter(|(_, it)| it.name == PROGRAM) {
        // An error means that the sentinel has exited, or belongs to another user.
        let _ = nix::sys::signal::kill(platform::nix_pid(*pid), signal);
    }
}

/// Runs a sentinel, until Ctrl-C or the end of its stdin.
pub(super) fn stand() -> ExitCode {
    platform::set_process_name(c"lock-sentinel");
    let _ = SigSet::from_iter([NixSignal::SIGTTIN, NixSignal::SIGTTOU]).thread_unblock();
    let has_seen_key = cfg_select! {
        target_os = "linux" => platform::procfs().map(|_| await_ctrl_c().unwrap_or(false)),
        _ => None::<bool>,
    };
    if has_seen_key == Some(false) {
        return ExitCode::SUCCESS;
    }
    // Where the sender of a signal is unknown, any SIGINT counts. One that the run was started to
    // ignore never does.
    let _ = SigSet::from(NixSignal::SIGINT).thread_unblock();
    if has_seen_key == Some(true) {
        let _ = raise(NixSignal::SIGINT);
    }
    let _ = io::copy(&mut io::stdin(), &mut io::sink());
    ExitCode::SUCCESS
}

/// Returns true at Ctrl-C, and false once stdin has ended and all signals are read.
#[cfg(target_os = "linux")]
fn await_ctrl_c() -> io::Result<bool> {
    use nix::sys::signalfd::{SfdFlags, SignalFd};
    use rustix::event::{PollFd, PollFlags, poll};

    let wanted = SigSet::from_iter([NixSignal::SIGINT, CTRL_C_BELOW]);
    let signals = SignalFd::with_flags(&wanted, SfdFlags::SFD_NONBLOCK)?;
    let stdin = io::stdin();
    loop {
        let mut watched = [
            PollFd::new(&stdin, PollFlags::IN),
            PollFd::new(&signals, PollFlags::IN),
        ];
        rustix::io::retry_on_intr(|| poll(&mut watched, None))?;
        while let Some(signal) = signals.read_signal()? {
            if signal.ssi_code == nix::libc::SI_KERNEL || signal.ssi_signo == CTRL_C_BELOW as u32 {
                return Ok(true);
            }
        }
        if !watched[0].revents().is_empty() {
            return Ok(false);
        }
    }
}
