//! Catches signals: any list of them, and those that ask a program to stop.

use std::fmt;
use std::future::poll_fn;
use std::io;
use std::task::Poll;

use rustix::process::Signal;
use tokio::signal::unix::{self, SignalKind, signal};

use super::exit::Exit;
use super::platform;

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
    /// The exit code of an interrupted program, by the convention of shells.
    pub(super) fn exit(self) -> Exit {
        Exit::Code(u8::try_from(128 + self.0.as_raw()).unwrap_or(u8::MAX))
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
        Self::catch_with([])
    }

    /// Catches SIGHUP as well, unless the program was started to ignore it, as by nohup(1).
    pub(super) fn catch_with_hang_up() -> io::Result<Self> {
        Self::catch_with(hang_up())
    }

    /// Catches the other signals that people send as well, for a program that must clean up.
    pub(super) fn catch_all() -> io::Result<Self> {
        Self::catch_with(hang_up().chain([Signal::QUIT, Signal::USR1, Signal::USR2]))
    }

    fn catch_with(others: impl IntoIterator<Item = Signal>) -> io::Result<Self> {
        Signals::catch([Signal::TERM, Signal::INT].into_iter().chain(others)).map(Self)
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

/// SIGHUP, unless this process is known to ignore it.
fn hang_up() -> impl Iterator<Item = Signal> {
    let heeded = platform::not_ignored(&[Signal::HUP]);
    heeded.unwrap_or_else(|_| vec![Signal::HUP]).into_iter()
}
