//! The servers of a pair or a cluster, each in a control group of its own.

use std::time::Duration;

use lockservice::clerk;
use lockservice::clerk::RoleName;
use lockservice::testkit::wait_until;
use lockservice_test_support::testbed::{Testbed, layer};

use crate::group::Group;

/// Longer than any step takes, even on a busy machine.
const TIMEOUT: Duration = Duration::from_mins(2);

/// How long a server may take to report its status.
pub(crate) const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct Fixture {
    /// Dropped first, because a group with processes cannot be removed.
    testbed: Testbed,
    groups: Vec<Group>,
}

layer!(Fixture);

impl Fixture {
    /// Starts a pair, each server with `bytes` of memory.
    pub(crate) async fn new(bytes: u64) -> Result<Self, String> {
        Self::of(&["a", "b"], bytes).await
    }

    pub(crate) async fn of(servers: &[&str], bytes: u64) -> Result<Self, String> {
        let groups: Result<_, _> = servers.iter().map(|_| Group::new(bytes)).collect();
        let mut fixture = Self {
            testbed: Testbed::on_sockets(servers),
            groups: groups?,
        };
        (0..servers.len()).for_each(|server| fixture.start(server));
        fixture.until_whole().await;
        Ok(fixture)
    }

    pub(crate) fn start(&mut self, server: usize) {
        let lockd = self.bootstrapping(server).after(self.groups[server].join());
        self.spawn(server, lockd);
    }

    pub(crate) async fn until_whole(&mut self) {
        let started = tokio::time::Instant::now();
        loop {
            self.assert_alive();
            let reports = self.reports(STATUS_TIMEOUT).await;
            if clerk::is_whole(&reports) {
                return;
            }
            let waited = started.elapsed();
            assert!(
                waited < TIMEOUT,
                "the servers are not whole after {waited:?}: {reports:?}"
            );
        }
    }

    /// Waits until this server serves alone.
    pub(crate) async fn until_alone(&self, server: usize) {
        wait_until("it is alone", TIMEOUT, async || {
            let reports = self.reports(STATUS_TIMEOUT).await;
            let status = reports[server].status.as_ref();
            status.is_ok_and(|status| status.role == RoleName::Standalone)
        })
        .await;
    }
}
