//! Ends the waits of a client whose program shuts down.

use tokio::sync::watch;

use crate::failure::Failure;

/// Whether `stop_waiting` was called. Clones share the flag, and nothing clears it.
#[derive(Clone, Default)]
pub(crate) struct StopFlag(watch::Sender<bool>);

impl StopFlag {
    pub(crate) fn set(&self) {
        self.0.send_replace(true);
    }

    pub(crate) fn is_set(&self) -> bool {
        *self.0.borrow()
    }

    /// Drops `work` when the flag is set. If it is set already, `work` never begins.
    pub(crate) async fn run<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut flag = self.0.subscribe();
        tokio::select! {
            biased;
            _ = flag.wait_for(|is_set| *is_set) => None,
            output = work => Some(output),
        }
    }
}

pub(crate) fn stopped() -> Failure {
    Failure::new("WaitStopped", "`stop_waiting` was called on the client")
}
