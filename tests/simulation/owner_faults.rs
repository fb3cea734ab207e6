//! Faults of the owners' hosts, and inspections of their locks meanwhile and afterwards.

use futures::future::join_all;
use lockservice::inspect::LockMode;
use lockservice::types::LockName;

use super::context::{Context, HostAction, pass};
use super::fault_scheduler::{clerk, cut, mend};
use super::lock_model::{AcquireAttempt, now};
use super::network::{host, owner_host};
use super::owners::Owners;
use super::rng::Rng;

/// Cuts owners off, and crashes and restarts their hosts.
pub(crate) async fn inject(context: Context, owners: Owners, mut rng: Rng) {
    if owners.count == 0 {
        return;
    }
    loop {
        pass(rng.millis(20..500)).await;
        let number = victim(&context, &owners, &mut rng);
        let owner = owner_host(number);
        match rng.within(0..4) {
            0 => cut(&context, &owner, &mut rng).await,
            1 => {
                isolate(&context, &owner);
                pass(rng.millis(10..2 * owners.lease_millis())).await;
            }
            _ => {
                // Unless the host is isolated first, the crash closes its connections, as when a
                // process exits.
                if rng.one_in(2) {
                    isolate(&context, &owner);
                }
                context.act(HostAction::Crash(number));
                pass(rng.millis(0..2 * owners.lease_millis())).await;
            }
        }
        for server in context.servers().ids() {
            mend(&context, &owner, server);
        }
        context.act(HostAction::Revive(number));
    }
}

/// Picks an owner, preferably one that holds a lock.
fn victim(context: &Context, owners: &Owners, rng: &mut Rng) -> usize {
    let number = rng.within(0..owners.count as u64);
    let holders = owners.names().filter_map(|name| {
        let name = LockName::new(name).expect("a name");
        context.model().holder(&name)
    });
    let holder = holders.last().filter(|_| !rng.one_in(3));
    holder.unwrap_or_else(|| usize::try_from(number).expect("a few"))
}

fn isolate(context: &Context, owner: &str) {
    context.log(format_args!("{owner} is cut off from all servers"));
    for server in context.servers().ids() {
        context.faults().cut(owner, server);
        turmoil::partition(owner, host(server));
    }
}

/// Crashes an owner for good in half of the runs, with its locks and queue entries.
pub(crate) fn lose_one(context: &Context, owners: &Owners, rng: &mut Rng) {
    if owners.count > 0 && rng.one_in(2) {
        context.act(HostAction::Crash(0));
        context.note_owner_gone(0);
    }
}

/// Inspects the locks in a loop.
pub(crate) async fn watch(context: Context, owners: Owners, mut rng: Rng) -> turmoil::Result {
    if owners.count == 0 {
        return Ok(());
    }
    let clerk = clerk(&context).await?;
    loop {
        for name in owners.names() {
            let asked = now();
            if let Ok(lock) = clerk.show(&name).await
                && let Err(wrong) = context.model().inspected(lock, asked)
            {
                context.report_violation(wrong);
            }
        }
        pass(rng.millis(5..60)).await;
    }
}

/// Checks that a new owner is granted every lock after all owners have gone, within a lease or when
/// the retention ends.
pub(crate) async fn succeed(context: &Context, owners: &Owners) -> turmoil::Result {
    if owners.count == 0 {
        return Ok(());
    }
    let clerk = clerk(context).await?;
    let succeed_in = async |name: String| {
        let asked = AcquireAttempt {
            owner: owners.count,
            at: now(),
            after: None,
            mode: LockMode::Exclusive,
            weight: 1,
            has_value: false,
            is_only: true,
        };
        let after = owners.longest_stay() + context.peer_timeout();
        let guard = clerk.request(&name).timeout(after).acquire().await;
        let guard = guard.map_err(|error| format!("{name} is not free: {error}"))?;
        let held = context.model().granted(guard, asked)?;
        context
            .model()
            .given_up(held)?
            .release(context.model())
            .await
    };
    for succeeded in join_all(owners.names().map(succeed_in)).await {
        succeeded?;
    }
    let mut left = clerk.list("owned-").await?;
    // The records of jobs outlast the run.
    left.retain(|lock| !lock.name.as_str().contains("/.once/"));
    clerk.close().await;
    if left.is_empty() {
        Ok(())
    } else {
        Err(format!("something is left of what was owned: {left:?}").into())
    }
}
