//! The history of ended grants, for threads.

use super::Clerk;
#[cfg(doc)]
use crate::clerk;
use crate::clerk::{InspectError, IntoLockName};
use crate::inspect::History;

impl Clerk {
    /// Returns the ended grants of the locks whose names begin with `prefix`. See
    /// [`clerk::Clerk::history`].
    ///
    /// # Errors
    ///
    /// [`InspectError`]; nothing was changed.
    ///
    /// # Panics
    ///
    /// In a task of Tokio.
    pub fn history(&self, prefix: &str) -> Result<History, InspectError> {
        self.block_on(self.clerk.history(prefix))
    }

    /// Returns the last `count` ended grants of the lock `name`. See
    /// [`clerk::Clerk::last_grants`].
    ///
    /// # Errors
    ///
    /// [`InspectError`]; nothing was changed.
    ///
    /// # Panics
    ///
    /// In a task of Tokio.
    pub fn last_grants(
        &self,
        name: impl IntoLockName,
        count: usize,
    ) -> Result<History, InspectError> {
        self.block_on(self.clerk.last_grants(name, count))
    }
}
