//! Renews a session's lease, and learns what happens to its locks, by one poll after another.
//!
//! If the servers' view has changed, the session reconciles before it polls again: see
//! [`acquisitions`](super::acquisitions). A poll within one view needs no further request.
//!
//! A server holds a poll until it has notifications, or for a quarter of the lease. If a poll takes
//! longer, something hangs. Then the next server is polled as well, but it may hold the poll for as
//! long again. So meanwhile keepalives, which are answered at once, renew the lease.
//!
//! That is soon enough for a holder, but a waiter would learn late of a grant by the next leader:
//! a held poll does not show that its server hangs or is cut off. So a waiter sends a keepalive
//! every [`WAITER_PROBE_INTERVAL`], and then polls anew at the server that answered it.

use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until};

use super::LeasedSession;
use super::life::Sent;
use crate::clerk::call::AskError;
use crate::clerk::error::LossReason;
use crate::clerk::server_list::{AttemptTimeouts, ServerList};
use crate::config::{MIN_RENEWAL_PAUSE, RENEWALS_IN_LEASE, WAITER_PROBE_INTERVAL};
use crate::service::{Answer, InView, Notifications, Refusal, Request};

/// Renews until the session ends.
pub(super) async fn renew(session: &LeasedSession) {
    let PollTiming { hold, hedge_delay } = PollTiming::of(session);
    let mut probe_due = Instant::now() + WAITER_PROBE_INTERVAL;
    while session.life.loss().is_none() {
        session.polls.send_modify(|polls| *polls += 1);
        let begun = Sent::now();
        let overdue = begun.at + hold + hedge_delay;
        renew_once(
            session,
            &session.shared.servers,
            begun,
            overdue,
            &mut probe_due,
        )
        .await;
    }
}

/// Renews until the session ends, over new connections, with keepalives from the beginning.
pub(super) async fn renew_from_standby(session: &LeasedSession) {
    let servers = session.shared.servers.reconnected();
    let mut probe_due = Instant::now() + WAITER_PROBE_INTERVAL;
    while session.life.loss().is_none() {
        let begun = Sent::now();
        renew_once(session, &servers, begun, begun.at, &mut probe_due).await;
    }
}

/// Polls once, or reconciles. From `overdue` on, keepalives renew the lease meanwhile.
async fn renew_once(
    session: &LeasedSession,
    servers: &ServerList,
    begun: Sent,
    overdue: Instant,
    probe_due: &mut Instant,
) {
    let exchange = async {
        tokio::select! {
            biased;
            () = session.acquisitions.reconciliation_due() => reconcile(session, servers).await,
            polled = poll(session, servers, begun) => polled,
            probed = probe(session, servers, probe_due) => probed,
        }
    };
    let refusal = tokio::select! {
        biased;
        exchanged = exchange => exchanged.err(),
        refusal = keep_alive(session, servers, overdue) => Some(refusal),
    };
    if let Some(refusal) = refusal {
        tracing::info!(session = %session.opened.id, %refusal, "the session is lost");
        session.life.end(LossReason::SessionLost);
    }
}

/// Polls, and applies the notifications to the session's acquisitions.
async fn poll(session: &LeasedSession, servers: &ServerList, begun: Sent) -> Result<(), Refusal> {
    let Some(notifications) = notifications(session, servers, begun).await? else {
        return Ok(());
    };
    session.life.renewed(begun);
    if session.life.loss().is_some() {
        return Ok(());
    }
    session.acquisitions.apply_notifications(&notifications);
    if notifications.answer.changes.is_empty() && notifications.answer.broken.is_empty() {
        sleep_until(begun.at + MIN_RENEWAL_PAUSE).await;
    }
    Ok(())
}

/// Compares the session's acquisitions with its holdings at the servers, page by page.
async fn reconcile(session: &LeasedSession, servers: &ServerList) -> Result<(), Refusal> {
    let timing = PollTiming::of(session);
    let timeouts = timing.at_once(servers);
    servers.refresh();
    let mut reconciliation = session.acquisitions.reconcile();
    loop {
        let begun = Sent::now();
        let request = Request::Holdings {
            client: session.shared.client,
            session: session.opened.id,
            from: session.acquisitions.begin_page(&mut reconciliation),
        };
        let deadline = session.life.safe_until();
        let asked = servers.ask_within(timeouts, &request, begun.at, deadline);
        let holdings = match asked.await {
            Ok(Answer::Holdings(holdings)) => *holdings,
            Ok(answer) => unreachable!("holdings was answered with {answer:?}"),
            Err(AskError::Refused(refusal, _)) => return Err(refusal),
            Err(error) => {
                sleep(timing.pause_after(&error)).await;
                return Ok(());
            }
        };
        session.life.renewed(begun);
        if session.life.loss().is_some()
            || !session.acquisitions.compare(&mut reconciliation, holdings)
        {
            return Ok(());
        }
    }
}

/// Waits for a poll's answer; none if it does not come while the session lives.
async fn notifications(
    session: &LeasedSession,
    servers: &ServerList,
    begun: Sent,
) -> Result<Option<InView<Notifications>>, Refusal> {
    let timing @ PollTiming { hold, hedge_delay } = PollTiming::of(session);
    let (since, view) = session.acquisitions.revision();
    let request = Request::Poll {
        client: session.shared.client,
        session: session.opened.id,
        since,
        view,
    };
    let timeouts = AttemptTimeouts {
        hedge_delay: hold + hedge_delay,
        attempt_timeout: hold + servers.timeouts.attempt_timeout.min(hold),
    };
    let deadline = session.life.safe_until();
    let asked = servers.ask_within(timeouts, &request, begun.at, deadline);
    match asked.await {
        Ok(Answer::Notifications(notifications)) => Ok(Some(*notifications)),
        Ok(answer) => unreachable!("a poll was answered with {answer:?}"),
        Err(AskError::Refused(refusal, _)) => Err(refusal),
        Err(error) => {
            sleep(timing.pause_after(&error)).await;
            Ok(None)
        }
    }
}

/// Sends keepalives from `start` on, until a server refuses one.
async fn keep_alive(session: &LeasedSession, servers: &ServerList, start: Instant) -> Refusal {
    sleep_until(start).await;
    loop {
        if let Err(refusal) = keep_alive_once(session, servers).await {
            return refusal;
        }
        sleep(PollTiming::of(session).hold).await;
    }
}

/// Returns after a keepalive, which it sends when it is `due` and the session waits for a lock.
async fn probe(
    session: &LeasedSession,
    servers: &ServerList,
    due: &mut Instant,
) -> Result<(), Refusal> {
    loop {
        sleep_until(*due).await;
        if session.acquisitions.is_waiting() {
            let probed = Box::pin(keep_alive_once(session, servers)).await;
            *due = Instant::now() + WAITER_PROBE_INTERVAL;
            return probed;
        }
        *due = Instant::now() + WAITER_PROBE_INTERVAL;
    }
}

async fn keep_alive_once(session: &LeasedSession, servers: &ServerList) -> Result<(), Refusal> {
    let request = Request::KeepAlive {
        client: session.shared.client,
        session: session.opened.id,
    };
    let timeouts = PollTiming::of(session).at_once(servers);
    let (begun, deadline) = (Sent::now(), session.life.safe_until());
    let asked = servers.ask_within(timeouts, &request, begun.at, deadline);
    match asked.await {
        Ok(_) => session.life.renewed(begun),
        Err(AskError::Refused(refusal, _)) => return Err(refusal),
        Err(AskError::Unanswered(_) | AskError::Overloaded(_) | AskError::Permanent { .. }) => {}
    }
    Ok(())
}

/// How long polls take.
#[derive(Debug, Clone, Copy)]
pub(super) struct PollTiming {
    /// How long a server holds a poll.
    pub(super) hold: Duration,
    /// How much longer its answer may take.
    hedge_delay: Duration,
}

impl PollTiming {
    pub(super) fn of(session: &LeasedSession) -> Self {
        let hold = session.life.lease / RENEWALS_IN_LEASE;
        let hedge_delay = session.shared.servers.timeouts.hedge_delay.min(hold / 2);
        Self { hold, hedge_delay }
    }

    /// How long to wait after an error. If somebody must change something first, that takes time.
    const fn pause_after(self, error: &AskError) -> Duration {
        match error {
            AskError::Permanent { .. } => self.hold,
            _ => MIN_RENEWAL_PAUSE,
        }
    }

    /// The timeouts of a request that the servers answer at once.
    fn at_once(self, servers: &ServerList) -> AttemptTimeouts {
        AttemptTimeouts {
            hedge_delay: self.hedge_delay,
            attempt_timeout: servers.timeouts.attempt_timeout.min(self.hold),
        }
    }
}
