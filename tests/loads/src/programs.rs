//! The programs of a cell: its callers, and two bystanders. They use only released API.

use std::fmt::Debug;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::client::{AcquireError, CallError, Clerk, LockGuard, ReleaseError};
use crate::grid::{Cell, Ending, Names, Requests};
use crate::outcome::{BATCH, DONE, LOST, Outcome};

/// Enough for a failover at the longest distance.
const BYSTANDER_PATIENCE: Duration = Duration::from_secs(3);

/// How long a caller holds its lock on a cluster. Without it, patient callers may or may not fall
/// into step with the syncs, which changes their figure by a factor of two.
const WORK: Duration = Duration::from_millis(5);

/// How many callers share the hot lock beside a batch.
const HOT_CALLERS: u32 = 32;

/// What the programs of a cell share.
pub(crate) struct Programs {
    pub(crate) cell: Cell,
    /// Earlier completions do not count, as queues take time to fill.
    pub(crate) counts_from: Instant,
    pub(crate) end: Instant,
    /// The pause after each request, which keeps a long cell cheap.
    pub(crate) think_time: Duration,
    pub(crate) outcome: Mutex<Outcome>,
}

impl Programs {
    pub(crate) async fn caller(self: Arc<Self>, clerk: Clerk, caller: u32) {
        let mut random = fastrand::Rng::with_seed(caller.into());
        loop {
            let name = self.name(caller, &mut random);
            if !self.cell.requests.can_wait() {
                if let Err(cause) = self.take_if_free(&clerk, &name).await {
                    self.count(&cause);
                }
                sleep(self.think_time).await;
                continue;
            }
            match self.acquire(&clerk, &name, caller, &mut random).await {
                Ok(guard) if matches!(self.cell.requests, Requests::Holders(_)) => {
                    let is_lost = timeout_at(self.end, guard.lost()).await.is_ok();
                    return self.count(if is_lost { LOST } else { DONE });
                }
                Ok(guard) if self.is_batch(caller) => self.release(guard, BATCH).await,
                Ok(guard) => {
                    if self.cell.sync_time.is_some() {
                        sleep(WORK).await;
                    }
                    self.release(guard, DONE).await;
                }
                Err(cause) => self.count(&cause),
            }
            sleep(self.think_time).await;
        }
    }

    fn is_batch(&self, caller: u32) -> bool {
        self.cell.names == Names::HotBesideBatch && caller >= HOT_CALLERS
    }

    fn name(&self, caller: u32, random: &mut fastrand::Rng) -> String {
        let name = match self.cell.names {
            Names::HotBesideBatch if self.is_batch(caller) => caller,
            Names::One | Names::HotBesideBatch => 0,
            Names::Hundred => random.u32(..100),
            Names::Own => caller,
        };
        name.to_string()
    }

    /// Takes a lock without waiting for it, and gives it back.
    async fn take_if_free(&self, clerk: &Clerk, name: &str) -> Result<(), String> {
        if self.cell.requests == Requests::Tries {
            let tried = self.or_drop(clerk.try_acquire(name)).await?;
            let guard = tried.map_err(|error| cause(&error))?.acquired();
            self.release(guard.ok_or("Held")?, DONE).await;
            return Ok(());
        }
        let cause = |error| match error {
            CallError::Unavailable { reason, .. } => variant(&reason),
            error => variant(&error),
        };
        // A lock that is held is unlocked too, because a call that was given up may have taken it.
        self.or_drop(clerk.lock(name)).await?.map_err(cause)?;
        self.or_drop(clerk.unlock(name)).await?.map_err(cause)?;
        self.complete(DONE);
        Ok(())
    }

    async fn or_drop<T>(&self, call: impl Future<Output = T>) -> Result<T, &'static str> {
        match self.cell.patience {
            Some((limit, Ending::Drop)) => timeout(limit, call).await.map_err(|_| "Dropped"),
            _ => Ok(call.await),
        }
    }

    async fn acquire(
        &self,
        clerk: &Clerk,
        name: &str,
        caller: u32,
        random: &mut fastrand::Rng,
    ) -> Result<LockGuard, String> {
        let request = clerk.request(name);
        let request = match self.cell.requests {
            Requests::Writers | Requests::Unowned | Requests::Tries => request,
            Requests::Both if random.bool() => request,
            Requests::Both | Requests::Readers | Requests::Holders(_) => request.shared(),
        };
        let acquired = match self.cell.patience.filter(|_| !self.is_batch(caller)) {
            None => request.acquire().await,
            Some((limit, Ending::Limit)) => request.timeout(limit).acquire().await,
            Some((limit, Ending::Mixed)) if caller.is_multiple_of(2) => {
                request.timeout(limit).acquire().await
            }
            Some((limit, Ending::Drop | Ending::Mixed)) => timeout(limit, request.acquire())
                .await
                .map_err(|_| "Dropped")?,
        };
        acquired.map_err(|error| cause(&error))
    }

    /// Takes the free lock `name` again and again: alone, or as several readers `together`.
    pub(crate) async fn bystander(self: Arc<Self>, clerk: Clerk, name: &str, together: u32) {
        let once = async |_| {
            let request = clerk.request(name).timeout(BYSTANDER_PATIENCE);
            let request = if together > 1 {
                request.shared()
            } else {
                request
            };
            match request.acquire().await {
                Ok(guard) => self.release(guard, name).await,
                Err(error) => self.count(&format!("{name}-{}", cause(&error))),
            }
        };
        loop {
            join_all((0..together).map(&once)).await;
            sleep(self.think_time).await;
        }
    }

    async fn release(&self, guard: LockGuard, completion: &str) {
        match guard.release().await {
            Ok(()) => self.complete(completion),
            Err(ReleaseError::Lost(_)) => self.count(LOST),
            Err(error) => self.count(&format!("release-{}", variant(&error))),
        }
    }

    fn complete(&self, completion: &str) {
        if Instant::now() >= self.counts_from {
            self.count(completion);
        }
    }

    fn count(&self, name: &str) {
        self.outcome.lock().expect("no panic").add(name, 1);
    }
}

fn cause(error: &AcquireError) -> String {
    match error {
        AcquireError::Unavailable(reason) => variant(reason),
        error => variant(error),
    }
}

/// The name of an enum's variant. A `match` would not compile with every release.
fn variant(error: &impl Debug) -> String {
    format!("{error:?}")
        .chars()
        .take_while(char::is_ascii_alphabetic)
        .collect()
}
