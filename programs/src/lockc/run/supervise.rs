//! Supervises a command while its lock is held.
//!
//! The watchdog ends the command if the lock can no longer be renewed, or reaches its hold limit.
//! This process tells it how long the lock is safe, and kills the command itself if the watchdog
//! fails.

use std::ffi::OsString;
use std::future::pending;
use std::io;
use std::mem;
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitStatus};
use rustix::thread::{Timespec, nanosleep};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep_until};

use super::children::{exit, has_children, next_change};
use super::group::Group;
use super::interruptions::Interruptions;
use super::job::{Job, Origin, Reach};
use super::job_control::{AtExit, JobControl};
use super::killed::Killed;
use super::launch::launch;
use super::left::LeftBehind;
use super::options::Terms;
use super::process::{self, Process, Table};
use super::signals::Forwarded;
use super::stragglers::{Stragglers, Terminated};
use super::unix_session::{FORGET_EVERY, UnixSession};
use super::watchdog::{Moment, Report, Watchdog, WatchdogCommand};
use crate::death::SignalDeath;
use crate::exit::{Exit, complain};
use crate::platform;
use crate::signals::FATAL;
use lockservice::clerk::{LockGuard, LossReason};

/// The signals that reach the whole group even with `--single-child`. The lock of a suspended run
/// is not renewed, so none of its processes may work on.
const JOB_CONTROL: [Signal; 2] = [Signal::TSTP, Signal::CONT];

/// How often to check whether the last process of a command has ended.
const CHECK_EVERY: Duration = Duration::from_millis(5);

/// How many times per lease the watchdog is told how long the lock is safe: often, compared to four
/// renewals.
const REPORTS_IN_LEASE: u32 = 16;

/// How a command ended.
#[derive(Debug)]
pub(super) struct Ended {
    /// The exit code or signal.
    pub(super) exit: Exit,
    /// Why the command was ended early, if it was.
    pub(super) cut_short: Option<Cut>,
    /// The signal that has stopped the command, if one has, and how this process then dies of it.
    pub(super) stopped_by: Option<(Signal, SignalDeath)>,
    /// The processes that outlived the command, and were terminated.
    pub(super) terminated: Option<Terminated>,
    /// The processes that outlasted the grace period.
    pub(super) killed: Option<Killed>,
    /// The processes that have left its group, and continue without the lock.
    pub(super) left: LeftBehind,
}

/// Why a command was ended early.
#[derive(Debug, thiserror::Error)]
pub(super) enum Cut {
    #[error("the lock was lost: {0}")]
    Lost(LossReason),
    #[error("the lock was not renewed in time")]
    NotRenewed,
    #[error("the lock was held for longer than --at-most {}", humantime::format_duration(*.0))]
    HeldTooLong(Duration),
    #[error("cannot restart the watchdog: {0}")]
    NoWatchdog(io::Error),
}

/// Runs `command` with `environment` while `lock` is held. `is_job`: its success is recorded.
///
/// When it returns, also with an error, no process of the command's group is left. If the command
/// was cut short, neither is any of the groups that it has made.
///
/// # Errors
///
/// If the command cannot be started or supervised.
pub(super) async fn supervise(
    command: &[OsString],
    environment: &[(&str, String)],
    lock: &LockGuard,
    signals: &mut Forwarded,
    terms: Terms,
    is_job: bool,
) -> io::Result<Ended> {
    // Orphans of the command become children of this process, which reaps them. Otherwise the
    // orphans could remain zombies, and their process group would seem to be alive.
    platform::adopt_orphans()?;
    let has_inherited_children = has_children();
    let mut children = signal(SignalKind::child())?;
    let watchdog = Watchdog::start(terms.grace, Instant::from_std(lock.safe_until())).await?;
    let (group, gate) = launch(command, environment)?;
    let mut watch = Supervisor {
        lock,
        signals,
        terms,
        is_job,
        control: JobControl::of(group),
        has_seen_ctrl_c: false,
        suspects: Vec::new(),
        forget_at: Instant::now(),
        watchdog: Some(watchdog),
        reported_deadline: None,
        group,
        job: Job::new(Origin::of(group, lock.session(), has_inherited_children)),
        exit: None,
        stragglers: None,
        terminated: None,
        killed: Vec::new(),
        has_forwarded_term: false,
        interruptions: Interruptions::default(),
        stopped_by: None,
        cut_short: None,
        kill_at: None,
        has_killed: false,
    };
    watch.brief_watchdog();
    if let Some(Err(error)) = watch.control.as_mut().map(JobControl::start_sentinel) {
        let warning = format!("warning: a prompt or Ctrl-C may go unnoticed: {error}");
        complain("lockc", &warning);
    }
    // This process may have been paused beyond the lease, so the deadline is checked before the
    // command starts. From here on, the watchdog covers such a pause.
    watch.enforce();
    gate.open();
    loop {
        if let Some(ended) = watch.ended() {
            return Ok(ended);
        }
        watch.tell_time();
        let next = watch.next_check();
        tokio::select! {
            biased;
            why = lock.lost(), if watch.cut_short.is_none() => watch.handle_loss(why),
            report = next_report(&mut watch.watchdog) => watch.handle_report(report).await,
            signal = watch.signals.next() => watch.forward_signal(signal),
            _ = children.recv() => watch.check_children()?,
            () = sleep_until(next) => watch.enforce(),
        }
    }
}

async fn next_report(watchdog: &mut Option<Watchdog>) -> Report {
    match watchdog {
        Some(watchdog) => watchdog.report().await,
        None => pending().await,
    }
}

#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
struct Supervisor<'a> {
    lock: &'a LockGuard,
    signals: &'a mut Forwarded,
    terms: Terms,
    is_job: bool,
    /// None without a terminal.
    control: Option<JobControl>,
    /// Whether Ctrl-C has reached the job while it had the terminal.
    has_seen_ctrl_c: bool,
    /// The job's sessions at a signal that may only reload the command. Each ends if the command
    /// is interrupted by that time.
    suspects: Vec<(UnixSession, Instant)>,
    /// When to look for empty sessions next.
    forget_at: Instant,
    watchdog: Option<Watchdog>,
    /// Until when the lock is safe, as the watchdog was last told, and when it was told.
    reported_deadline: Option<(Instant, Instant)>,
    group: Group,
    job: Job,
    /// How the command has ended, if it has. Other processes of its group may not have.
    exit: Option<Exit>,
    /// The rest of the command's group, from the command's exit until the watchdog is told to end
    /// the group.
    stragglers: Option<Stragglers>,
    terminated: Option<Terminated>,
    /// The reaped processes that have died of SIGKILL since `kill_at`.
    killed: Vec<(Pid, Process)>,
    /// Whether this process has got SIGTERM, and so the command has too.
    has_forwarded_term: bool,
    interruptions: Interruptions,
    /// The signal that has stopped the command. It is decided at the command's exit.
    stopped_by: Option<Signal>,
    cut_short: Option<Cut>,
    /// When the rest of the group is killed, if it must end.
    kill_at: Option<Instant>,
    /// Whether the supervisor has killed the job, and has named the processes that it cannot kill.
    has_killed: bool,
}

impl Supervisor<'_> {
    /// Returns how the command ended, once its job has.
    fn ended(&mut self) -> Option<Ended> {
        let exit = self.exit?;
        if !self.job.has_ended() {
            return None;
        }
        let reports = self.watchdog.as_mut().map(Watchdog::pending_reports);
        let mut reports = reports.unwrap_or_default();
        reports.extend((Instant::now() >= self.deadline()).then_some(Report::Ends));
        for &report in &reports {
            self.note_report(report);
        }
        if !reports.is_empty() && !self.job.has_ended() {
            return None;
        }
        if let Some(watchdog) = self.watchdog.take() {
            watchdog.tell(WatchdogCommand::LetGo);
        }
        let killed = self.take_killed();
        Some(Ended {
            exit,
            killed,
            cut_short: self.cut_short.take(),
            stopped_by: self.stopped_by.map(|it| (it, self.death_by(it))),
            terminated: self.terminated.take(),
            left: LeftBehind::find(),
        })
    }

    /// Ctrl-C was meant for the shell's whole job, also if it has reached only the command's group.
    const fn death_by(&self, signal: Signal) -> SignalDeath {
        if self.has_seen_ctrl_c && signal.as_raw() == Signal::INT.as_raw() {
            SignalDeath::with_group(signal.as_raw())
        } else {
            SignalDeath::of_this_process(signal.as_raw())
        }
    }

    /// Reaps the rest of a job that has ended, and returns the processes that were killed. A run
    /// that was cut short reports its cause instead.
    fn take_killed(&mut self) -> Option<Killed> {
        self.check_children().ok()?;
        (self.cut_short.is_none() && !self.killed.is_empty()).then(|| Killed {
            processes: mem::take(&mut self.killed),
            grace: self.terms.grace,
        })
    }

    /// The moment at which the group must be gone, unless the lock is renewed.
    fn deadline(&self) -> Instant {
        Instant::from_std(self.lock.safe_until()) - self.terms.kernel_margin()
    }

    /// Why the deadline was not postponed.
    fn deadline_cause(&self) -> Cut {
        match self.terms.at_most {
            Some(time) if self.lock.ends_by_hold_limit() => Cut::HeldTooLong(time),
            _ => Cut::NotRenewed,
        }
    }

    /// When to check again if nothing happens before.
    fn next_check(&self) -> Instant {
        let soon = Instant::now() + CHECK_EVERY;
        if self.kill_at.is_some() || self.exit.is_some() {
            return soon;
        }
        let pause = self.terms.lease / REPORTS_IN_LEASE;
        let next_report = self
            .reported_deadline
            .map_or_else(Instant::now, |(_, at)| at + pause);
        let next = next_report.min(self.deadline());
        let for_terminal = self.control.as_ref().and_then(|it| it.next_check(soon));
        let others = [self.next_forgetting(), for_terminal].into_iter().flatten();
        others.fold(next, Instant::min)
    }

    fn next_forgetting(&self) -> Option<Instant> {
        let has_sessions = !self.job.sessions().is_empty() || !self.suspects.is_empty();
        has_sessions.then_some(self.forget_at)
    }

    fn forget_empty_sessions(&mut self, now: Instant) {
        self.forget_at = now + FORGET_EVERY;
        let Some(occupied) = process::sessions() else {
            return;
        };
        self.job.forget_empty_sessions(&occupied);
        self.suspects
            .retain(|(it, until)| now <= *until && occupied.contains(&it.number()));
    }

    /// Tells the watchdog how long the lock is safe.
    fn tell_time(&mut self) {
        // The watchdog's clock is read first. If the thread is paused between the two reads, the
        // reported deadline is then too early, never too late.
        let moment = Moment::now();
        let now = Instant::now();
        let until = self.deadline();
        if self
            .reported_deadline
            .is_some_and(|(reported, _)| reported == until)
        {
            self.reported_deadline = Some((until, now));
            return;
        }
        if let Some(watchdog) = &self.watchdog {
            let left = until.saturating_duration_since(now);
            watchdog.tell(WatchdogCommand::Until(moment.after(left)));
            self.reported_deadline = Some((until, now));
        }
    }

    /// Tells a new watchdog which group to watch, and until when.
    fn brief_watchdog(&mut self) {
        self.reported_deadline = None;
        self.tell_time();
        if let Some(home) = self.control.as_ref().and_then(JobControl::home) {
            self.tell(WatchdogCommand::Home(home));
        }
        self.tell(WatchdogCommand::Hold(self.job.origin()));
        for &pid in self.job.asked() {
            self.tell(WatchdogCommand::Asked(pid));
        }
        self.tell_sessions();
    }

    fn tell_sessions(&self) {
        for &session in self.job.sessions() {
            self.tell(WatchdogCommand::Session(session));
        }
    }

    /// Spares these processes a second SIGTERM at the command's exit, also under a later watchdog.
    fn note_asked(&mut self, processes: impl IntoIterator<Item = Pid>) {
        for pid in processes {
            self.job.note_asked(pid);
            self.tell(WatchdogCommand::Asked(pid));
        }
    }

    fn tell(&self, command: WatchdogCommand) {
        if let Some(watchdog) = &self.watchdog {
            watchdog.tell(command);
        }
    }

    /// Ends the command. The first reason counts.
    fn cut(&mut self, why: Cut) {
        if self.cut_short.is_none() {
            self.cut_short = Some(why);
            self.tell(WatchdogCommand::Cut);
        }
        self.end(Reach::AllGroups);
    }

    /// Lets the watchdog end the rest of the job. The first reach counts.
    fn end(&mut self, reach: Reach) {
        if self.kill_at.is_none() {
            self.kill_at = Some(Instant::now() + self.terms.grace);
            self.stragglers = None;
            self.tell(WatchdogCommand::End(reach));
            self.job.extend(reach);
        }
    }

    fn handle_loss(&mut self, reason: LossReason) {
        match reason {
            LossReason::HeldTooLong => self.cut(self.deadline_cause()),
            reason => self.cut(Cut::Lost(reason)),
        }
    }

    async fn handle_report(&mut self, report: Report) {
        match report {
            Report::Gone => self.replace_watchdog().await,
            report => self.note_report(report),
        }
    }

    fn note_report(&mut self, report: Report) {
        match report {
            Report::Ends => self.cut(self.deadline_cause()),
            Report::Session(session) => self.job.note_session(session),
            Report::Gone => {}
        }
    }

    /// Starts another watchdog, unless the last one was already ending the group.
    async fn replace_watchdog(&mut self) {
        self.watchdog = None;
        if self.kill_at.is_some() {
            return self.job.kill();
        }
        match Watchdog::start(self.terms.grace, self.deadline()).await {
            Ok(watchdog) => {
                self.watchdog = Some(watchdog);
                self.brief_watchdog();
            }
            Err(error) => {
                self.cut(Cut::NoWatchdog(error));
                self.job.kill();
            }
        }
    }

    /// Does what is due. That includes killing the job when it must be gone, in case the watchdog
    /// has not.
    fn enforce(&mut self) {
        let now = Instant::now();
        if now >= self.deadline() {
            self.cut(self.deadline_cause());
            self.kill();
        } else if self.kill_at.is_some_and(|kill_at| now >= kill_at) {
            self.kill();
        } else if let Some(stragglers) = &mut self.stragglers {
            let mut asked = Vec::new();
            if stragglers.must_end(now, &mut self.terminated, &mut asked) {
                self.end(Reach::OwnGroup);
            }
            self.note_asked(asked);
        }
        if self.next_forgetting().is_some_and(|at| now >= at) {
            self.forget_empty_sessions(now);
        }
        if let Some(control) = &mut self.control {
            control.grant_if_settled(now);
        }
    }

    /// Kills the job. Reports once which processes it may not signal, and so must wait for, perhaps
    /// for ever.
    fn kill(&mut self) {
        self.job.kill();
        if mem::replace(&mut self.has_killed, true) {
            return;
        }
        let unkillable = self.job.unkillable();
        if !unkillable.is_empty() {
            let names = process::names(&unkillable);
            let message = format!("waiting for processes that it may not signal: {names}");
            complain("lockc", &message);
        }
    }

    fn check_children(&mut self) -> io::Result<()> {
        // The name of a process can be read only until the process is reaped.
        let mut overdue = Table::new();
        if self.kill_at.is_some_and(|at| Instant::now() >= at) {
            overdue.extend(self.job.list());
        }
        while let Some((child, status)) = next_change()? {
            if status.terminating_signal() == Some(Signal::KILL.as_raw()) {
                self.killed.extend(overdue.remove_entry(&child));
            }
            let control = self.control.as_mut();
            if control.is_some_and(|it| it.note_change(child, status)) {
                self.note_ctrl_c();
            }
            if child == self.group.leader() && !status.stopped() {
                self.has_ended(status);
            }
        }
        Ok(())
    }

    /// Only a job's record depends on the key. Any other command decides alone what it means.
    fn note_ctrl_c(&mut self) {
        if self.is_job {
            self.has_seen_ctrl_c = true;
            self.interruptions.note(Signal::INT, Instant::now());
        }
    }

    fn has_ended(&mut self, status: WaitStatus) {
        let at_exit = self.control.as_mut().map(|it| it.finish(status));
        let AtExit {
            had_terminal,
            saw_ctrl_c,
        } = at_exit.unwrap_or_default();
        self.exit = Some(exit(status, had_terminal));
        let has_failed = status.exit_status() != Some(0);
        if saw_ctrl_c {
            self.note_ctrl_c();
        }
        let now = Instant::now();
        // A signal that arrives together with the command's end may be the cause of that.
        for signal in self.signals.pending() {
            self.interruptions.note(signal, now);
        }
        let verdict = self
            .interruptions
            .verdict(has_failed, now, self.terms.grace);
        self.stopped_by = verdict.stopped_by;
        // An interactive job may have gone on long after the key, and its caller then goes on too.
        self.has_seen_ctrl_c &= verdict.was_asked;
        if self.kill_at.is_some() {
            return;
        }
        if verdict.was_asked || status.signaled() {
            for &(session, _) in self.suspects.iter().filter(|(_, until)| now <= *until) {
                self.job.note_session(session);
            }
            self.job.extend(Reach::AllGroups);
            self.job.find_groups();
            self.tell_sessions();
            if !self.job.has_ended() {
                // If the user's signal or key press has already reached the command's own group,
                // the processes of that group are not reported as terminated.
                let is_told = (verdict.was_asked && !self.terms.is_single_child) || had_terminal;
                let untold = |group| !is_told || group != self.group;
                self.terminated = Terminated::of(self.job.processes(untold));
                self.end(Reach::AllGroups);
            }
        } else {
            let stragglers = Stragglers::of(self.group, now, self.terms.grace);
            self.stragglers = Some(stragglers);
        }
    }

    fn forward_signal(&mut self, signal: Signal) {
        self.interruptions.note(signal, Instant::now());
        // The signal may end the processes by which the job's sessions are recognised.
        if [Signal::TERM, Signal::INT].contains(&signal) {
            self.job.search();
            self.tell_sessions();
        } else if FATAL.contains(&signal) {
            let now = Instant::now();
            let found = self.job.current_sessions().into_iter();
            self.suspects
                .extend(found.map(|it| (it, now + self.terms.grace)));
        }
        if signal == Signal::TERM && !mem::replace(&mut self.has_forwarded_term, true) {
            return self.forward_first_term();
        }
        if let Some(control) = &mut self.control {
            control.note_forwarded(signal);
        }
        if self.terms.is_single_child && self.exit.is_none() && !JOB_CONTROL.contains(&signal) {
            self.group.send_to_leader(signal);
        } else {
            self.job.send_to_own_group(signal);
        }
    }

    /// Passes SIGTERM on to the processes that have not got one. A repeated SIGTERM is deliberate,
    /// and is forwarded like any other signal.
    fn forward_first_term(&mut self) {
        if self.kill_at.is_some() || self.exit.is_some() {
            return self.end(Reach::OwnGroup);
        }
        if self.terms.is_single_child {
            // The command is not noted as asked, because that would spare its descendants the
            // SIGTERM that ends the group, which is their first.
            return self.group.send_to_leader(Signal::TERM);
        }
        // Without `/proc`, the leader stands for its group.
        self.note_asked([self.group.leader()]);
        self.note_asked(self.group.running().into_keys());
        if self.terms.is_nested {
            self.tell(WatchdogCommand::AskedByOuter);
        }
        self.job.send_to_own_group(Signal::TERM);
    }
}

impl Drop for Supervisor<'_> {
    fn drop(&mut self) {
        if self.exit.is_none() {
            self.job.extend(Reach::AllGroups);
        }
        while !self.job.has_ended() {
            self.job.kill();
            while let Ok(Some(_)) = next_change() {}
            let pause = Timespec::try_from(CHECK_EVERY).unwrap_or_default();
            let _ = nanosleep(&pause);
        }
    }
}
