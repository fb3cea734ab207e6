//! Fails over in the background, for calls that end too soon to do so themselves.
//!
//! A call's hedges and probes end with the call. If its time limit is below the hedge delay, or too
//! short for a dial, the next call would begin at the same failed server, and so would all later
//! ones. So a call that ends early without a reply starts a task, which probes the preferred
//! server. Only if that server is silent or cannot serve does the task look for the leader. It
//! sends nothing but status requests.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep_until};
use tokio_util::task::AbortOnDropHandle;

use super::backoff::Backoff;
use super::connection::Connection;
use super::retry_policy::RedialDelays;
use super::server_list::{HealthChecks, ServerList};
use crate::clerk::error::AttemptError;
use crate::clerk::events;
use crate::config::{ATTEMPT_TIMEOUT, REDIAL_DELAY_MAX, REDIAL_DELAY_MIN};
use crate::poison::locked;

/// The time between two checks, so that impatient calls cause no more probes than one that waits.
const CHECK_INTERVAL: Duration = Duration::from_millis(1_500);

/// How many checks follow an unanswered call. The first can come too early, because a leader that
/// is cut off takes an election timeout or two to notice that.
const CHECKS: u32 = 3;

/// What a probe has found out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Health {
    /// Calls go to a server that can serve them.
    Serving,
    Unavailable,
    /// A server has turned the clerk away. More dials would only fill its log.
    Rejected,
}

/// A call in progress. Dropping it starts the checks, unless a server has replied, or an event
/// such as the end of its session has aborted it.
pub(super) struct Unanswered<'a> {
    servers: Option<&'a Arc<ServerList>>,
    /// When the whole call began. The last step of a long call may have little time left, but the
    /// next call will have its own hedges.
    begun: Instant,
}

impl<'a> Unanswered<'a> {
    pub(super) const fn since(begun: Instant, servers: &'a Arc<ServerList>) -> Self {
        Self {
            servers: Some(servers),
            begun,
        }
    }

    pub(super) const fn disarm(&mut self) {
        self.servers = None;
    }
}

impl Drop for Unanswered<'_> {
    fn drop(&mut self) {
        // A longer call has had the time for its own hedges, probe and dials.
        if let Some(servers) = self.servers
            && self.begun.elapsed() <= ATTEMPT_TIMEOUT
        {
            servers.check_health();
        }
    }
}

impl ServerList {
    /// Starts the checks on the caller's runtime, or prolongs those that are running.
    pub(super) fn check_health(self: &Arc<Self>) {
        let Ok(runtime) = Handle::try_current() else {
            return;
        };
        let mut all = locked(&self.health_checks);
        // A task whose runtime has shut down is finished, but has not removed itself.
        all.retain(|it| !it.task.is_finished());
        match all.iter_mut().find(|it| it.runtime == runtime.id()) {
            Some(checks) => checks.left = CHECKS,
            None => all.push(HealthChecks {
                runtime: runtime.id(),
                left: CHECKS,
                task: AbortOnDropHandle::new(runtime.spawn(run_checks(Arc::downgrade(self)))),
            }),
        }
    }

    /// Returns whether a check is left for this runtime. If none is, its task must end.
    fn take_check(&self) -> bool {
        let runtime = Handle::current().id();
        let mut all = locked(&self.health_checks);
        all.retain(|it| it.runtime != runtime || it.left > 0);
        let Some(checks) = all.iter_mut().find(|it| it.runtime == runtime) else {
            return false;
        };
        checks.left -= 1;
        true
    }

    /// Probes these servers together, until one of them can serve or a call has found such a one.
    async fn probe_all(&self, servers: &[Arc<Connection>]) -> Health {
        let mut probes: FuturesUnordered<_> = servers.iter().map(|it| self.probe(it)).collect();
        let mut found = Health::Unavailable;
        loop {
            tokio::select! {
                biased;
                // A probe that went on would keep a replaced connection open.
                () = self.moved.notified() => return Health::Serving,
                health = probes.next() => match health {
                    Some(Health::Serving) => return Health::Serving,
                    Some(Health::Unavailable) => {}
                    Some(Health::Rejected) => found = Health::Rejected,
                    None => return found,
                }
            }
        }
    }

    /// Probes one server, and sends later calls there if it leads.
    async fn probe(&self, server: &Arc<Connection>) -> Health {
        let live = match self.connect(server, RedialDelays::CALL).await {
            Ok(live) => live,
            Err(error) if error.is_unreachable() => return Health::Unavailable,
            Err(_) => return Health::Rejected,
        };
        let status = self.read_status_on(&live, server).await;
        let Some(status) = status.filter(|it| it.has_current_role()) else {
            self.redial_if_stuck(server);
            return Health::Unavailable;
        };
        if status.role.leads() {
            let former = self.preferred();
            if self.prefer(server, &live) && !Arc::ptr_eq(&former, server) {
                // Only a call without an answer starts the checks.
                events::failed_over(&former.addr, &server.addr, Some(&AttemptError::NoAnswer));
            }
        }
        if Arc::ptr_eq(server, &self.preferred()) {
            Health::Serving
        } else {
            Health::Unavailable
        }
    }
}

/// The task. It holds the list only while it probes, and so it ends with the clerk.
async fn run_checks(list: Weak<ServerList>) -> Option<()> {
    while list.upgrade()?.take_check() {
        let next_check = Instant::now() + CHECK_INTERVAL;
        check(&list).await?;
        sleep_until(next_check).await;
    }
    Some(())
}

/// Probes the preferred server, and then all servers for as long as none is available. Returns none
/// if the list is gone.
async fn check(list: &Weak<ServerList>) -> Option<()> {
    let mut servers = vec![list.upgrade()?.preferred()];
    let mut backoff = Backoff::default();
    loop {
        let next_round = backoff.failed(Instant::now(), REDIAL_DELAY_MIN, REDIAL_DELAY_MAX);
        if list.upgrade()?.probe_all(&servers).await != Health::Unavailable {
            return Some(());
        }
        sleep_until(next_round).await;
        servers = list.upgrade()?.all();
    }
}
