//! Loads the servers: clerks take and free locks without a pause. Each call in flight has a lock of
//! its own, unless the load is contended.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::cluster::Cluster;
use crate::lockc::latency::Latencies;
use crate::lockc::lazy_client::Failure;
use lockservice::clerk::{Clerk, ConnectError, TryAcquired};
use lockservice::internals::poison::locked;

/// The load to apply.
#[derive(Debug, Clone, Copy)]
pub(super) struct Load {
    pub(super) operations: Operations,
    pub(super) clerks: u32,
    pub(super) in_flight: u32,
    pub(super) timeout: Duration,
}

/// The calls that take and free a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Operations {
    /// `lock` and `unlock`.
    Unowned,
    /// `try_acquire` and `release`.
    Owned,
    /// `acquire` and `release` of one lock. Only the former counts, so each call is a handover.
    Contended,
}

/// The result of a load.
#[derive(Debug)]
pub(super) struct LoadCounters {
    pub(super) latencies: Latencies,
    pub(super) failed: u64,
    pub(super) last_failure: Option<Failure>,
}

impl LoadCounters {
    pub(super) fn new() -> Self {
        Self {
            latencies: Latencies::new(),
            failed: 0,
            last_failure: None,
        }
    }

    fn add(&mut self, took: Duration, failure: Option<Failure>) {
        if failure.is_none() {
            self.latencies.record(took);
        } else {
            self.failed += 1;
            self.last_failure = failure;
        }
    }
}

/// A load that is being applied.
#[derive(Debug)]
pub(super) struct Running {
    clerks: Vec<Clerk>,
    callers: JoinSet<()>,
    stop: CancellationToken,
    counters: Arc<Mutex<LoadCounters>>,
}

impl Load {
    /// Connects the clerks and begins to call. `prefix` begins the name of every lock.
    pub(super) async fn begin(
        &self,
        cluster: &Cluster,
        prefix: &str,
    ) -> Result<Running, ConnectError> {
        let mut running = Running {
            clerks: Vec::new(),
            callers: JoinSet::new(),
            stop: CancellationToken::new(),
            counters: Arc::new(Mutex::new(LoadCounters::new())),
        };
        for n in 0..self.clerks {
            let builder = cluster.clerk().timeout(self.timeout);
            let clerk = builder.connect().await?;
            running.clerks.push(clerk.clone());
            for m in 0..self.in_flight {
                let lock = match self.operations {
                    Operations::Unowned | Operations::Owned => format!("{prefix}/{n}/{m}"),
                    Operations::Contended => prefix.to_owned(),
                };
                let caller = Caller {
                    clerk: clerk.clone(),
                    lock,
                    timeout: self.timeout,
                    asked: Instant::now(),
                    counters: running.counters.clone(),
                    stop: running.stop.clone(),
                };
                running.callers.spawn(caller.call(self.operations));
            }
        }
        Ok(running)
    }
}

impl Running {
    /// How many calls have been answered.
    pub(super) fn answered(&self) -> u64 {
        locked(&self.counters).latencies.count()
    }

    /// The result since the load began, or since the last time this was called.
    pub(super) fn take_counters(&self) -> LoadCounters {
        std::mem::replace(&mut locked(&self.counters), LoadCounters::new())
    }

    /// Ends the load. Every lock is free again, unless a call failed.
    pub(super) async fn end(mut self) {
        self.stop.cancel();
        while self.callers.join_next().await.is_some() {}
        for clerk in self.clerks {
            clerk.close().await;
        }
    }
}

/// One call in flight.
struct Caller {
    clerk: Clerk,
    lock: String,
    /// The longest wait for the lock.
    timeout: Duration,
    /// When the previous call ended, and so this one began.
    asked: Instant,
    counters: Arc<Mutex<LoadCounters>>,
    stop: CancellationToken,
}

impl Caller {
    /// Calls until it is stopped.
    async fn call(mut self, operations: Operations) {
        self.asked = Instant::now();
        while !self.stop.is_cancelled() {
            match operations {
                Operations::Unowned => self.lock_and_unlock().await,
                Operations::Owned => self.acquire_and_release().await,
                Operations::Contended => self.wait_and_release().await,
            }
        }
    }

    async fn lock_and_unlock(&mut self) {
        let answer = self.clerk.lock(&self.lock).await;
        self.add(answer);
        let answer = self.clerk.unlock(&self.lock).await;
        self.add(answer);
    }

    async fn acquire_and_release(&mut self) {
        let answer = self.clerk.try_acquire(&self.lock).await;
        if let Some(TryAcquired::Acquired(guard)) = self.add(answer) {
            self.add(guard.release().await);
        }
    }

    async fn wait_and_release(&mut self) {
        let request = self.clerk.request(&self.lock).timeout(self.timeout);
        let granted = request.acquire().await;
        if let Some(guard) = self.add(granted)
            && let Err(error) = guard.release().await
        {
            self.add(Err::<(), _>(error));
        }
        self.asked = Instant::now();
    }

    fn add<T, E>(&mut self, answer: Result<T, E>) -> Option<T>
    where
        Failure: From<E>,
    {
        let (answer, failure) = match answer {
            Ok(answer) => (Some(answer), None),
            Err(failure) => (None, Some(Failure::from(failure))),
        };
        let asked = std::mem::replace(&mut self.asked, Instant::now());
        locked(&self.counters).add(self.asked - asked, failure);
        answer
    }
}
