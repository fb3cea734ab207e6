//! The watches of a shell, one for each prefix.
//!
//! Only a server can confirm that nothing has changed. So a shell asks for several heartbeats
//! within its timeout. If none arrives, it reports an error, and not that nothing has changed.

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::refused::{MAX_WATCHES, Refused};
use crate::lockc::lazy_client::{Failure, LazyClient};
use crate::lockc::locks::changes_json;
use lockservice::clerk::Watch;
use lockservice::inspect::LockChange;
use lockservice::internals::config::WATCH_EVERY;

/// The fewest heartbeats within a timeout.
const HEARTBEATS_IN_TIMEOUT: u32 = 4;

/// The watch for each prefix, with the number of its gaps that were already reported.
#[derive(Debug, Default)]
pub(super) struct Watches(BTreeMap<String, (Watch, u64)>);

impl Watches {
    /// Waits for changes since the last call for this prefix, for at most the timeout. The first
    /// call returns the locks that are held. The answer is JSON.
    pub(super) async fn changes(
        &mut self,
        client: &mut LazyClient,
        prefix: String,
    ) -> Result<String, Refused> {
        if let Some((watch, gaps)) = self.0.get_mut(&prefix) {
            let changes = wait(client, watch).await?;
            let has_missed = mem::replace(gaps, watch.gaps()) < watch.gaps();
            return Ok(changes_json(has_missed.then_some(&prefix), &changes)?);
        }
        if self.0.len() >= MAX_WATCHES {
            return Err(Refused::TooManyWatches);
        }
        let every = interval(client.timeout);
        let (watch, held) = client.watch(&prefix, every).await?;
        self.0.insert(prefix, (watch, 0));
        Ok(changes_json(None, &held)?)
    }
}

async fn wait(client: &mut LazyClient, watch: &mut Watch) -> Result<Vec<LockChange>, Failure> {
    let limit = client.timeout;
    let begun = Instant::now();
    let waited = client.inspect(async |_| timeout(limit, watch.changes()).await.ok().transpose());
    if let Some(changes) = waited.await? {
        return Ok(changes);
    }
    if watch.age().is_some_and(|age| age <= begun.elapsed()) {
        return Ok(Vec::new());
    }
    Err(Failure::NotSeen(limit))
}

fn interval(timeout: Duration) -> Duration {
    WATCH_EVERY.min(timeout / HEARTBEATS_IN_TIMEOUT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_heartbeat_is_due_every_second_and_several_times_within_a_short_timeout() {
        for (timeout, every) in [(10_000, 1_000), (4_000, 1_000), (2_000, 500), (100, 25)] {
            let timeout = Duration::from_millis(timeout);
            assert_eq!(interval(timeout), Duration::from_millis(every));
        }
    }
}
