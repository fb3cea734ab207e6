//! Gives processes a fraction of a core each, by SIGSTOP and SIGCONT. That needs no root, and has
//! finer steps than a control group's quota.

use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use crate::process::ScheduleMeter;

/// The time between two decisions. A process that has run for one step then pauses for
/// `slowdown` steps, which must stay well below the servers' timeouts.
const STEP: Duration = Duration::from_millis(2);

/// Slows processes down until it is dropped.
pub(super) struct DutyCycle {
    running: Option<(SyncSender<()>, JoinHandle<()>)>,
}

impl DutyCycle {
    /// Lets each process use one core for `1 / slowdown` of the time.
    pub(super) fn start(pids: &[u32], slowdown: u32) -> Self {
        let mut shares: Vec<_> = pids.iter().copied().map(Share::new).collect();
        let (stop, stopped) = sync_channel(0);
        let thread = thread::spawn(move || {
            let mut last_step = Instant::now();
            while stopped.recv_timeout(STEP) == Err(RecvTimeoutError::Timeout) {
                let now = Instant::now();
                let earned = (now - last_step) / slowdown;
                last_step = now;
                for share in &mut shares {
                    share.step(earned);
                }
            }
        });
        Self {
            running: Some((stop, thread)),
        }
    }
}

impl Drop for DutyCycle {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.running.take() {
            drop(stop);
            thread.join().expect("the processes still run");
        }
    }
}

/// The CPU time of one process, as a token bucket.
struct Share {
    pid: Pid,
    meter: ScheduleMeter,
    /// How much CPU time the process may have used by now.
    allowed: Duration,
    is_stopped: bool,
}

impl Share {
    fn new(pid: u32) -> Self {
        let id = i32::try_from(pid).ok().and_then(Pid::from_raw);
        Self {
            pid: id.expect("a process id"),
            meter: ScheduleMeter::start(pid),
            allowed: Duration::ZERO,
            is_stopped: false,
        }
    }

    fn step(&mut self, earned: Duration) {
        let used = self.meter.read().running;
        // An idle process saves up one step at most, because a real core cannot make up for the
        // time that it was idle.
        self.allowed = (self.allowed + earned).min(used + STEP);
        self.set_stopped(used > self.allowed);
    }

    fn set_stopped(&mut self, is_stopped: bool) {
        if std::mem::replace(&mut self.is_stopped, is_stopped) != is_stopped {
            let signal = if is_stopped {
                Signal::STOP
            } else {
                Signal::CONT
            };
            // A process that has exited fails the run elsewhere.
            let _ = kill_process(self.pid, signal);
        }
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.set_stopped(false);
    }
}
