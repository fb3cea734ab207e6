//! Stands for a database. As in a real one, a commit that was sent takes effect even if its caller
//! is dropped.

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use lockservice::Token;
use tokio::sync::Semaphore;
use tokio::time::sleep;
use tokio_util::task::TaskTracker;

const COMMIT_TIME: Duration = Duration::from_millis(100);

/// How many commits the disk takes at once.
pub(crate) const DISK_QUEUE: u32 = 16;

#[derive(Clone)]
pub(crate) struct Pool {
    bookings: Arc<Mutex<HashMap<u64, u64>>>,
    pub(crate) commits: TaskTracker,
    pub(crate) disk: Arc<Semaphore>,
}

impl Default for Pool {
    fn default() -> Self {
        Self {
            bookings: Arc::default(),
            commits: TaskTracker::new(),
            disk: Arc::new(Semaphore::new(DISK_QUEUE as usize)),
        }
    }
}

impl Pool {
    /// Returns the number of bookings of the account.
    pub(crate) fn read(&self, account: u64) -> u64 {
        let bookings = self.bookings.lock().expect("nothing panics under it");
        bookings.get(&account).copied().unwrap_or(0)
    }

    async fn commit(self, account: u64, count: u64) {
        let _slot = self.disk.acquire().await.expect("it is never closed");
        sleep(COMMIT_TIME).await;
        let mut bookings = self.bookings.lock().expect("nothing panics under it");
        bookings.insert(account, count);
    }
}

/// Reads a row and writes it back, so two of these at once lose an update.
pub(crate) async fn book(pool: &Pool, account: u64, token: Token) -> io::Result<()> {
    let count = pool.read(account) + 1;
    let commit = pool.commits.spawn(pool.clone().commit(account, count));
    commit.await?;
    println!("booking {count} of account {account} has token {token}");
    Ok(())
}
