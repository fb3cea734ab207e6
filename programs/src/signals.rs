//! Catches signals: any list of them, and those that ask a program to stop.

use std::fmt;
use std::future::poll_fn;
use std::io;
use std::task::Poll;

use nix::sys::signal::{SigSet, Signal as NixSignal};
use rustix::process::Signal;
use tokio::signal::unix::{self, SignalKind, signal};

use super::platform;

/// The signals that people send to a program, and that end it unless it catches them.
pub(super) const FATAL: [Signal; 6] = [
    Signal::TERM,
    Signal::INT,
    Signal::HUP,
    Signal::QUIT,
    Signal::USR1,
    Signal::USR2,
];

/// Keeps the calling thread from handling the [`FATAL`] signals. The main thread then has run a
/// signal's handler before it sees any effect of that signal, such as the end of a child.
pub(super) fn leave_to_main_thread() {
    let known = FATAL
        .iter()
        .filter_map(|it| NixSignal::try_from(it.as_raw()).ok());
    let _ = known.collect::<SigSet>().thread_block();
}

/// Receives signals to this process. Once caught, a signal no longer has its default effect.
pub(super) struct Signals(Vec<(Signal, unix::Signal)>);

impl Signals {
    pub(super) fn catch(signals: impl IntoIterator<Item = Signal>) -> io::Result<Self> {
        let catch = |number: Signal| Ok((number, signal(SignalKind::from_raw(number.as_raw()))?));
        let caught = signals.into_iter().map(catch);
        caught.collect::<io::Result<_>>().map(Self)
    }

    /// Waits for the next signal.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub(super) async fn next(&mut self) -> Signal {
        poll_fn(|context| {
            let caught = self.0.iter_mut().find_map(|(number, signal)| {
                signal.poll_recv(context).is_ready().then_some(*number)
            });
            caught.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}

/// A signal that asks a program to stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct StopSignal(Signal);

impl StopSignal {
    pub(super) const fn number(self) -> i32 {
        self.0.as_raw()
    }
}

impl fmt::Display for StopSignal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Signal::TERM => f.write_str("SIGTERM"),
            Signal::INT => f.write_str("SIGINT"),
            other => write!(f, "signal {}", other.as_raw()),
        }
    }
}

/// Receives the signals that ask a program to stop.
pub(super) struct StopSignals(Signals);

impl StopSignals {
    /// Catches SIGTERM and SIGINT.
    pub(super) fn catch() -> io::Result<Self> {
        Self::of(&[Signal::TERM, Signal::INT])
    }

    /// Catches SIGHUP as well.
    pub(super) fn catch_with_hang_up() -> io::Result<Self> {
        Self::of(&[Signal::TERM, Signal::INT, Signal::HUP])
    }

    /// Catches all [`FATAL`] signals, for a program that must clean up.
    pub(super) fn catch_all() -> io::Result<Self> {
        Self::of(&FATAL)
    }

    /// Leaves out SIGHUP if the program was started to ignore it, as by nohup(1).
    fn of(signals: &[Signal]) -> io::Result<Self> {
        let is_ignored = |signal| platform::not_ignored(&[signal]).is_ok_and(|it| it.is_empty());
        let is_caught = |&signal: &Signal| signal != Signal::HUP || !is_ignored(signal);
        Signals::catch(signals.iter().copied().filter(is_caught)).map(Self)
    }

    /// Waits for the next signal.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub(super) async fn next(&mut self) -> StopSignal {
        StopSignal(self.0.next().await)
    }
}
