//! Job control at a terminal: lends the terminal to a command that wants it, suspends the run with
//! its command, and notices Ctrl-C.
//!
//! The kernel answers a read from the background with SIGTTIN to the reader's whole group, which
//! stops the command, the [`Sentinel`], or both. The group is continued only once it has come to
//! rest: runuser(1) stops itself when it has seen its child stop, and would miss an earlier
//! SIGCONT.
//!
//! A run in the background is suspended only if its command is. timeout(1) runs on while its child
//! waits for the terminal, and so must the run, which then lends the terminal as soon as it can.

use std::io;
use std::mem;
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitStatus};
use tokio::time::Instant;

use super::group::Group;
use super::sentinel::{self, Message, Sentinel};
use super::signals::suspend_job;
use super::terminal::Terminal;

/// How long to wait for a group to come to rest, in case a member ignores the signal and works on.
const SETTLING: Duration = Duration::from_millis(500);

/// How often a run in the background checks whether it has the terminal to lend. A shell's `fg`
/// sends no signal to a job that runs.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The terminal of a run, and what the command's group has asked of it.
#[derive(Debug)]
pub(super) struct JobControl {
    terminal: Terminal,
    group: Group,
    sentinel: Option<Sentinel>,
    wish: Option<Wish>,
    /// Whether SIGTSTP, which a terminal sends at Ctrl-Z, was forwarded to the command.
    has_forwarded_suspend: bool,
}

/// The group seems to be stopped because it wants the terminal.
#[derive(Debug, Clone, Copy)]
struct Wish {
    since: Instant,
    /// Whether the command or the sentinel was stopped by SIGTTIN or SIGTTOU.
    is_certain: bool,
    is_command_stopped: bool,
    /// When to try again, if this process had no terminal to lend.
    retry_at: Option<Instant>,
}

impl Wish {
    fn new(is_certain: bool) -> Self {
        Self {
            since: Instant::now(),
            is_certain,
            is_command_stopped: false,
            retry_at: None,
        }
    }
}

/// What the terminal had to do with the end of a command.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct AtExit {
    pub(super) had_terminal: bool,
    /// Whether Ctrl-C was pressed, and [`JobControl::note_change`] has not reported it.
    pub(super) saw_ctrl_c: bool,
}

impl JobControl {
    /// Returns none if there is no terminal.
    pub(super) fn of(group: Group) -> Option<Self> {
        Some(Self {
            terminal: Terminal::open()?,
            group,
            sentinel: None,
            wish: None,
            has_forwarded_suspend: false,
        })
    }

    pub(super) fn start_sentinel(&mut self) -> io::Result<()> {
        self.sentinel = Some(Sentinel::start(self.group)?);
        Ok(())
    }

    /// The process group of this process.
    pub(super) const fn home(&self) -> Option<Pid> {
        self.terminal.home()
    }

    /// Notes that `signal` is forwarded to the command.
    pub(super) fn note_forwarded(&mut self, signal: Signal) {
        self.has_forwarded_suspend |= signal == Signal::TSTP;
        if signal == Signal::CONT
            && let Some(wish) = &mut self.wish
        {
            // The group must come to rest anew. An outer run must be told anew, because the same
            // SIGCONT may have continued that run's sentinel before its stop was seen. The wish is
            // kept, because SIGCONT reaches the members one by one, and so can discard the next
            // SIGTTIN, which the first of them has caused already.
            *wish = Wish::new(wish.is_certain);
        }
    }

    /// When to call [`Self::grant_if_settled`] next. `soon` is the time for a group that settles.
    pub(super) fn next_check(&self, soon: Instant) -> Option<Instant> {
        self.wish.map(|it| it.retry_at.unwrap_or(soon))
    }

    /// Handles that a child has stopped or ended. Returns true if that shows Ctrl-C.
    pub(super) fn note_change(&mut self, child: Pid, status: WaitStatus) -> bool {
        let is_command = child == self.group.leader();
        let is_sentinel = self.sentinel.as_ref().is_some_and(|it| it.pid() == child);
        let for_terminal = [Signal::TTIN, Signal::TTOU].map(Signal::as_raw);
        match status.stopping_signal() {
            Some(by) if for_terminal.contains(&by) && (is_command || is_sentinel) => {
                self.has_forwarded_suspend = false;
                let wish = self.wish();
                wish.is_certain = true;
                wish.is_command_stopped |= is_command;
            }
            Some(by) if is_command => self.suspended(by),
            None if is_sentinel => {
                self.sentinel = None;
                // Without a successor, only the command's own stop asks for the terminal.
                if sentinel::saw_ctrl_c(status) {
                    let _ = self.start_sentinel();
                    if self.terminal.is_lent() {
                        self.tell_outer(Message::CtrlC);
                        return true;
                    }
                }
            }
            _ => {}
        }
        false
    }

    fn wish(&mut self) -> &mut Wish {
        self.wish.get_or_insert_with(|| Wish::new(false))
    }

    /// Lends the terminal to a group that wants it, or else waits until it can.
    pub(super) fn grant_if_settled(&mut self, now: Instant) {
        let is_due = |wish: &mut Wish| now >= wish.since + SETTLING || self.group.is_at_rest();
        let Some(wish) = self.wish.take_if(is_due) else {
            return;
        };
        if !wish.is_certain && !self.has_stopped_with_child() {
            return;
        }
        if self.terminal.lend(self.group) {
            return self.group.send(Signal::CONT);
        }
        if wish.is_command_stopped {
            // SIGTTIN tells the process that controls the terminal, such as the shell, that this
            // job wants the terminal.
            return self.suspend(Signal::TTIN);
        }
        if self.terminal.is_lent() && !self.has_stopped_member() {
            // A nested run's request has crossed the loan, so there is nothing left to grant. A
            // stopped member would show that the shell has taken the terminal since the loan.
            return self.sentinel.iter().for_each(Sentinel::resume);
        }
        if wish.retry_at.is_none() {
            self.tell_outer(Message::WantsTerminal);
        }
        let retry_at = Some(now + RETRY_INTERVAL);
        self.wish = Some(Wish { retry_at, ..wish });
    }

    /// Whether a member other than the sentinel is stopped.
    fn has_stopped_member(&self) -> bool {
        let sentinel = self.sentinel.as_ref().map(Sentinel::pid);
        let mut members = self.group.running().into_iter();
        members.any(|(pid, it)| it.is_stopped && Some(pid) != sentinel)
    }

    /// Whether a member beside the command is stopped, but not the sentinel. A shell asks for the
    /// terminal by sending SIGTTIN itself, and one of another user may not signal the sentinel.
    fn has_stopped_with_child(&self) -> bool {
        let mut stopped = self.group.running();
        stopped.retain(|pid, it| it.is_stopped && *pid != self.group.leader());
        let is_sentinel_stopped = |it: &Sentinel| stopped.contains_key(&it.pid());
        !stopped.is_empty() && !self.sentinel.as_ref().is_none_or(is_sentinel_stopped)
    }

    /// Takes the terminal back, and ends the sentinel, because the command has `ended`.
    pub(super) fn finish(&mut self, ended: WaitStatus) -> AtExit {
        self.wish = None;
        let had_terminal = self.terminal.take_back();
        let status = match self.sentinel.take() {
            Some(sentinel) if had_terminal => sentinel.dismiss(),
            Some(sentinel) => {
                sentinel.kill();
                None
            }
            None => None,
        };
        let saw_ctrl_c = status.is_some_and(sentinel::saw_ctrl_c);
        // A prompt that reads the key itself then dies of a SIGINT of its own.
        if saw_ctrl_c || had_terminal && ended.terminating_signal() == Some(Signal::INT.as_raw()) {
            self.tell_outer(Message::CtrlC);
        }
        AtExit {
            had_terminal,
            saw_ctrl_c,
        }
    }

    fn tell_outer(&self, message: Message) {
        if let Some(home) = self.home() {
            sentinel::tell_outer(Group::led_by(home), message);
        }
    }

    /// Suspends the run with its command, unless only the command was meant.
    fn suspended(&mut self, by: i32) {
        let for_job = mem::take(&mut self.has_forwarded_suspend);
        let is_meant = by != Signal::STOP.as_raw() || self.terminal.is_lent() || for_job;
        if is_meant && self.wish.is_none() {
            self.suspend(Signal::STOP);
        } else {
            self.wish().is_command_stopped = true;
        }
    }

    /// Suspends the run by `signal`. Once it is continued, so is the command.
    fn suspend(&mut self, signal: Signal) {
        let was_lent = self.terminal.take_back();
        if !suspend_job(signal) && signal == Signal::TTIN {
            // No shell could continue the command, so it gets SIGHUP, which the kernel also sends
            // to the suspended processes of an orphaned group.
            self.group.send(Signal::HUP);
        }
        if was_lent {
            self.terminal.lend(self.group);
        }
        self.group.send(Signal::CONT);
    }
}
