//! Ends a program by a signal, as if it had never caught the signal.
//!
//! A shell stops a script if a program in it dies of SIGINT, but continues if the program exits
//! with 130.

use rustix::process::{Signal, getpid, kill_current_process_group};
use signal_hook::low_level::emulate_default_handler;

use crate::platform;

/// The signal by which the program ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SignalDeath {
    signal: i32,
    of_group: bool,
}

impl SignalDeath {
    /// Only this process gets the signal.
    pub(super) const fn of_this_process(signal: i32) -> Self {
        let of_group = false;
        Self { signal, of_group }
    }

    /// The whole process group gets the signal, as it would from a key such as Ctrl-C.
    pub(super) const fn with_group(signal: i32) -> Self {
        let of_group = true;
        Self { signal, of_group }
    }

    /// The number of the signal.
    pub(super) fn signal(self) -> u8 {
        u8::try_from(self.signal).unwrap_or(u8::MAX)
    }

    /// The exit code that shells report for a program that died of the signal.
    pub(super) fn code(self) -> u8 {
        u8::try_from(128 + self.signal).unwrap_or(u8::MAX)
    }

    /// Dies of the signal. Returns if that is impossible.
    pub(super) fn die(self) {
        // PID 1, as in a container, is not killed by signals that it sends to itself.
        if getpid().is_init() {
            return;
        }
        // A core dump of this program would overwrite that of the command.
        platform::disable_core_dumps();
        if self.of_group
            && let Some(signal) = Signal::from_named_raw(self.signal)
        {
            let _ = kill_current_process_group(signal);
        }
        // The call fails for a real-time signal.
        let _ = emulate_default_handler(self.signal);
    }
}
