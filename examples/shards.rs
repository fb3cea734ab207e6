//! Spreads the shards, or partitions, of a service over its replicas. Each shard has one owner.
//!
//! ```text
//! lockd dev
//! cargo run --locked --example shards one    # also `two` and `three`, in other terminals
//! ```
//!
//! The replicas hold one shared lock, each with its id as the value, and observe it. Each computes
//! the same assignment from those ids, and campaigns for the lock of each of its shards. The locks
//! keep a shard exclusive while the replicas' views differ.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::error::Error;
use std::panic::resume_unwind;
use std::pin::pin;
use std::time::Duration;

use lockservice::{AcquireError, Clerk, ClerkBuilder, InspectError, Token};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// All replicas must have the same number.
pub(crate) const SHARDS: u32 = 64;

const GROUP: &str = "orders/replicas";

/// The pause before a shard's work starts again, after it has ended by itself or lost its lock.
const RESTART_PAUSE: Duration = Duration::from_secs(1);

#[tokio::main]
pub(crate) async fn main() -> Result<(), Box<dyn Error>> {
    let id = std::env::args().nth(1).ok_or("expected a unique ID")?;
    let clerk = ClerkBuilder::from_env()?.connect_lazily()?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let stop = CancellationToken::new();
    let trigger = stop.clone();
    tokio::spawn(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        trigger.cancel();
    });
    let ended = run_replica(&clerk, &id, &stop, serve).await;
    clerk.close().await;
    Ok(ended?)
}

/// Stands for the work of a shard. It must return soon after `leave` is cancelled. If the lock is
/// lost, it is dropped at its current await, so it sends `token` with each write.
async fn serve(shard: u32, token: Token, leave: CancellationToken) {
    println!("shard {shard} begins with token {token}");
    leave.cancelled().await;
    println!("shard {shard} ends");
}

/// Runs `work` for each shard of the replica `id`, until `stop` is cancelled and all work has
/// ended. It also stops, and then fails, if waiting does not help, as when access is denied.
///
/// Each shard has its own task, so the others go on while it blocks. Blocking work still belongs in
/// `tokio::task::block_in_place`, which hands the thread's other tasks to a new thread.
pub(crate) async fn run_replica<W: Future<Output = ()> + Send>(
    clerk: &Clerk,
    id: &str,
    stop: &CancellationToken,
    work: impl Fn(u32, Token, CancellationToken) -> W + Clone + Send + Sync + 'static,
) -> Result<(), lockservice::Error> {
    let assigned = watch::Sender::new(BTreeSet::new());
    let stop = stop.child_token();
    let mut shards = JoinSet::new();
    for shard in 0..SHARDS {
        let (clerk, assigned, work) = (clerk.clone(), assigned.subscribe(), work.clone());
        // An error or a panic of one shard stops the others.
        let stop_on_exit = stop.clone().drop_guard();
        shards.spawn(async move {
            let _stop_on_exit = stop_on_exit;
            own(&clerk, shard, assigned, &work).await
        });
    }
    let ended = tokio::select! {
        () = stop.cancelled() => Ok(()),
        error = stay_in_group(clerk, id) => Err(error.into()),
        error = follow_group(clerk, id, &assigned) => Err(error.into()),
    };
    // The replica has left the group by now. The end of the channel ends its shards.
    drop(assigned);
    // `join_all` would abort the work of the other shards after a panic.
    let mut results = Vec::new();
    while let Some(result) = shards.join_next().await {
        results.push(result);
    }
    for result in results {
        result.unwrap_or_else(|error| resume_unwind(error.into_panic()))?;
    }
    ended
}

/// Holds the group's lock, and joins again after a loss.
async fn stay_in_group(clerk: &Clerk, id: &str) -> AcquireError {
    loop {
        match clerk.request(GROUP).shared().value(id).campaign().await {
            Ok(guard) => eprintln!("{id} has left the group: {}", guard.lost().await),
            Err(error) => return error,
        }
    }
}

/// Publishes this replica's shards after each change of the group. An outage changes nothing.
async fn follow_group(
    clerk: &Clerk,
    id: &str,
    assigned: &watch::Sender<BTreeSet<u32>>,
) -> InspectError {
    let mut group = clerk.observe(GROUP);
    loop {
        match group.next().await.unwrap_or(Err(InspectError::Closed)) {
            Ok(holders) => {
                let values = holders.iter().filter_map(|it| it.value.as_ref());
                let replicas = values.map(lockservice::LockValue::as_str).collect();
                assigned.send_replace(shards_of(id, &replicas));
            }
            Err(InspectError::Unavailable(reason)) if !reason.is_permanent() => {
                eprintln!("{id} cannot observe the group: {reason}");
            }
            Err(error) => return error,
        }
    }
}

/// Rendezvous hashing with bounded loads: each shard goes to the replica with the highest hash that
/// has room. So few shards move when the group changes, and the shares differ by at most one.
///
/// The hash must be the same in every build, which that of the standard library is not.
pub(crate) fn shards_of(id: &str, replicas: &BTreeSet<&str>) -> BTreeSet<u32> {
    let mut shares: Vec<_> = replicas.iter().map(|it| (*it, BTreeSet::new())).collect();
    let least = SHARDS as usize / replicas.len().max(1);
    let mut extras = SHARDS as usize - least * replicas.len();
    for shard in 0..SHARDS {
        shares.sort_by_key(|(it, _)| Reverse(xxh3_64_with_seed(it.as_bytes(), shard.into())));
        let limit = least + usize::from(extras > 0);
        if let Some((_, share)) = shares.iter_mut().find(|(_, it)| it.len() < limit) {
            share.insert(shard);
            extras -= usize::from(share.len() > least);
        }
    }
    let own = shares.into_iter().find(|(it, _)| *it == id);
    own.map_or_default(|(_, share)| share)
}

/// Owns a shard whenever it is assigned to this replica, until the channel ends.
async fn own<W: Future<Output = ()>>(
    clerk: &Clerk,
    shard: u32,
    mut assigned: watch::Receiver<BTreeSet<u32>>,
    work: &impl Fn(u32, Token, CancellationToken) -> W,
) -> Result<(), AcquireError> {
    loop {
        let _ = assigned.wait_for(|it| it.contains(&shard)).await;
        if assigned.has_changed().is_err() {
            return Ok(());
        }
        let leave = CancellationToken::new();
        let mut term = pin!(run_term(clerk, shard, &leave, work));
        let moved = async { drop(assigned.wait_for(|it| !it.contains(&shard)).await) };
        tokio::select! {
            ended = &mut term => ended?,
            () = moved => {
                leave.cancel();
                term.await?;
            }
        }
    }
}

/// Waits for the lock of a shard, and runs its work once. `leave` ends the wait, and tells the work
/// to stop. The lock is released only when the work has ended.
async fn run_term<W: Future<Output = ()>>(
    clerk: &Clerk,
    shard: u32,
    leave: &CancellationToken,
    work: &impl Fn(u32, Token, CancellationToken) -> W,
) -> Result<(), AcquireError> {
    let campaign = clerk.campaign(format!("orders/shard/{shard}"));
    if let Some(guard) = leave.run_until_cancelled(campaign).await {
        let worked = guard?.with_guard(async |it| work(shard, it.token(), leave.clone()).await);
        if let Err(error) = worked.await {
            eprintln!("shard {shard}: {error}");
        }
        leave.run_until_cancelled(sleep(RESTART_PAUSE)).await;
    }
    Ok(())
}
