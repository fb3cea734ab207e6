//! Renews a session's lease, and learns what happens to its locks, by one poll after another.
//!
//! A server holds a poll until it has notifications, or for a quarter of the lease. So a poll is no
//! use for finding a server, and is only sent to one that has answered. Keepalives, which are
//! answered at once, do the failover. A session sends one
//!
//! - when a poll has failed, before anything else, or is overdue;
//! - every [`WAITER_PROBE_INTERVAL`] while it waits for a lock: a held poll does not show that its
//!   server hangs or is cut off, and the next leader may grant the lock;
//! - all the time if the servers are distant. A renewal counts from when it was sent, so polls
//!   alone leave only half of the lease for a failover, which takes many round trips.
//!
//! If the servers' view has changed, the session reconciles before it polls again: see
//! [`acquisitions`](super::acquisitions).

use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::LeasedSession;
use super::life::Sent;
use crate::clerk::backoff::jittered;
use crate::clerk::call::{AskError, Attempts, Pace, TimeLimit};
use crate::clerk::connection::Connection;
use crate::clerk::error::{AttemptError, LossReason};
use crate::clerk::server_list::{Route, ServerList};
use crate::config::{
    ATTEMPT_TIMEOUT, CALL_TIMEOUT, DISTANT_ROUND_TRIP, HOLDER_RETRY_PAUSE, MIN_RENEWAL_PAUSE,
    RENEWALS_IN_LEASE, WAITER_PROBE_INTERVAL, WAITER_RETRY_PAUSE,
};
use crate::service::{Answer, Refusal, Request};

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
                // A whole fleet learns of it at once, and the servers have an election to hold.
                let most = self.pace().retry_pause;
                sleep(jittered(2 * most).saturating_sub(most)).await;
            }
            self.keep_alive(failed.as_ref()).await?;
        }
    }

    /// Polls and reconciles until there is no connection, or a server fails: returns that one.
    async fn polls(self) -> Result<Option<Arc<Connection>>, LossReason> {
        loop {
            self.check()?;
            let moved = self.servers.moved.notified();
            let Some(route) = self.servers.route() else {
                return Ok(None);
            };
            tokio::select! {
                biased;
                () = self.session.acquisitions.reconciliation_due() => self.reconcile().await?,
                polled = self.poll(&route) => match polled {
                    Ok(()) => {}
                    Err(AttemptError::Refused(it @ Refusal::UnknownSession)) => self.lose(it),
                    Err(error) if error.permanent().is_some() => sleep(self.hold()).await,
                    Err(_) => return Ok(Some(route.server)),
                },
                () = moved => {}
            }
        }
    }

    /// Polls, and applies the notifications to the session's acquisitions.
    async fn poll(self, route: &Route) -> Result<(), AttemptError> {
        let (session, begun) = (self.session, Sent::now());
        let (since, view) = session.acquisitions.revision();
        let request = Request::Poll {
            client: session.shared.client,
            session: session.opened.id,
            since,
            view,
        };
        let ends = begun.at + session.life.lease;
        let Ok(answer) = timeout_at(ends, route.live.ask(&request, ends)).await else {
            return Ok(());
        };
        let notifications = match answer? {
            Answer::Notifications(notifications) => notifications,
            answer => unreachable!("a poll was answered with {answer:?}"),
        };
        session.life.renewed(begun);
        // Late polls bring on keepalives. Hedging those would add load when load is the cause.
        let now = Instant::now();
        let lateness = now - (begun.at + self.hold());
        if lateness > self.hedge_delay() / 2 {
            route.server.note_slow(now, lateness);
        }
        if self.check().is_ok() {
            session.acquisitions.apply_notifications(&notifications);
        }
        if notifications.answer.changes.is_empty() && notifications.answer.broken.is_empty() {
            sleep_until(begun.at + MIN_RENEWAL_PAUSE).await;
        }
        Ok(())
    }

    /// Compares the session's acquisitions with its holdings at the servers, page by page.
    async fn reconcile(self) -> Result<(), LossReason> {
        self.servers.refresh();
        let acquisitions = &self.session.acquisitions;
        let mut reconciliation = acquisitions.reconcile();
        loop {
            let request = Request::Holdings {
                client: self.session.shared.client,
                session: self.session.opened.id,
                from: acquisitions.begin_page(&mut reconciliation),
            };
            let has_more = match self.renew_by(&request, None).await? {
                Answer::Holdings(page) => acquisitions.compare(&mut reconciliation, *page),
                answer => unreachable!("holdings was answered with {answer:?}"),
            };
            if !has_more {
                return Ok(());
            }
        }
    }

    /// Sends a keepalive whenever polls are not enough.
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

    /// Waits until the last renewal is too old. The polls run in the same task, so each answer
    /// moves the timer, and it never wakes an idle holder.
    async fn renewal_due(self) {
        let age = if self.session.is_distant.load(Relaxed) {
            self.hold() / 2
        } else {
            2 * self.hold() + self.hedge_delay()
        };
        let mut timer = pin!(sleep(age));
        poll_fn(|context| {
            let due = self.session.life.renewed_at() + age;
            if timer.deadline() != due {
                timer.as_mut().reset(due);
            }
            timer.as_mut().poll(context)
        })
        .await;
    }

    async fn keep_alive(self, failed: Option<&Arc<Connection>>) -> Result<(), LossReason> {
        let request = Request::KeepAlive {
            client: self.session.shared.client,
            session: self.session.opened.id,
        };
        let begun = Instant::now();
        self.renew_by(&request, failed).await?;
        // Never the other way: overload must not add keepalives.
        if begun.elapsed() < DISTANT_ROUND_TRIP {
            self.session.is_distant.store(false, Relaxed);
        }
        Ok(())
    }

    /// Asks until a server answers, which renews the lease, or until the session ends.
    async fn renew_by(
        self,
        request: &Request,
        failed: Option<&Arc<Connection>>,
    ) -> Result<Answer, LossReason> {
        let life = &self.session.life;
        loop {
            self.check()?;
            let begun = Sent::now();
            let limit = TimeLimit::between(begun.at, life.safe_until());
            let pace = failed.map_or_else(|| self.pace(), |_| self.pace_after_failure());
            let attempts = Attempts::new(self.servers, request, pace, limit);
            match Box::pin(attempts.avoiding(failed).run()).await {
                Ok(answer) => {
                    life.renewed(begun);
                    return self.check().map(|()| answer);
                }
                Err(AskError::Refused(refusal, _)) => self.lose(refusal),
                Err(AskError::Unanswered(_)) => {}
                Err(AskError::Overloaded(_) | AskError::Permanent { .. }) => {
                    sleep(self.hold() / 4).await;
                }
            }
        }
    }

    fn check(self) -> Result<(), LossReason> {
        self.session.life.loss().map_or(Ok(()), Err)
    }

    fn lose(self, refusal: Refusal) {
        tracing::info!(session = %self.session.opened.id, %refusal, "the session is lost");
        self.session.life.end(LossReason::SessionLost);
    }

    /// How long a server holds a poll.
    fn hold(self) -> Duration {
        self.session.life.lease / RENEWALS_IN_LEASE
    }

    fn hedge_delay(self) -> Duration {
        self.servers.hedge_delay.min(self.hold() / 2)
    }

    /// When a server has failed, the next one is far more likely to be busy with the fleet than to
    /// hang as well. Hedges and probes would only add to its load.
    fn pace_after_failure(self) -> Pace {
        let mut pace = self.pace();
        if !self.session.acquisitions.is_waiting() {
            pace.hedge_delay = pace.attempt_timeout * 3 / 4;
            pace.attempt_timeout *= 2;
        }
        pace
    }

    fn pace(self) -> Pace {
        let is_waiting = self.session.acquisitions.is_waiting();
        let retry_pause = if is_waiting {
            WAITER_RETRY_PAUSE
        } else {
            HOLDER_RETRY_PAUSE
        };
        let (life, attempt_timeout) = (&self.session.life, ATTEMPT_TIMEOUT.min(self.hold()));
        // The rest of the lease is for a failover, before `lockc run` stops its command.
        let mut urgent_at = life.renewed_at() + life.lease * 5 / 8;
        if is_waiting {
            urgent_at = urgent_at.min(Instant::now() + attempt_timeout);
        }
        Pace {
            urgent_at: Some(urgent_at),
            hold: Duration::ZERO,
            hedge_delay: self.hedge_delay(),
            attempt_timeout,
            retry_pause: retry_pause.min(self.hold() / 5),
            // A fleet queues for handshakes. But a sole address may be a load balancer, where
            // another dial reaches another server.
            dial_patience: if is_waiting || self.servers.given.len() == 1 {
                Duration::ZERO
            } else {
                self.hold().min(CALL_TIMEOUT)
            },
        }
    }
}
