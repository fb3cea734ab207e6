//! Reads the history of ended grants.

use crate::clerk::call::typed;
use crate::clerk::error::InspectError;
use crate::clerk::text::sent_prefix;
use crate::clerk::{Clerk, IntoLockName, checked};
use crate::service::{History, HistoryFilter, Scope, read_history};

impl Clerk {
    /// Returns the ended grants of the owned locks whose names begin with `prefix`: who held them,
    /// when, and how each grant ended. It leaves out the locks that the client may not look at.
    ///
    /// The servers keep a bounded history in memory. [`History::complete_since`] says how far back
    /// it has every grant.
    ///
    /// # Errors
    ///
    /// [`InspectError`]; nothing was changed.
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(clerk: lockservice::Clerk) -> Result<(), lockservice::Error> {
    /// for grant in clerk.history("jobs/").await?.grants {
    ///     println!("{} was held for {:?}, and {}", grant.name, grant.held(), grant.end);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn history(&self, prefix: &str) -> Result<History, InspectError> {
        self.filtered_history(prefix, HistoryFilter::All).await
    }

    /// As [`history`](Self::history), but it may lack the grants that `filter` does not ask for.
    #[doc(hidden)]
    pub async fn filtered_history(
        &self,
        prefix: &str,
        filter: HistoryFilter,
    ) -> Result<History, InspectError> {
        let prefix = sent_prefix(prefix)?.to_owned();
        let visible = None;
        let scope = Scope::Prefix { prefix, visible };
        self.read_history(scope, filter, usize::MAX).await
    }

    /// Returns the last `count` ended grants of the lock `name`, as [`history`](Self::history)
    /// does. It needs the right to look at that lock.
    ///
    /// # Errors
    ///
    /// [`InspectError`]; nothing was changed.
    ///
    /// # Panics
    ///
    /// Outside a Tokio runtime.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub async fn last_grants(
        &self,
        name: impl IntoLockName,
        count: usize,
    ) -> Result<History, InspectError> {
        let scope = Scope::Holders(checked(name)?);
        self.read_history(scope, HistoryFilter::All, count).await
    }

    async fn read_history(
        &self,
        scope: Scope,
        filter: HistoryFilter,
        most: usize,
    ) -> Result<History, InspectError> {
        let page = |request| async move { self.inspect(&request).await.map(typed) };
        read_history(page, scope, filter, most).await
    }
}
