//! Starts the task of a session, and acts for that task while its runtime does not run.
//!
//! The runtime may be blocked by a long computation, be idle between two calls of `block_on`, or
//! have ended. Then the lease would end although its holder works, and a dropped guard would keep
//! its lock. So a thread of this library, one for all clerks of the process, watches each session.
//!
//! When a renewal or a release is overdue, the thread checks whether the task responds. If it
//! does, the servers are the cause, and more connections would not help. Otherwise the thread does
//! [all of the task's work](super::task) over its own connections, until the task responds.

use std::convert::Infallible;
use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{io, process, thread};

use futures::future::BoxFuture;
use tokio::runtime::{Builder, Handle};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::LeasedSession;
use super::task::{release_dropped, renew_and_close};
use crate::clerk::driven::Driven;
use crate::clerk::exit::IS_STANDBY;
use crate::clerk::server_list::ServerList;
use crate::clerk::single_flight::locked;
use crate::config::{LEASE_LEFT_TO_CHECK, LEASE_LEFT_TO_STANDBY, RELEASE_OVERDUE};
use crate::transport::Network;

/// What the task of a session and the standby thread share.
struct Handover {
    session: Arc<LeasedSession>,
    /// Only one of them releases. A release that stalls with its runtime would stop the session's
    /// window of calls, so a takeover drops it.
    releases: Mutex<Option<Driven<BoxFuture<'static, ()>>>>,
    /// From the task while a renewal is late. It follows a timer, because a busy runtime is slow
    /// to run a task that another thread has woken.
    heartbeat: Notify,
    ping: Notify,
    pong: Notify,
}

/// Starts the task of `session`, and has the thread stand by for it.
pub(super) fn start(session: &Arc<LeasedSession>) {
    let handover = Arc::new(Handover {
        session: session.clone(),
        releases: Mutex::default(),
        heartbeat: Notify::new(),
        ping: Notify::new(),
        pong: Notify::new(),
    });
    handover.release_on(&session.runtime, &session.shared.servers);
    let (task, running) = (handover.clone(), session.task_ended.clone().drop_guard());
    session.runtime.spawn(async move {
        let (session, _running) = (&*task.session, running);
        tokio::select! {
            biased;
            () = renew_and_close(session, &session.shared.servers) => {}
            never = task.send_heartbeats(), if session.standby.is_some() => match never {},
            never = task.answer_pings(), if session.standby.is_some() => match never {},
        }
    });
    if let Some(thread) = &session.standby {
        let closed = session.closed.clone();
        thread.spawn(closed.run_until_cancelled_owned(handover.stand_by()));
    }
}

impl Handover {
    fn release_on(&self, runtime: &Handle, servers: &Arc<ServerList>) {
        let releases = release_dropped(self.session.clone(), servers.clone());
        *locked(&self.releases) = Some(Driven::on(runtime, releases));
    }

    async fn send_heartbeats(&self) -> Infallible {
        loop {
            self.renewal_late().await;
            self.heartbeat.notify_one();
            sleep(self.heartbeat_interval()).await;
        }
    }

    async fn answer_pings(&self) -> Infallible {
        loop {
            self.ping.notified().await;
            // A runtime may run tasks while the thread that drives its timers is blocked.
            sleep(Duration::from_millis(1)).await;
            self.pong.notify_waiters();
        }
    }

    /// Runs on the thread until the session is closed.
    async fn stand_by(self: Arc<Self>) {
        let session = &*self.session;
        loop {
            tokio::select! {
                biased;
                () = session.task_ended.cancelled() => {}
                () = self.renewals_stall() => {}
                () = self.releases_stall() => {}
            }
            tracing::debug!(session = %session.opened.id, "the standby thread takes over");
            let servers = &session.shared.servers.reconnected();
            self.release_on(&Handle::current(), servers);
            tokio::select! {
                biased;
                () = self.task_responds() => {}
                () = Box::pin(renew_and_close(session, servers)) => return,
            }
            self.release_on(&session.runtime, &session.shared.servers);
        }
    }

    async fn task_responds(&self) {
        let pong = self.pong.notified();
        self.ping.notify_one();
        pong.await;
    }

    /// Returns when a renewal is late, and the task sends no heartbeat.
    async fn renewals_stall(&self) {
        let (lease, interval) = (&self.session.lease, self.heartbeat_interval());
        loop {
            self.renewal_late().await;
            let renewed = lease.renewed_at();
            let is_silent = timeout(interval, self.heartbeat.notified()).await.is_err();
            // A renewal just in time leaves the task no reason for a heartbeat.
            if is_silent && lease.renewed_at() == renewed {
                return;
            }
            sleep(interval).await;
        }
    }

    /// Returns when a release, or the closing of the session, is overdue, and the task is silent.
    async fn releases_stall(&self) {
        let (lease, acquisitions) = (&self.session.lease, &self.session.acquisitions);
        loop {
            tokio::select! {
                biased;
                _ = acquisitions.next_to_release(0) => {}
                () = lease.ended() => {}
            }
            sleep(RELEASE_OVERDUE).await;
            if (acquisitions.has_releases() || lease.loss().is_some())
                && timeout(RELEASE_OVERDUE, self.task_responds())
                    .await
                    .is_err()
            {
                return;
            }
        }
    }

    async fn renewal_late(&self) {
        let lease = &self.session.lease;
        loop {
            let late = lease.safe_until() - lease.duration / 100 * LEASE_LEFT_TO_CHECK;
            if Instant::now() >= late {
                return;
            }
            sleep_until(late).await;
        }
    }

    /// It is also how late a heartbeat may be.
    fn heartbeat_interval(&self) -> Duration {
        self.session.lease.duration / 100 * (LEASE_LEFT_TO_CHECK - LEASE_LEFT_TO_STANDBY)
    }
}

/// Returns the thread's runtime; none for a network that other runtimes cannot use.
pub(in crate::clerk) fn runtime_for(network: &dyn Network) -> Option<Handle> {
    let started = network.is_reached_from_any_runtime().then(thread)?;
    let warn = |error: &io::Error| {
        tracing::warn!(%error, "cannot start the renewal thread: blocking may cost a lease");
    };
    started.inspect_err(warn).ok()
}

/// Starts the thread for the first session of a process. It then stays.
fn thread() -> io::Result<Handle> {
    /// With the id of its process, because a forked child has the runtime but not the thread.
    static THREAD: Mutex<Option<(u32, Handle)>> = Mutex::new(None);
    let mut running = locked(&THREAD);
    if let Some((_, handle)) = running.as_ref().filter(|(of, _)| *of == process::id()) {
        return Ok(handle.clone());
    }
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let handle = runtime.handle().clone();
    thread::Builder::new()
        .name("lock-leases".to_owned())
        .spawn(move || {
            IS_STANDBY.set(true);
            runtime.block_on(pending::<Infallible>())
        })?;
    *running = Some((process::id(), handle.clone()));
    Ok(handle)
}
