//! A thread that writes the lines which all others queue.

use std::io;
use std::sync::{Arc, OnceLock};
use std::thread::Builder;

use nix::sys::signal::{SigSet, Signal};

use super::queue::Queue;
use crate::signals::leave_to_main_thread;

/// The queue of such a thread. It is set once the thread runs.
pub(super) struct WriterThread(OnceLock<Arc<Queue>>);

impl WriterThread {
    pub(super) const fn new() -> Self {
        Self(OnceLock::new())
    }

    /// Starts the thread, unless it runs. It calls `write_next` for ever, which waits for the next
    /// line and writes it.
    ///
    /// # Errors
    ///
    /// If the thread cannot be started.
    pub(super) fn start(
        &self,
        name: &str,
        mut write_next: impl FnMut(&Queue) + Send + 'static,
    ) -> io::Result<()> {
        if self.0.get().is_some() {
            return Ok(());
        }
        let queue = Arc::<Queue>::default();
        let lines = queue.clone();
        let thread = Builder::new().name(name.to_owned());
        thread.spawn(move || {
            // SIGXFSZ is blocked, so that a write beyond `ulimit -f` fails and does not kill the
            // process.
            let _ = SigSet::from(Signal::SIGXFSZ).thread_block();
            leave_to_main_thread();
            loop {
                write_next(&lines);
            }
        })?;
        self.0.get_or_init(|| queue);
        Ok(())
    }

    pub(super) fn queue(&self) -> Option<&Queue> {
        self.0.get().map(|queue| &**queue)
    }
}
