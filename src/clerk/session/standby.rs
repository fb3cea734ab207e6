//! Acts for a session while the runtime of its clerk does not run.
//!
//! A task that blocks its thread, by a long computation or a blocking call, may hold up the
//! session's own task, which can wait for the same thread. Then the lease would end although its
//! holder works. So a thread of this library, one for all clerks of the process, watches the
//! leases. When less of a lease is left than timely renewals ever leave, it pings the session's
//! task. If that responds, the servers are the cause, and more connections would not help.
//! Otherwise it renews over its own connections, until the task responds.
//!
//! When the task is gone with its runtime, the renewals end, and [`CloseOnExit`] frees the locks.

use std::convert::Infallible;
use std::future::pending;
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;
use std::{io, thread};

use tokio::runtime::{Builder, Handle};
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::task::AbortOnDropHandle;

use super::LeasedSession;
use super::renewal::Renewal;
use crate::clerk::single_flight::locked;
use crate::config::{CALL_TIMEOUT, EXIT_TIMEOUT, LEASE_LEFT_TO_PING, LEASE_LEFT_TO_STANDBY};

/// The runtime of the thread. It is started with the first session, and then stays.
static THREAD: Mutex<Option<Handle>> = Mutex::new(None);

/// Has the thread stand by for the session, and responds to its pings, until this is dropped.
pub(super) async fn watched(session: &Arc<LeasedSession>) {
    let signals = Arc::<[Notify; 2]>::default();
    let spawn = |runtime: Handle| runtime.spawn(stand_by(session.clone(), signals.clone()));
    let _standby = runtime_for(session).map(spawn).map(AbortOnDropHandle::new);
    let [ping, response] = &*signals;
    loop {
        ping.notified().await;
        // A runtime may run tasks while the thread that drives its timers and sockets is blocked.
        sleep(Duration::from_millis(1)).await;
        response.notify_one();
    }
}

async fn stand_by(session: Arc<LeasedSession>, signals: Arc<[Notify; 2]>) {
    let (session, [ping, response]) = (&*session, &*signals);
    let percent = session.life.lease / 100;
    let patience = percent * (LEASE_LEFT_TO_PING - LEASE_LEFT_TO_STANDBY);
    while session.life.loss().is_none() {
        let late = session.life.safe_until() - percent * LEASE_LEFT_TO_PING;
        if Instant::now() < late {
            sleep_until(late).await;
            continue;
        }
        let renew = Box::pin(async {
            sleep(patience).await;
            tracing::debug!(session = %session.opened.id, "renewing on the standby thread");
            let servers = &session.shared.servers.reconnected();
            Renewal { session, servers }.run().await
        });
        ping.notify_one();
        tokio::select! {
            biased;
            () = response.notified() => {}
            _ = renew => return,
        }
        sleep(patience).await;
    }
}

/// Closes a session whose runtime ended before its locks were released, as when `main` returns.
///
/// The session's task and its handle share it. So when it is dropped, no guard is left, and no task
/// that could release them.
#[derive(Debug)]
pub(super) struct CloseOnExit {
    session: Arc<LeasedSession>,
    /// Has the thread close the session, and report when it has.
    closer: Mutex<Option<oneshot::Sender<mpsc::SyncSender<()>>>>,
}

impl CloseOnExit {
    pub(super) fn new(session: Arc<LeasedSession>) -> Arc<Self> {
        let (shared, id) = (session.shared.clone(), session.opened.id);
        let (closer, asked) = oneshot::channel::<mpsc::SyncSender<()>>();
        if let Some(runtime) = runtime_for(&session) {
            runtime.spawn(async move {
                let (done, servers) = (asked.await.ok()?, shared.servers.reconnected());
                shared.close_session(&servers, id).await;
                done.send(()).ok()
            });
        }
        let closer = Mutex::new(Some(closer));
        Arc::new(Self { session, closer })
    }

    pub(super) fn disarm(&self) {
        *locked(&self.closer) = None;
    }
}

impl Drop for CloseOnExit {
    fn drop(&mut self) {
        /// The clerks of a runtime are dropped one by one, and share one timeout: when the first
        /// began to wait, and how much of it is left.
        static BUDGET: Mutex<Option<(std::time::Instant, Duration)>> = Mutex::new(None);
        let (done, finished) = mpsc::sync_channel(1);
        let closer = locked(&self.closer).take();
        if self.session.acquisitions.has_any() && closer.is_some_and(|it| it.send(done).is_ok()) {
            let now = std::time::Instant::now();
            let recent = locked(&BUDGET).filter(|(begun, _)| now - *begun < CALL_TIMEOUT);
            let (begun, left) = recent.unwrap_or((now, EXIT_TIMEOUT));
            let _ = finished.recv_timeout(left);
            *locked(&BUDGET) = Some((begun, left.saturating_sub(now.elapsed())));
        }
    }
}

/// None for a network that other runtimes cannot use.
fn runtime_for(session: &LeasedSession) -> Option<Handle> {
    let network = &session.shared.servers.network;
    let started = network.is_reached_from_any_runtime().then(thread)?;
    let warn = |error: &io::Error| {
        tracing::warn!(%error, "cannot start the renewal thread: blocking may cost a lease");
    };
    started.inspect_err(warn).ok()
}

/// Returns the thread's runtime. Starts it if needed.
fn thread() -> io::Result<Handle> {
    let mut running = locked(&THREAD);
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
