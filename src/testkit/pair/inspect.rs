//! The state of a pair, for tests.

use std::time::Duration;

use super::{Pair, SOON};
use crate::clerk::{ServerReport, is_whole, status, status_of};
use crate::service::{RoleName, ServerStatus};
use crate::testkit::host::log_file;
use crate::testkit::invariants::FinalState;
use crate::testkit::wait::Wait;
use crate::testkit::{History, final_state};
use crate::types::ServerId;

/// How long a server may take to report its status before it counts as silent.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// Reads the status of the pair, bypassing the proxies.
impl Pair {
    /// Returns the status of both servers. A server that hangs delays this by a second.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub async fn reports(&self) -> Vec<ServerReport> {
        self.expect_fitting_clock();
        status(&self.network(), &self.behind, STATUS_TIMEOUT).await
    }

    /// Returns the status of a server; `None` if it does not answer.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub async fn status(&self, server: ServerId) -> Option<ServerStatus> {
        self.expect_fitting_clock();
        let report = status_of(&self.network(), &self.behind, server, STATUS_TIMEOUT).await;
        report.status.ok()
    }

    /// Returns the log of all runs of a server that is a process. Empty for any other.
    #[must_use]
    pub fn log(&self, server: ServerId) -> String {
        let bytes = std::fs::read(log_file(self.directory.path(), server)).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// Returns the primary, if a server reports that it is one. If both do, returns the one in the
    /// higher view. An [unplugged](Self::unplug) server does not count.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub async fn primary(&self) -> Option<ServerId> {
        let reports = self.reports().await.into_iter();
        reports
            .filter(|report| !self.nodes[report.server.index()].is_unplugged())
            .filter_map(|report| report.status.ok())
            .filter(|status| status.role.leads())
            .max_by_key(|status| status.view)
            .and_then(|status| status.server)
    }

    /// Waits until a server is the primary, and returns it.
    ///
    /// # Panics
    ///
    /// If none is within half a minute.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub async fn leader(&self) -> ServerId {
        let wait = Wait::new("a primary", SOON);
        loop {
            if let Some(primary) = self.primary().await {
                return primary;
            }
            wait.pause().await;
        }
    }

    /// Waits until the pair is whole: a primary and its backup, both confirmed.
    ///
    /// # Panics
    ///
    /// If it is not whole within half a minute.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub async fn wait_whole(&self) {
        let wait = Wait::new("a whole pair", SOON);
        while !is_whole(&self.reports().await) {
            wait.pause().await;
        }
    }

    /// Waits until a server has a role.
    ///
    /// # Panics
    ///
    /// If it does not have it within half a minute.
    ///
    /// # Cancel safety
    ///
    /// Safe.
    pub async fn wait_role(&self, server: ServerId, role: RoleName) {
        let what = format!("server {server} to be {role}");
        let wait = Wait::new(&what, SOON);
        while self.status(server).await.is_none_or(|it| it.role != role) {
            wait.pause().await;
        }
    }

    /// Reads the final state for the [invariants](crate::testkit::invariants), once all calls of
    /// `history` have ended. Takes and releases each free lock to check that it is free.
    ///
    /// # Panics
    ///
    /// If no server answers, or the running servers do not reach the same op within half a minute.
    ///
    /// # Cancel safety
    ///
    /// A lock may stay held.
    pub async fn final_state(&self, history: &History) -> FinalState {
        final_state::read(self.clerk().await, history, || self.reports()).await
    }
}
