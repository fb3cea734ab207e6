//! Limits the connections of an HTTP listener, so that idle connections cannot exhaust it.
//!
//! While a new connection waits for a slot, the longest-idle connection is closed, and keep-alive
//! is off. A connection counts as idle until a complete request has arrived on it.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{sleep, timeout};

/// How long a connection may be idle before it can be evicted. Too low: in a burst, connections are
/// closed before their requests arrive. Too high: silent connections delay renewals. 500 ms covers
/// a TLS handshake and a request between continents.
const GRACE: Duration = Duration::from_millis(500);

/// The slots of a listener.
pub(super) struct Slots {
    free: Arc<Semaphore>,
    /// Has a permit while an idle connection should close. Idle connections queue for the permit,
    /// the longest-idle first.
    eviction: Semaphore,
    is_wanted: AtomicBool,
}

/// The slot of a connection, until this is dropped.
pub(super) struct Slot {
    slots: Arc<Slots>,
    is_busy: watch::Sender<bool>,
    _permit: OwnedSemaphorePermit,
}

impl Slots {
    pub(super) fn new(count: usize) -> Arc<Self> {
        Arc::new(Self {
            free: Arc::new(Semaphore::new(count.min(Semaphore::MAX_PERMITS))),
            eviction: Semaphore::new(0),
            is_wanted: AtomicBool::new(false),
        })
    }

    /// Waits for a slot, and makes room for it. For one caller at a time.
    pub(super) async fn take(self: &Arc<Self>) -> Slot {
        if self.free.available_permits() == 0 {
            self.is_wanted.store(true, Ordering::Relaxed);
            self.eviction.add_permits(1);
        }
        let permit = self.free.clone().acquire_owned().await;
        self.is_wanted.store(false, Ordering::Relaxed);
        self.eviction.forget_permits(usize::MAX);
        Slot {
            slots: self.clone(),
            is_busy: watch::Sender::new(false),
            _permit: permit.expect("nobody closes the semaphore"),
        }
    }
}

impl Slot {
    /// Keeps the slot while a request is answered.
    pub(super) async fn busy<T>(&self, answering: impl Future<Output = T>) -> T {
        self.is_busy.send_replace(true);
        let answer = answering.await;
        self.is_busy.send_replace(false);
        answer
    }

    /// Whether another connection waits for a slot.
    pub(super) fn is_wanted(&self) -> bool {
        self.slots.is_wanted.load(Ordering::Relaxed)
    }

    /// Calls `report` whenever the connection has been idle for `time`.
    pub(super) async fn when_idle_for(&self, time: Duration, report: impl Fn()) -> Infallible {
        let mut is_busy = self.is_busy.subscribe();
        loop {
            let is_idle = !*is_busy.borrow_and_update();
            if is_idle {
                if timeout(time, is_busy.changed()).await.is_ok() {
                    continue;
                }
                report();
            }
            is_busy.changed().await.expect("the slot has the sender");
        }
    }

    /// Waits until the connection must close for another one.
    pub(super) async fn evicted(&self) {
        let mut is_busy = self.is_busy.subscribe();
        loop {
            let is_idle = !*is_busy.borrow_and_update();
            let eviction = async {
                sleep(GRACE).await;
                self.slots.eviction.acquire().await
            };
            tokio::select! {
                biased;
                _ = is_busy.changed() => {}
                Ok(permit) = eviction, if is_idle => return permit.forget(),
            }
        }
    }
}
