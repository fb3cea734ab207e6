//! Acts for a session while the runtime of its clerk does not run.
//!
//! A task that blocks its thread, by a long computation or a blocking call, may hold up the
//! session's own task, which can wait for the same thread. Then the lease would end although its
//! holder works. So a thread of this library, one for all clerks of the process, watches the
//! leases. When less of a lease is left than timely renewals ever leave, it expects heartbeats from
//! the session's task. If they come, the servers are the cause, and more connections would not
//! help. Otherwise it renews over its own connections, until the next heartbeat.
//!
//! When the task is gone with its runtime, the renewals end, and [`CloseOnExit`] frees the locks.

use std::convert::Infallible;
use std::future::pending;
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;
use std::{io, thread};

use tokio::runtime::{Builder, Handle};
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::LeasedSession;
use super::renewal::Renewal;
use crate::clerk::single_flight::locked;
use crate::config::{CALL_TIMEOUT, EXIT_TIMEOUT, LEASE_LEFT_TO_CHECK, LEASE_LEFT_TO_STANDBY};

/// The runtime of the thread. It is started with the first session, and then stays.
static THREAD: Mutex<Option<Handle>> = Mutex::new(None);

#[derive(Default)]
struct Signals {
    heartbeat: Notify,
    /// Asks for a heartbeat although the lease is fresh, because the thread renews it.
    takeover: Notify,
}

/// Has the thread stand by for the session, and sends it heartbeats, until this is dropped.
///
/// They follow a timer: a busy runtime is slow to run a task that another thread has woken.
pub(super) async fn watched(session: &Arc<LeasedSession>) {
    let Some(runtime) = runtime_for(session) else {
        return pending().await;
    };
    let signals = Arc::<Signals>::default();
    let standby = runtime.spawn(stand_by(session.clone(), signals.clone()));
    let _standby = AbortOnDropHandle::new(standby);
    loop {
        tokio::select! {
            biased;
            // A runtime may run tasks while the thread that drives its timers is blocked.
            () = signals.takeover.notified() => sleep(Duration::from_millis(1)).await,
            () = renewal_late(session) => {}
        }
        signals.heartbeat.notify_one();
        sleep(patience(session)).await;
    }
}

async fn renewal_late(session: &LeasedSession) {
    loop {
        let late = session.life.safe_until() - session.life.lease / 100 * LEASE_LEFT_TO_CHECK;
        if Instant::now() >= late {
            return;
        }
        sleep_until(late).await;
    }
}

/// The interval of heartbeats, and how late one may be.
fn patience(session: &LeasedSession) -> Duration {
    session.life.lease / 100 * (LEASE_LEFT_TO_CHECK - LEASE_LEFT_TO_STANDBY)
}

async fn stand_by(session: Arc<LeasedSession>, signals: Arc<Signals>) {
    let (session, patience) = (&*session, patience(&session));
    while session.life.loss().is_none() {
        renewal_late(session).await;
        let renewed = session.life.renewed_at();
        let is_silent = timeout(patience, signals.heartbeat.notified())
            .await
            .is_err();
        // A renewal just in time leaves the task no reason for a heartbeat.
        if is_silent && session.life.renewed_at() == renewed {
            tracing::debug!(session = %session.opened.id, "renewing on the standby thread");
            signals.takeover.notify_one();
            let servers = &session.shared.servers.reconnected();
            tokio::select! {
                biased;
                () = signals.heartbeat.notified() => {}
                _ = Box::pin(Renewal { session, servers }.run()) => return,
            }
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
