//! `lock` and `unlock` with tarpc's generated client, without a `Clerk`. The primary dies, and a
//! call that is repeated at the backup is not executed again.
//!
//! ```text
//! cargo run --locked --example plain_tarpc
//! ```
//!
//! The module `lockservice::protocol` has the rules that such a client follows.

use std::error::Error;
use std::time::Duration;

use lockservice::clerk::Refusal;
use lockservice::protocol::{CallId, LockServiceClient, connect};
use lockservice::tarpc::context;
use lockservice::testkit::{Pair, PairOptions};
use lockservice::types::{ClientId, Seq};
use lockservice::{ServerId, SystemNetwork};
use tokio::time::{sleep, timeout};

const NAME: &str = "jobs/nightly";

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    // The pair is two servers on loopback TCP, and A is the primary.
    let mut pair = Pair::start(PairOptions::threads()).await;
    let network = SystemNetwork::default();
    let primary = connect(&network, pair.servers().address(ServerId::A)).await?;
    let backup = connect(&network, pair.servers().address(ServerId::B)).await?;

    let client = ClientId::random();
    let opened = primary.open_session(context::current(), client, None);
    let session = opened.await??.session;
    // This client makes one call at a time, so each call is also its first incomplete one.
    let call = |number| CallId {
        client,
        session,
        seq: Seq(number),
        first_incomplete: Seq(number),
    };

    let locked = lock(&primary, call(0)).await?;
    println!("call 0 at the primary:      lock() returns {locked}");
    assert!(locked);

    // Had the primary died before its reply, the client could not tell whether call 0 was executed.
    pair.kill(ServerId::A);

    // A second execution would find the lock held. The backup returns the recorded result instead.
    let locked = lock(&backup, call(0)).await?;
    println!("call 0 again at the backup: lock() returns {locked}");
    assert!(locked);

    // A new sequence number is a new call, and shows that the backup has the lock.
    let locked = lock(&backup, call(1)).await?;
    println!("call 1 at the backup:       lock() returns {locked}");
    assert!(!locked);

    let unlocked = backup.unlock(context::current(), call(2), NAME.into());
    let unlocked = unlocked.await??;
    println!("call 2 at the backup:       unlock() returns {unlocked}");
    assert!(unlocked);

    let closed = backup.close_session(context::current(), client, session);
    Ok(closed.await??)
}

/// Calls `lock`, and retries with the same `id` while the server is taking over.
async fn lock(server: &LockServiceClient, id: CallId) -> Result<bool, Box<dyn Error>> {
    let retries = async {
        loop {
            match server.lock(context::current(), id, NAME.into()).await? {
                Err(Refusal::NotReady | Refusal::Interrupted) => {
                    sleep(Duration::from_millis(50)).await;
                }
                result => return Ok(result?),
            }
        }
    };
    timeout(Duration::from_secs(30), retries).await?
}
