//! The signals that ask a program to stop.

use std::fmt;
use std::future::poll_fn;
use std::io;
use std::task::Poll;

use tokio::signal::unix::{Signal, SignalKind, signal};

use super::exit::Exit;
use super::platform;

/// A signal that asks a program to stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StopSignal {
    Terminate,
    Interrupt,
    HangUp,
    Quit,
    User1,
    User2,
}

impl StopSignal {
    fn kind(self) -> SignalKind {
        match self {
            Self::Terminate => SignalKind::terminate(),
            Self::Interrupt => SignalKind::interrupt(),
            Self::HangUp => SignalKind::hangup(),
            Self::Quit => SignalKind::quit(),
            Self::User1 => SignalKind::user_defined1(),
            Self::User2 => SignalKind::user_defined2(),
        }
    }

    /// The exit code of an interrupted program, by the convention of shells.
    pub(super) fn exit(self) -> Exit {
        let number = self.kind().as_raw_value();
        Exit::Code(u8::try_from(128 + number).unwrap_or(u8::MAX))
    }
}

impl fmt::Display for StopSignal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Terminate => "SIGTERM",
            Self::Interrupt => "SIGINT",
            Self::HangUp => "SIGHUP",
            Self::Quit => "SIGQUIT",
            Self::User1 => "SIGUSR1",
            Self::User2 => "SIGUSR2",
        })
    }
}

/// The signals that ask a program to stop. Once caught, they no longer end it.
pub(super) struct StopSignals(Vec<(StopSignal, Signal)>);

impl StopSignals {
    /// Catches SIGTERM and SIGINT.
    pub(super) fn catch() -> io::Result<Self> {
        Self::catch_each(&[StopSignal::Terminate, StopSignal::Interrupt])
    }

    /// Catches SIGHUP as well, unless the program was started to ignore it, as by nohup(1).
    pub(super) fn catch_with_hang_up() -> io::Result<Self> {
        let all = [
            StopSignal::Terminate,
            StopSignal::Interrupt,
            StopSignal::HangUp,
        ];
        let caught = if ignores_hang_ups() { &all[..2] } else { &all };
        Self::catch_each(caught)
    }

    /// Catches the other signals that people send as well, for a program that must clean up.
    pub(super) fn catch_all() -> io::Result<Self> {
        let mut all = Self::catch_with_hang_up()?;
        let others = [StopSignal::Quit, StopSignal::User1, StopSignal::User2];
        all.0.extend(Self::catch_each(&others)?.0);
        Ok(all)
    }

    fn catch_each(signals: &[StopSignal]) -> io::Result<Self> {
        let catch = |stop: &StopSignal| Ok((*stop, signal(stop.kind())?));
        signals
            .iter()
            .map(catch)
            .collect::<io::Result<_>>()
            .map(Self)
    }

    /// Waits for the next signal.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub(super) async fn next(&mut self) -> StopSignal {
        poll_fn(|context| {
            let caught = self
                .0
                .iter_mut()
                .find_map(|(stop, signal)| signal.poll_recv(context).is_ready().then_some(*stop));
            caught.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}

/// Whether this process is known to ignore SIGHUP.
fn ignores_hang_ups() -> bool {
    platform::not_ignored(&[rustix::process::Signal::HUP]).is_ok_and(|heeded| heeded.is_empty())
}
