//! Waiters with a time limit at servers that do not know withdrawals.

use super::fake::Kind;
use super::*;
use crate::service::Acquired::Queued;
use crate::service::Outdated;

const ROUND_TRIP: Duration = Duration::from_millis(40);
const LIMIT: Duration = Duration::from_millis(500);

/// Three waiters give up in quick succession. The first wastes a grant, and the release of the
/// second is still on its way when the third leaves its entry to a patient one.
async fn an_entry_is_inherited(make_old: impl FnOnce(&Fake)) {
    let pair = Pair::up().await;
    make_old(&pair.a);
    pair.a.on_acquires([Queued; 4]);
    pair.a.on(Kind::Open, Reply::Late(ROUND_TRIP));
    pair.a.on(Kind::Acquire, Reply::Late(ROUND_TRIP));
    pair.a.on(Kind::Release, Reply::Late(ROUND_TRIP));
    let clerk = pair.clerk().await;
    let mut waiters = Vec::new();
    for limit in [LIMIT, 2 * LIMIT, 2 * LIMIT + ROUND_TRIP / 2, 100 * LIMIT] {
        waiters.push(tokio::spawn(clerk.request("x").timeout(limit).acquire()));
    }
    sleep(3 * LIMIT).await;
    let mut released = pair.a.released();
    released.sort_unstable();
    assert_eq!(released, [0, 1, 3]);
}

#[tokio::test(start_paused = true)]
async fn an_entry_is_inherited_at_an_old_server() {
    an_entry_is_inherited(|server| server.speaks(17)).await;
}

#[tokio::test(start_paused = true)]
async fn an_entry_is_inherited_at_a_server_that_relays_to_an_old_leader() {
    let outdated = Reply::LateNo(ROUND_TRIP, Outdated::Server(ServerId::B).into());
    an_entry_is_inherited(|server| server.on(Kind::Withdraw, outdated)).await;
}
