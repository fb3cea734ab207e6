//! A listing for a backup or an export: complete, of one cluster, and dated.

use std::time::SystemTime;

use super::lazy_client::{Failure, LazyClient};
use super::survey::{Wait, leading, survey};
use crate::exit::complain;
use lockservice::clerk::{Clerk, Denial, Error, Unavailable};
use lockservice::inspect::LockInfo;
use lockservice::types::{ClusterId, Token, UnixTime};

/// The locks with a prefix, and what the servers have said after they were read.
pub(super) struct Listing {
    pub(super) locks: Vec<LockInfo>,
    pub(super) cluster: ClusterId,
    /// The later of this machine's clock and the leader's. Too early a date would end the records
    /// early.
    pub(super) date: UnixTime,
    /// The other of those clocks, if they differ.
    pub(super) earlier_clock: Option<UnixTime>,
    pub(super) highest_token: Token,
}

/// Lists the locks with `prefix`. Fails if the access policy may have hidden one, or if the servers
/// have lost their state meanwhile.
pub(super) async fn list_all(client: &mut LazyClient, prefix: &str) -> Result<Listing, Failure> {
    let clerk = client.clerk().await?;
    check_sees_all(&clerk, prefix).await?;
    let before = ask_servers(client, &clerk).await?.cluster;
    let locks = clerk.list(prefix).await?;
    // The policy may have been reloaded, or another server may have taken over.
    check_sees_all(&clerk, prefix).await?;
    let listing = ask_servers(client, &clerk).await?;
    if listing.cluster != before {
        return Err(Failure::StateLost(before, listing.cluster));
    }
    let is_retained = |lock: &LockInfo| lock.holders().any(|it| it.retained_for.is_some());
    for lock in locks
        .iter()
        .filter(|it| it.may_omit_holders() && is_retained(it))
    {
        let name = &lock.name;
        let warning = format!("warning: `{name}` has too many holders to save them all");
        complain("lockc", &warning);
    }
    Ok(Listing { locks, ..listing })
}

/// Returns a listing without locks.
async fn ask_servers(client: &LazyClient, clerk: &Clerk) -> Result<Listing, Failure> {
    let mut reports = survey(&client.cluster, client.timeout, Wait::ForLeader).await;
    if leading(&reports).is_none() {
        // The identity's quota may leave no connection beside those of the clerk.
        reports = clerk.status().await;
    }
    let listing = leading(&reports).and_then(|status| {
        let own = UnixTime::from(SystemTime::now());
        let theirs = status.clock.map_or(own, |it| UnixTime(it.as_secs()));
        Some(Listing {
            locks: Vec::new(),
            cluster: status.cluster?,
            date: own.max(theirs),
            earlier_clock: (own != theirs).then_some(own.min(theirs)),
            highest_token: status.highest_token?,
        })
    });
    listing.ok_or(Failure::NotSeen(client.timeout))
}

/// Looks at the name `PREFIX*`. No rule of a policy has a `*` before its end, so only one that
/// includes every name with the prefix allows that.
async fn check_sees_all(clerk: &Clerk, prefix: &str) -> Result<(), Failure> {
    let pattern = format!("{prefix}*");
    let Err(error) = clerk.show(&pattern).await.map_err(Error::from) else {
        return Ok(());
    };
    Err(match error.unavailable() {
        Some(Unavailable::Denied(Denial::Lacks(_))) => Failure::PartialView(pattern),
        _ => Failure::Clerk(error),
    })
}
