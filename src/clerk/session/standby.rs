//! Renews a session while the runtime of its clerk does not run.
//!
//! A task that blocks its thread, by a long computation or a blocking call, may hold up the
//! session's own task, which can wait for the same thread. Then the lease would end although its
//! holder works. So a thread of this library, one for all clerks of the process, watches the
//! leases. When less of a lease is left than timely renewals ever leave, it renews over its own
//! connections, until the session's task polls again.
//!
//! While that task runs, this costs a timer. When the task is gone with its runtime, so is this:
//! nobody could release the lock any more.

use std::convert::Infallible;
use std::future::pending;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;

use tokio::runtime::{Builder, Handle};
use tokio::time::{Instant, sleep_until};
use tokio_util::task::AbortOnDropHandle;

use super::LeasedSession;
use super::renewal::renew_from_standby;
use crate::config::LEASE_LEFT_TO_STANDBY;

/// The runtime of the thread. It is started with the first session, and then stays.
static THREAD: Mutex<Option<Handle>> = Mutex::new(None);

/// Stands by for the session until the handle is dropped. None for a network that other runtimes
/// cannot use.
pub(super) fn begin(session: &Arc<LeasedSession>) -> Option<AbortOnDropHandle<()>> {
    if !session.shared.servers.network.is_reached_from_any_runtime() {
        return None;
    }
    match thread() {
        Ok(runtime) => {
            let standby = runtime.spawn(stand_by(session.clone()));
            Some(AbortOnDropHandle::new(standby))
        }
        Err(error) => {
            tracing::warn!(%error, "cannot start the renewal thread: blocking may cost a lease");
            None
        }
    }
}

async fn stand_by(session: Arc<LeasedSession>) {
    let left = session.life.lease * LEASE_LEFT_TO_STANDBY / 100;
    while session.life.loss().is_none() {
        let late = session.life.safe_until() - left;
        if Instant::now() < late {
            sleep_until(late).await;
            continue;
        }
        let mut polls = session.polls.subscribe();
        tracing::debug!(session = %session.opened.id, "renewing on the standby thread");
        tokio::select! {
            biased;
            // Its sender is in the session.
            _ = polls.changed() => {}
            () = renew_from_standby(&session) => return,
        }
    }
}

/// Returns the thread's runtime. Starts it if needed.
fn thread() -> io::Result<Handle> {
    let mut running = THREAD.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(handle) = &*running {
        return Ok(handle.clone());
    }
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let handle = runtime.handle().clone();
    thread::Builder::new()
        .name("lock-leases".to_owned())
        .spawn(move || runtime.block_on(pending::<Infallible>()))?;
    Ok(running.insert(handle).clone())
}
