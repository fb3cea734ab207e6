//! Job control at a terminal: lends the terminal to a command that wants it, suspends the run with
//! its command, and notices Ctrl-C.
//!
//! The kernel answers a read from the background with SIGTTIN to the reader's whole group, which
//! stops the command, the [`Sentinel`], or both. The group is continued only once it has come to
//! rest: runuser(1) stops itself when it has seen its child stop, and would miss an earlier SIGCONT.

use std::io;
use std::mem;
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitStatus};
use tokio::time::Instant;

use super::group::Group;
use super::sentinel::{self, Sentinel};
use super::signals::suspend_job;
use super::terminal::Terminal;

/// How long to wait for a group to come to rest, in case a member ignores the signal and works on.
const SETTLING: Duration = Duration::from_millis(500);

/// The terminal of a run, and what the command's group has asked of it.
#[derive(Debug)]
pub(super) struct JobControl {
    terminal: Terminal,
    group: Group,
    sentinel: Option<Sentinel>,
    /// Since when the group is stopped because it wants the terminal.
    wanted_since: Option<Instant>,
    /// Whether SIGTSTP, which a terminal sends at Ctrl-Z, was forwarded to the command.
    has_forwarded_suspend: bool,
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
            wanted_since: None,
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

    pub(super) const fn note_forwarded_suspend(&mut self) {
        self.has_forwarded_suspend = true;
    }

    /// Whether [`Self::grant_if_settled`] has something to do.
    pub(super) const fn is_wanted(&self) -> bool {
        self.wanted_since.is_some()
    }

    /// Handles that a child has stopped or ended. Returns true if that shows Ctrl-C.
    pub(super) fn note_change(&mut self, child: Pid, status: WaitStatus) -> bool {
        let is_command = child == self.group.leader();
        let is_sentinel = self.sentinel.as_ref().is_some_and(|it| it.pid() == child);
        let for_terminal = [Signal::TTIN, Signal::TTOU].map(Signal::as_raw);
        match status.stopping_signal() {
            Some(by) if for_terminal.contains(&by) && (is_command || is_sentinel) => {
                self.has_forwarded_suspend = false;
                self.wanted_since.get_or_insert_with(Instant::now);
            }
            Some(by) if is_command => self.suspended(by),
            None if is_sentinel => {
                self.sentinel = None;
                // Without a successor, only the command's own stop asks for the terminal.
                if sentinel::saw_ctrl_c(status) {
                    let _ = self.start_sentinel();
                    if self.terminal.is_lent() {
                        self.pass_ctrl_c_on();
                        return true;
                    }
                }
            }
            _ => {}
        }
        false
    }

    /// Lends the terminal to a group that wants it, or else suspends the run until it can.
    pub(super) fn grant_if_settled(&mut self, now: Instant) {
        let is_due = |since: &mut Instant| now >= *since + SETTLING || self.group.is_at_rest();
        if self.wanted_since.take_if(is_due).is_none() {
            return;
        }
        if self.terminal.lend(self.group) {
            return self.group.send(Signal::CONT);
        }
        // SIGTTIN tells the process that controls the terminal, such as the shell, that this job
        // wants the terminal.
        self.suspend(Signal::TTIN);
    }

    /// Takes the terminal back, and ends the sentinel, because the command has ended.
    pub(super) fn finish(&mut self) -> AtExit {
        self.wanted_since = None;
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
        if saw_ctrl_c {
            self.pass_ctrl_c_on();
        }
        AtExit {
            had_terminal,
            saw_ctrl_c,
        }
    }

    fn pass_ctrl_c_on(&self) {
        if let Some(home) = self.home() {
            sentinel::tell_outer(Group::led_by(home));
        }
    }

    /// Suspends the run with its command, unless only the command was meant.
    fn suspended(&mut self, by: i32) {
        let for_job = mem::take(&mut self.has_forwarded_suspend);
        let is_meant = by != Signal::STOP.as_raw() || self.terminal.is_lent() || for_job;
        if is_meant && !self.is_wanted() {
            self.suspend(Signal::STOP);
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
