//! Starts the task of a session, and acts for that task while its runtime does not run.
//!
//! The runtime may be blocked by a long computation, be idle between two calls of `block_on`, or
//! have ended. Then the lease would end although its holder works, and a dropped guard would keep
//! its lock. So a thread of this library, one for all clerks of the process, watches each session.
//!
//! When a renewal or a release is overdue, the thread checks whether the task that owes it
//! responds. If it does, the servers are the cause, and more connections would not help. Otherwise
//! the thread does [all of the work](super::task) over its own connections, until the session's
//! task responds.

use std::convert::Infallible;
use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{io, process, thread};

use futures::future::BoxFuture;
use tokio::runtime::{Builder, Handle};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::task::{release_dropped, renew_and_close};
use super::{Kind, LeasedSession};
use crate::clerk::call::driven::Driven;
use crate::clerk::call::pending_releases::IS_STANDBY;
use crate::clerk::call::server_list::ServerList;
use crate::config::{LEASE_LEFT_TO_CHECK, LEASE_LEFT_TO_STANDBY, RELEASE_OVERDUE, URGENT_CHECK};
use crate::poison::locked;
use crate::transport::Network;

/// What the task of a session and the standby thread share.
struct Handover {
    session: Arc<LeasedSession>,
    /// The work that sends the releases, which only one of the two runs at a time. A release that
    /// stalls with its runtime would stop the session's window of calls, so a takeover drops it.
    releases: Mutex<Option<Driven<BoxFuture<'static, ()>>>>,
    /// The task sends heartbeats while a renewal is late. It sends them on a timer, because a busy
    /// runtime is slow to run a task that another thread has woken.
    heartbeat: Notify,
    task: Ping,
    /// The releases have a task of their own, which can be stuck alone: no worker steals the task
    /// that a blocked worker has woken last.
    releaser: Arc<Ping>,
}

/// Shows whether a task runs.
#[derive(Default)]
struct Ping {
    ping: Notify,
    pong: Notify,
}

/// Notes the end of a session's task, also if its runtime drops it.
struct Running(Arc<LeasedSession>);

/// Starts the task of `session`, and has the thread stand by for it.
pub(super) fn start(session: &Arc<LeasedSession>) {
    let handover = Arc::new(Handover {
        session: session.clone(),
        releases: Mutex::default(),
        heartbeat: Notify::new(),
        task: Ping::default(),
        releaser: Arc::default(),
    });
    handover.release_on(&session.runtime, &session.shared.servers);
    let task = handover.clone();
    let running = Running(session.clone());
    session.runtime.spawn(async move {
        let session = &task.session;
        let _running = running;
        tokio::select! {
            biased;
            () = renew_and_close(session, &session.shared.servers) => {}
            never = task.send_heartbeats(), if session.standby.is_some() => match never {},
            never = task.task.answer(), if session.standby.is_some() => match never {},
        }
    });
    if let Some(thread) = &session.standby {
        let closed = session.closed.clone();
        thread.spawn(closed.run_until_cancelled_owned(handover.stand_by()));
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.0.task_ended.cancel();
        if self.0.standby.is_none() {
            self.0.note_closed();
        }
    }
}

impl Ping {
    async fn answer(&self) -> Infallible {
        loop {
            self.ping.notified().await;
            // The reply waits for a timer, because a runtime may still run tasks while the thread
            // that drives its timers is blocked.
            sleep(Duration::from_millis(1)).await;
            self.pong.notify_waiters();
        }
    }

    async fn responds(&self) {
        let pong = self.pong.notified();
        self.ping.notify_one();
        pong.await;
    }

    async fn is_silent_for(&self, limit: Duration) -> bool {
        timeout(limit, self.responds()).await.is_err()
    }
}

impl Handover {
    fn release_on(&self, runtime: &Handle, servers: &Arc<ServerList>) {
        let releases = release_dropped(self.session.clone(), servers.clone());
        let ping = self.releaser.clone();
        let releases = async move {
            tokio::select! {
                biased;
                () = releases => {}
                never = ping.answer() => match never {},
            }
        };
        *locked(&self.releases) = Some(Driven::on(runtime, releases));
    }

    async fn send_heartbeats(&self) -> Infallible {
        loop {
            self.renewal_late().await;
            self.heartbeat.notify_one();
            sleep(self.heartbeat_interval()).await;
        }
    }

    /// Runs on the thread until the session is closed.
    async fn stand_by(self: Arc<Self>) {
        let session = &self.session;
        loop {
            tokio::select! {
                biased;
                () = session.task_ended.cancelled() => {}
                () = self.renewals_stall() => {}
                () = self.releases_stall() => {}
                () = self.urgent_work_stalls() => {}
            }
            tracing::debug!(session = %session.opened.id, "the standby thread takes over");
            let servers = &session.shared.standby_servers();
            self.release_on(&Handle::current(), servers);
            tokio::select! {
                biased;
                () = self.task.responds() => {}
                () = Box::pin(renew_and_close(session, servers)) => return,
            }
            self.release_on(&session.runtime, &session.shared.servers);
        }
    }

    /// Returns when a renewal is late, and the task sends no heartbeat.
    async fn renewals_stall(&self) {
        let lease = &self.session.lease;
        let interval = self.heartbeat_interval();
        loop {
            self.renewal_late().await;
            let renewed = lease.renewed_at();
            let is_silent = timeout(interval, self.heartbeat.notified()).await.is_err();
            // If a renewal succeeded just in time, the task had no reason to send a heartbeat.
            if is_silent && lease.renewed_at() == renewed {
                return;
            }
            sleep(interval).await;
        }
    }

    /// Returns when a release, or the closing of the session, is overdue, and its task is silent.
    async fn releases_stall(&self) {
        let lease = &self.session.lease;
        let acquisitions = &self.session.acquisitions;
        loop {
            tokio::select! {
                biased;
                _ = acquisitions.next_to_release(0) => {}
                () = lease.ended() => {}
            }
            sleep(RELEASE_OVERDUE).await;
            let owing = match lease.loss() {
                Some(_) => &self.task,
                None if acquisitions.has_releases() => &self.releaser,
                None => continue,
            };
            if owing.is_silent_for(RELEASE_OVERDUE).await {
                return;
            }
        }
    }

    /// Returns when the task is silent, although it must run more often than the lease requires.
    async fn urgent_work_stalls(&self) {
        let LeasedSession { urgent, kind, .. } = &*self.session;
        let mut has_begun = urgent.subscribe();
        loop {
            // `has_begun` is itself a receiver, so a count of 1 means that nothing is urgent.
            while urgent.receiver_count() == 1 && *kind != Kind::Resumed {
                let _ = has_begun.changed().await;
            }
            sleep(URGENT_CHECK).await;
            if self.task.is_silent_for(URGENT_CHECK).await {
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

    /// The time between two heartbeats, which is also how late a heartbeat may be.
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
    /// The thread's runtime and the id of its process. The id is needed because a forked child has
    /// the runtime but not the thread.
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
