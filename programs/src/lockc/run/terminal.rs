//! Lends the terminal to the command, which has a process group of its own.
//!
//! The kernel stops a process that reads from the terminal, or configures it, outside the
//! foreground group. If that happens to the command while this process is in the foreground, it
//! lends the terminal to the command's group. Not before, because others in a pipeline may want it.

use std::fs::{File, OpenOptions};
use std::io;

use nix::sys::signal::{SigSet, SigmaskHow, Signal as TtySignal};
use rustix::process::Pid;
use rustix::termios::{tcgetpgrp, tcsetpgrp};

use super::group::Group;
use super::job::Job;
use crate::platform;

/// The terminal of this process. Dropping it takes the terminal back.
#[derive(Debug)]
pub(super) struct Terminal {
    tty: File,
    /// The group of this process. If it is unknown, the terminal could not be taken back.
    home: Option<Pid>,
    is_lent: bool,
}

impl Terminal {
    /// Returns none if there is no terminal.
    pub(super) fn open() -> Option<Self> {
        Some(Self {
            tty: open().ok()?,
            home: platform::process_group(None),
            is_lent: false,
        })
    }

    /// Lends the terminal to `group` if this process is in the foreground. Returns whether it did.
    pub(super) fn lend(&mut self, group: Group) -> bool {
        if self.home.is_some_and(|it| tcgetpgrp(&self.tty) == Ok(it)) {
            self.is_lent = tcsetpgrp(&self.tty, group.leader()).is_ok();
            return self.is_lent;
        }
        false
    }

    pub(super) const fn home(&self) -> Option<Pid> {
        self.home
    }

    pub(super) const fn is_lent(&self) -> bool {
        self.is_lent
    }

    /// Takes the terminal back. Returns whether it was lent.
    pub(super) fn take_back(&mut self) -> bool {
        let was_lent = std::mem::take(&mut self.is_lent);
        if was_lent && let Some(home) = self.home {
            // This process is in the background, so `tcsetpgrp` would stop it with SIGTTOU unless
            // that signal is blocked.
            let blocked = SigSet::from(TtySignal::SIGTTOU).thread_swap_mask(SigmaskHow::SIG_BLOCK);
            // An error means that the terminal is gone.
            let _ = tcsetpgrp(&self.tty, home);
            if let Ok(before) = blocked {
                let _ = before.thread_set_mask();
            }
        }
        was_lent
    }
}

/// Gives the terminal to the group `home` if `job` has it. The caller must have blocked SIGTTOU.
pub(super) fn give_back(job: &Job, home: Pid) {
    let Ok(tty) = open() else { return };
    if tcgetpgrp(&tty).is_ok_and(|leader| job.has(Group::led_by(leader))) {
        // An error means that the process group `home` is gone.
        let _ = tcsetpgrp(&tty, home);
    }
}

fn open() -> io::Result<File> {
    OpenOptions::new().read(true).write(true).open("/dev/tty")
}

impl Drop for Terminal {
    fn drop(&mut self) {
        self.take_back();
    }
}
