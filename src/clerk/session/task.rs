//! The background work of a session: renewing the lease, releasing dropped guards, and closing.
//!
//! A task does this work, on the runtime of the clerk's connection. While that runtime does not
//! run, or after it has ended, the [standby thread](super::standby) takes over. Every step is
//! idempotent, so neither needs to know how far the other has come.

use std::convert::Infallible;
use std::sync::Arc;

use futures::stream::{self, StreamExt as _};
use tokio::time::{Instant, sleep, sleep_until};

use super::renewal::Renewal;
use super::{Kind, LeasedSession};
use crate::clerk::call::server_list::ServerList;
use crate::clerk::call::{AskError, TimeLimit};
use crate::clerk::error::{LossReason, ReleaseError, Unavailable};
use crate::config::{
    CALL_TIMEOUT, CLOSE_SESSION_TIMEOUT, RELEASES_IN_FLIGHT, RENEWALS_IN_LEASE, RETRY_DELAY_MAX,
};
use crate::types::Seq;

/// Renews the session until it ends, and then closes it.
pub(super) async fn renew_and_close(session: &Arc<LeasedSession>, servers: &Arc<ServerList>) {
    let reason = tokio::select! {
        biased;
        reason = session.lease.lost() => reason,
        () = session.drained() => LossReason::Closed,
        Err(reason) = Renewal { session, servers }.run() => reason,
        never = warn_of_risk(session) => match never {},
    };
    let reason = session.lease.end(reason);
    session.acquisitions.report_loss(reason);
    let is_given_up = reason == LossReason::Closed && !session.lease.is_detached();
    if is_given_up && session.acquisitions.has_entries() {
        close_within_a_lease(session, servers).await;
    } else {
        session.acquisitions.close();
        session.recordings.zero().await;
        let limit = TimeLimit::new(CLOSE_SESSION_TIMEOUT);
        if is_given_up {
            let _ = session.close(servers, limit).await;
        }
        // The session of a resumed ticket stays open, because another bearer may have taken over.
        let is_expired = reason == LossReason::Expired && session.kind != Kind::Resumed;
        if is_expired && (session.has_work() || session.close(servers, limit).await.is_err()) {
            session.close_later();
        }
    }
    session.note_closed();
}

/// Retries until a server has closed the session, or its lease has freed its locks anyway.
async fn close_within_a_lease(session: &LeasedSession, servers: &Arc<ServerList>) {
    let lease = TimeLimit::new(session.lease.duration.max(CLOSE_SESSION_TIMEOUT));
    while let Err(error) = session
        .close(servers, TimeLimit::new(CALL_TIMEOUT).within(lease))
        .await
    {
        if matches!(error, AskError::Permanent { .. })
            || Instant::now() + RETRY_DELAY_MAX >= lease.deadline
        {
            return;
        }
        sleep(RETRY_DELAY_MAX).await;
    }
}

/// Logs each time that the lease comes to be at risk while locks are held.
async fn warn_of_risk(session: &LeasedSession) -> Infallible {
    let lease = &session.lease;
    loop {
        sleep_until(lease.at_risk_from()).await;
        if lease.at_risk_from() <= Instant::now() {
            session.acquisitions.report_risk(lease.safe_until());
            // A renewal before `safe_until` ends the risk. Without a renewal, the session ends.
            sleep_until(lease.safe_until()).await;
        }
    }
}

/// Releases the locks and queue entries that were dropped, while the session lives. A ticket is
/// released by closing its session. But closing needs the caller's runtime, so the unwanted grants
/// of a request for any one of several locks are released here.
pub(super) async fn release_dropped(session: Arc<LeasedSession>, servers: Arc<ServerList>) {
    let next = async |from| {
        let (place, acquired) = session.acquisitions.next_to_release(from).await;
        Some(((place, acquired), place + 1))
    };
    let each = |(place, acquired)| Box::pin(release(&session, &servers, place, acquired));
    tokio::select! {
        biased;
        _ = session.lease.lost() => {}
        () = stream::unfold(0, next).for_each_concurrent(RELEASES_IN_FLIGHT, each),
            if session.kind != Kind::Resumed => {}
    }
}

/// Retries until a server has executed the release.
async fn release(
    session: &Arc<LeasedSession>,
    servers: &Arc<ServerList>,
    place: u64,
    acquired: Seq,
) {
    let acquisitions = &session.acquisitions;
    loop {
        let asked_in = acquisitions.view();
        match session.release(servers, acquired).await {
            Err(ReleaseError::Unavailable { reason, .. }) => {
                tracing::debug!(error = %reason, "a dropped lock is not released yet");
                if reason.is_permanent() {
                    // Later calls stop waiting for this release, so that they report the permanent
                    // error and not a timeout.
                    acquisitions.unblock(place);
                    sleep(session.lease.duration / RENEWALS_IN_LEASE).await;
                } else if matches!(reason, Unavailable::Overloaded { .. }) {
                    sleep(RETRY_DELAY_MAX).await;
                }
            }
            // The view has changed, so the state of the server that replied may have been
            // discarded. The release is repeated.
            Ok(_) if acquisitions.view() != asked_in => {}
            Ok(was_held) => {
                if let Some(name) = acquisitions.note_released(place)
                    && was_held
                {
                    session.waiters.note_wasted_grant(&name);
                }
                return;
            }
            // The session has ended, and closing it releases the lock.
            Err(_) => return,
        }
    }
}
