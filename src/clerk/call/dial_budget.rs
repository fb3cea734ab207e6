//! Limits the dials that the clerks of one thread have in flight to one address.
//!
//! If hundreds of clerks begin their TLS handshakes together, all finish late, and their runtime is
//! so busy that the standby thread takes it for blocked and dials again. In turns, the first are
//! done at once, and the runtime stays responsive.
//!
//! A budget must not make one fault the cause of another. So a hung server or a blocked runtime
//! uses up only its own budget, and no dial waits for long, as the others may just be distant.

use std::cell::RefCell;
use std::pin::pin;
use std::sync::{Arc, Weak};

use tokio::runtime::{self, Handle};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use super::backoff::jittered;
use crate::config::DIAL_TIMEOUT;
use crate::transport::Addr;

/// 16 handshakes keep a core busy on a local network, and delay other tasks by some milliseconds.
const DIALS_IN_FLIGHT: usize = 16;

thread_local! {
    static BUDGETS: RefCell<Vec<Budget>> = const { RefCell::new(Vec::new()) };
}

/// It lasts as long as a dial holds or awaits a permit.
struct Budget {
    runtime: runtime::Id,
    addr: Addr,
    permits: Weak<Semaphore>,
}

/// Runs a dial to `addr` when it is its turn. An overdue dial continues without its permit.
pub(super) async fn in_turn<T>(addr: &Addr, dial: impl Future<Output = T>) -> T {
    let mut dial = pin!(dial);
    if let Some(_permit) = permit(addr).await
        && let Ok(dialled) = timeout(DIAL_TIMEOUT, &mut dial).await
    {
        return dialled;
    }
    dial.await
}

async fn permit(addr: &Addr) -> Option<OwnedSemaphorePermit> {
    // A clerk may still dial while its thread's local variables are being dropped.
    let permits = BUDGETS
        .try_with(|it| permits_for(&mut it.borrow_mut(), addr))
        .ok()?;
    let waited = timeout(jittered(DIAL_TIMEOUT), permits.acquire_owned()).await;
    waited.ok()?.ok()
}

fn permits_for(budgets: &mut Vec<Budget>, addr: &Addr) -> Arc<Semaphore> {
    let runtime = Handle::current().id();
    budgets.retain(|it| it.permits.strong_count() > 0);
    let known = budgets
        .iter()
        .find(|it| it.runtime == runtime && it.addr == *addr);
    known
        .and_then(|it| it.permits.upgrade())
        .unwrap_or_else(|| {
            let permits = Arc::new(Semaphore::new(DIALS_IN_FLIGHT));
            budgets.push(Budget {
                runtime,
                addr: addr.clone(),
                permits: Arc::downgrade(&permits),
            });
            permits
        })
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::time::Duration;

    use futures::future::join_all;
    use tokio::time::{Instant, sleep};

    use super::*;

    /// Returns after how many milliseconds each of `count` dials begins, if each takes `millis`.
    async fn starts(addr: &str, count: usize, millis: u64) -> Vec<u128> {
        let addr = addr.parse().expect("an address");
        let asked = Instant::now();
        let dial = async || {
            let start = asked.elapsed().as_millis();
            sleep(Duration::from_millis(millis)).await;
            start
        };
        join_all((0..count).map(|_| in_turn(&addr, dial()))).await
    }

    #[tokio::test(start_paused = true)]
    async fn many_dials_take_turns_but_none_waits_for_more_than_two_seconds() {
        assert_eq!(starts("a:1", 32, 10).await, [[0; 16], [10; 16]].concat());
        assert!(
            starts("a:1", 200, 1_200)
                .await
                .iter()
                .all(|it| *it <= 2_000)
        );
    }

    #[test]
    fn dials_that_hang_delay_no_other_address_or_runtime_and_nobody_once_they_are_overdue() {
        let [hung, other] = [(); 2].map(|()| {
            let mut builder = runtime::Builder::new_current_thread();
            builder
                .enable_time()
                .start_paused(true)
                .build()
                .expect("a runtime")
        });
        for _ in 0..DIALS_IN_FLIGHT {
            let addr: Addr = "a:1".parse().expect("an address");
            hung.spawn(async move { in_turn(&addr, pending::<()>()).await });
        }
        hung.block_on(async { sleep(Duration::from_millis(1)).await });
        assert_eq!(other.block_on(starts("a:1", 1, 0)), [0]);
        assert_eq!(hung.block_on(starts("b:1", 1, 2_000)), [0]);
        assert_eq!(hung.block_on(starts("a:1", 1, 0)), [0]);
    }
}
