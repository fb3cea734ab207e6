//! Renews a session's lease by keepalives, and receives its notifications by long polls.
//!
//! A renewal counts from when it was sent, so renewing by a long poll would waste the lease. A
//! server answers a keepalive at once, so keepalives also drive the failover. A session sends a
//! keepalive
//!
//! - [`RENEWALS_IN_LEASE`] times in a lease, or a little more seldom while renewals queue;
//! - when a poll has failed, before anything else;
//! - every [`WAITER_PROBE_INTERVAL`] while it waits for a lock: a long poll does not show that its
//!   server hangs or is cut off, and the next leader may grant the lock.
//!
//! A session that waits for no lock hedges a keepalive only when the reply is one interval late, or
//! the lease runs short. So holders send a slow server no more requests than a fast server.
//!
//! If the servers' view has changed, the session reconciles before it polls again: see
//! [`acquisitions`](super::acquisitions). A ticket always renews by reconciling, because it may
//! have no poll, and no notification reports a release by another process.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::lease::{RoundTrips, Sent};
use super::{Kind, LeasedSession};
use crate::clerk::call::backoff::jittered;
use crate::clerk::call::connection::Connection;
use crate::clerk::call::server_list::{Route, ServerList};
use crate::clerk::call::{AskError, Failover, RenewalState, RetryPolicy, TimeLimit, typed};
use crate::clerk::error::{AttemptError, LossReason};
use crate::clerk::shared::Shared;
use crate::config::{
    LONG_POLL_HOLD, MIN_RENEWAL_PAUSE, RENEWALS_IN_LEASE, TICKET_CHECK_INTERVAL,
    WAITER_PROBE_INTERVAL,
};
use crate::service::{Answer, Holdings, InView, Notifications, Refusal, Request};

/// The renewal of a session, over the clerk's connections or those of the standby thread.
#[derive(Debug, Clone, Copy)]
pub(super) struct Renewal<'a> {
    pub(super) session: &'a LeasedSession,
    pub(super) servers: &'a Arc<ServerList>,
}

impl Renewal<'_> {
    /// Renews until the session ends.
    pub(super) async fn run(self) -> Result<Infallible, LossReason> {
        loop {
            let failed = tokio::select! {
                biased;
                failed = self.polls() => failed?,
                ended = self.keepalives() => return ended,
            };
            if failed.is_some() {
                // When a server fails, the polls of all its clients fail at once, before an
                // election. The jitter prevents a thundering herd.
                let most = self.policy().retry_pause;
                sleep(jittered(2 * most).saturating_sub(most)).await;
            }
            self.keep_alive(failed.as_ref()).await?;
        }
    }

    /// Polls and reconciles until there is no connection, or a server fails. Returns that server.
    async fn polls(self) -> Result<Option<Arc<Connection>>, LossReason> {
        loop {
            self.check()?;
            let moved = self.servers.moved.notified();
            let Some(route) = self.servers.route() else {
                return Ok(None);
            };
            tokio::select! {
                biased;
                () = self.session.acquisitions.reconciliation_due() => {
                    self.follow_view(&route);
                    self.reconcile(None).await?;
                }
                polled = self.poll(&route) => match polled {
                    Ok(()) => {}
                    Err(AttemptError::Refused(it @ Refusal::UnknownSession)) => self.lose(it),
                    Err(error) if error.permanent().is_some() => sleep(self.interval()).await,
                    Err(_) => return Ok(Some(route.server)),
                },
                () = moved => {}
            }
        }
    }

    /// Looks for the leader and the members of a new view, unless `route` ends at its primary.
    ///
    /// A pair makes two views when its backup restarts. A fleet's status requests would then queue
    /// until they time out, and each clerk would replace a connection that works.
    fn follow_view(self, route: &Route) {
        let (_, view) = self.session.acquisitions.revision();
        if !route.live.is_primary_of(view) {
            self.servers.refresh();
        }
    }

    /// Polls, and applies the notifications to the session's acquisitions.
    async fn poll(self, route: &Route) -> Result<(), AttemptError> {
        let session = self.session;
        let _permit = match session.kind {
            Kind::Guards => None,
            Kind::Ticket => {
                let Shared {
                    ticket_polls,
                    watches,
                    ..
                } = &*session.shared;
                Some((ticket_polls.acquire().await, watches.acquire().await))
            }
            Kind::Resumed => return pending().await,
        };
        let begun = Instant::now();
        let (since, view) = session.acquisitions.revision();
        let request = Request::LongPoll {
            client: session.client,
            session: session.opened.id,
            since,
            view,
        };
        let ends = begun + LONG_POLL_HOLD + session.lease.duration;
        let Ok(answer) = timeout_at(ends, route.live.ask(&request, ends)).await else {
            return Ok(());
        };
        let notifications: Box<InView<Notifications>> = typed(answer?);
        // A grant to a ticket is confirmed by a renewal too. The ticket's lease must count from the
        // grant, because nothing renews the lease afterwards.
        let must_confirm = session.has_shorter_lease_while_queued() || session.kind == Kind::Ticket;
        let is_confirmed = !must_confirm
            || notifications.answer.changes.is_empty()
            || self.keep_alive(None).await.is_ok();
        if is_confirmed && self.check().is_ok() {
            session.acquisitions.apply_notifications(&notifications);
        }
        if notifications.answer.changes.is_empty() && notifications.answer.broken.is_empty() {
            sleep_until(begun + MIN_RENEWAL_PAUSE).await;
        }
        Ok(())
    }

    /// Compares the session's acquisitions with its holdings at the servers, page by page.
    async fn reconcile(self, failed: Option<&Arc<Connection>>) -> Result<(), LossReason> {
        let acquisitions = &self.session.acquisitions;
        let mut reconciliation = acquisitions.reconcile(self.session.kind == Kind::Resumed);
        loop {
            let request = Request::Holdings {
                client: self.session.client,
                session: self.session.opened.id,
                from: acquisitions.begin_page(&mut reconciliation),
            };
            let page: Box<InView<Holdings>> = typed(self.renew_by(&request, failed).await?);
            if !acquisitions.compare(&mut reconciliation, *page) {
                // The ticket's lock is lost, but its session may hold other locks by now. This
                // process detaches, because it must neither renew nor release those locks.
                if self.session.kind == Kind::Resumed && acquisitions.has_loss() {
                    let _ = self.session.lease.detach();
                }
                return Ok(());
            }
        }
    }

    /// Sends a keepalive whenever one is due.
    async fn keepalives(self) -> Result<Infallible, LossReason> {
        let acquisitions = &self.session.acquisitions;
        loop {
            let has_waited = async {
                acquisitions.waiting().await;
                sleep(WAITER_PROBE_INTERVAL).await;
            };
            tokio::select! {
                biased;
                () = self.renewal_due() => {}
                () = has_waited => if !acquisitions.is_waiting() {
                    continue;
                },
            }
            self.keep_alive(None).await?;
        }
    }

    /// Waits until the last renewal, by any request and on any thread, is one interval old.
    async fn renewal_due(self) {
        let due = || self.session.lease.renewed_at() + self.interval() + self.state().delay();
        while Instant::now() < due() {
            sleep_until(due()).await;
        }
    }

    async fn keep_alive(self, failed: Option<&Arc<Connection>>) -> Result<(), LossReason> {
        if self.session.kind != Kind::Guards {
            return self.reconcile(failed).await;
        }
        let request = Request::KeepAlive {
            client: self.session.client,
            session: self.session.opened.id,
        };
        self.renew_by(&request, failed).await.map(drop)
    }

    /// Asks until a server answers, which renews the lease, or until the session ends.
    async fn renew_by(
        self,
        request: &Request,
        failed: Option<&Arc<Connection>>,
    ) -> Result<Answer, LossReason> {
        let lease = &self.session.lease;
        loop {
            self.check()?;
            let begun = Sent::now();
            let limit = TimeLimit::between(begun.at, lease.safe_until());
            let failover = Failover::new(self.servers, request, self.policy(), limit);
            match Box::pin(failover.avoiding(failed).run()).await {
                Ok(answer) => {
                    lease.renewed(begun);
                    return self.check().map(|()| answer);
                }
                Err(AskError::Refused(refusal, _)) => self.lose(refusal),
                Err(AskError::Unanswered(_)) => {}
                Err(AskError::Overloaded(_) | AskError::Permanent { .. }) => {
                    sleep((self.interval() / 4).min(WAITER_PROBE_INTERVAL)).await;
                }
            }
        }
    }

    fn check(self) -> Result<(), LossReason> {
        self.session.lease.loss().map_or(Ok(()), Err)
    }

    fn lose(self, refusal: Refusal) {
        tracing::info!(session = %self.session.opened.id, %refusal, "the session is lost");
        self.session.lease.end(LossReason::SessionLost);
    }

    /// The time between two renewals.
    fn interval(self) -> Duration {
        let interval = self.session.lease.duration / RENEWALS_IN_LEASE;
        match self.session.kind {
            Kind::Guards => interval,
            Kind::Ticket | Kind::Resumed => interval.min(TICKET_CHECK_INTERVAL),
        }
    }

    fn policy(self) -> RetryPolicy {
        RetryPolicy::renewal(self.servers.hedge_delay, self.state(), Instant::now())
    }

    fn state(self) -> RenewalState {
        let lease = &self.session.lease;
        let RoundTrips { last, min_rtt } = lease.round_trips();
        RenewalState {
            lease: lease.duration,
            renewed_at: lease.renewed_at(),
            last_round_trip: last,
            min_rtt,
            is_waiting: self.session.acquisitions.is_waiting(),
        }
    }
}
