//! The process of the watchdog.
//!
//! It must survive what it guards against. So it blocks all signals that can be blocked, has a
//! process group of its own, and only waits for commands and for the deadline.

use std::ffi::CString;
use std::fmt::Display;
use std::io::{self, Write as _};
use std::os::fd::AsFd;
use std::time::Duration;

use clap::Parser;
use nix::sys::signal::SigSet;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::process::Pid;

use super::countdown::{Countdown, Due};
use super::terminal;
use super::{Job, Moment, PROGRAM, Reach, UnixSession, WatchdogCommand};
use crate::exit::Exit;
use crate::lockc::run::process;
use crate::lockc::run::unix_session::FORGET_EVERY;
use crate::{options, platform};

/// Reports that the watchdog has blocked its signals, and has set its name.
pub(super) const READY: &str = "ready";
/// Reports that the deadline is near, and the group was asked to end.
pub(super) const ENDS: &str = "ends";

/// The capacity of a pipe.
const PIPE_BYTES: usize = 64 * 1024;

/// How often to check whether a group that was asked to end is gone.
const CHECK_EVERY: Duration = Duration::from_millis(10);

/// How often to read the clock without an alarm, as the timeout of `poll` stops during a suspend.
const READ_CLOCK_EVERY: Duration = Duration::from_millis(100);

/// The arguments of a watchdog.
#[derive(Debug, Parser)]
#[command(name = PROGRAM)]
pub(in crate::lockc::run) struct Grace {
    /// How long the command may take to end
    #[arg(value_parser = options::duration)]
    grace: Duration,
}

/// Runs the watchdog: reads commands from stdin, and reports on stdout, a line for each.
pub(in crate::lockc::run) fn watch(Grace { grace }: Grace) -> Exit {
    let mut watch = WatchdogLoop {
        countdown: Countdown::new(grace),
        grace,
        job: None,
        forget_at: Moment::START,
        home: None,
        is_connected: true,
        unread: Vec::new(),
    };
    if watch.run().is_ok() {
        return Exit::Yes;
    }
    if let Some(mut job) = watch.job {
        job.extend(Reach::AllGroups);
        job.kill();
    }
    Exit::Internal
}

/// What the watchdog does next.
enum Next {
    /// Wait for commands.
    Wait,
    /// Wait for commands, until this moment.
    WaitUntil(Moment),
    /// End: nothing is left to do.
    End,
}

struct WatchdogLoop {
    countdown: Countdown,
    grace: Duration,
    job: Option<Job>,
    /// When to look for empty sessions next.
    forget_at: Moment,
    /// The group that the terminal is given back to.
    home: Option<Pid>,
    /// Whether the pipe is open at the other end.
    is_connected: bool,
    /// The beginning of the next command.
    unread: Vec<u8>,
}

impl WatchdogLoop {
    fn run(&mut self) -> io::Result<()> {
        SigSet::all().thread_block()?;
        // The watchdog changes its process name, so that `killall lockc` does not kill it. An outer
        // run recognises a nested one by that name, so it is set before the command can start.
        platform::set_process_name(&CString::new(PROGRAM)?);
        report(READY)?;
        loop {
            let until = match self.act()? {
                Next::Wait => None,
                Next::WaitUntil(moment) => Some(moment),
                Next::End => return Ok(()),
            };
            if wait(until, self.is_connected)? {
                self.read_commands()?;
            }
        }
    }

    /// Does what is due, and returns what to do next.
    fn act(&mut self) -> io::Result<Next> {
        let now = Moment::now();
        if !self.is_connected {
            self.cut(now, false);
        }
        let Some(job) = &mut self.job else {
            return Ok(if self.is_connected {
                Next::Wait
            } else {
                Next::End
            });
        };
        let due = self.countdown.due(now);
        if matches!(due, Due::Nothing(_)) && now >= self.forget_at && !job.sessions().is_empty() {
            if let Some(occupied) = process::sessions() {
                job.forget_empty_sessions(&occupied);
            }
            self.forget_at = now.after(FORGET_EVERY);
        }
        Ok(match due {
            Due::Terminate => {
                // The report precedes the signal, so that `lockc run` already knows the reason when
                // it finds the group gone.
                report(ENDS)?;
                self.cut(now, self.countdown.is_announced(now));
                Next::WaitUntil(now)
            }
            Due::Kill => {
                job.kill();
                Next::End
            }
            Due::Nothing(kill_at) if self.countdown.is_over() => {
                let has_time = || Moment::now() < kill_at;
                if job.has_ended_while(has_time) {
                    return Ok(Next::End);
                }
                if now.after(self.grace / 2) >= kill_at {
                    job.ask_orphans(has_time);
                }
                Next::WaitUntil(kill_at.min(now.after(CHECK_EVERY)))
            }
            Due::Nothing(before) if job.sessions().is_empty() => Next::WaitUntil(before),
            Due::Nothing(before) => Next::WaitUntil(before.min(self.forget_at)),
        })
    }

    /// Tells the job that its lock ends. If the grace period has begun already, neither the time of
    /// the kill nor the set of process groups changes.
    fn cut(&mut self, now: Moment, is_announced: bool) {
        let Some(job) = &mut self.job else {
            return;
        };
        if self.countdown.end(now) {
            job.extend(Reach::AllGroups);
        }
        job.cut(is_announced, report_sessions);
    }

    /// Reads all pending commands, so that the watchdog does not act on an outdated one.
    fn read_commands(&mut self) -> io::Result<()> {
        let mut bytes = vec![0; PIPE_BYTES];
        let length = rustix::io::read(io::stdin(), &mut bytes)?;
        self.is_connected = length > 0;
        if !self.is_connected {
            self.give_terminal_back();
        }
        self.unread.extend_from_slice(&bytes[..length]);
        while let Some(end) = self.unread.iter().position(|byte| *byte == b'\n') {
            let line: Vec<u8> = self.unread.drain(..=end).collect();
            let line = str::from_utf8(&line[..end]).map_err(io::Error::other)?;
            self.execute(line.parse().map_err(io::Error::other)?);
        }
        Ok(())
    }

    /// Gives the terminal back to the shell, because `lockc run` no longer can.
    fn give_terminal_back(&mut self) {
        if let (Some(job), Some(home)) = (&mut self.job, self.home) {
            if !self.countdown.is_over() {
                job.extend(Reach::AllGroups);
                job.find_groups();
            }
            terminal::give_back(job, home);
        }
    }

    fn execute(&mut self, command: WatchdogCommand) {
        match command {
            WatchdogCommand::Hold(origin) => self.job = Some(Job::new(origin)),
            WatchdogCommand::Home(home) => self.home = Some(home),
            WatchdogCommand::Until(until) => self.countdown.postpone(until),
            WatchdogCommand::Asked(pid) => {
                if let Some(job) = &mut self.job {
                    job.note_asked(pid);
                }
            }
            WatchdogCommand::Session(session) => {
                if let Some(job) = &mut self.job {
                    job.note_session(session);
                }
            }
            WatchdogCommand::End(reach) => {
                if let Some(job) = &mut self.job
                    && self.countdown.end(Moment::now())
                {
                    job.terminate(reach, report_sessions);
                }
            }
            WatchdogCommand::Cut => self.cut(Moment::now(), false),
            WatchdogCommand::AskedByOuter => self.countdown.note_asked_by_outer(Moment::now()),
            WatchdogCommand::LetGo => self.job = None,
        }
    }
}

/// `lockc run` must wait for these sessions, and cannot find them once their parents have ended.
fn report_sessions(sessions: &[UnixSession]) {
    for session in sessions {
        // The job must be ended in any case.
        let _ = report(session);
    }
}

fn report(what: impl Display) -> io::Result<()> {
    let mut stdout = io::stdout();
    match writeln!(stdout, "{what}").and_then(|()| stdout.flush()) {
        // A broken pipe means that `lockc run` is gone, which the watchdog also learns from the end
        // of stdin.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        reported => reported,
    }
}

/// Waits for commands if any may come, at most `until` a moment. Returns whether there are some.
fn wait(until: Option<Moment>, may_read: bool) -> io::Result<bool> {
    let alarm = until.and_then(|Moment(at)| platform::alarm(at));
    let timeout = until.filter(|_| alarm.is_none()).map(|Moment(at)| {
        let left = at.saturating_sub(platform::since_boot());
        Timespec::try_from(left.min(READ_CLOCK_EVERY)).unwrap_or_default()
    });
    let stdin = io::stdin();
    let sources = [
        may_read.then(|| stdin.as_fd()),
        alarm.as_ref().map(AsFd::as_fd),
    ];
    let readable = |source| PollFd::new(source, PollFlags::IN);
    let mut watched: Vec<_> = sources.iter().flatten().map(readable).collect();
    match poll(&mut watched, timeout.as_ref()) {
        Ok(_) => Ok(may_read && !watched[0].revents().is_empty()),
        // With all signals blocked, `EINTR` means that the watchdog was stopped and continued.
        Err(Errno::INTR) => Ok(false),
        Err(error) => Err(error.into()),
    }
}
