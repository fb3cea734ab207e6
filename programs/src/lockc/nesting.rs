//! Detects a self-deadlock: `lockc` under `lockc run` may request a lock that an ancestor holds.

use std::env;
use std::time::Duration;

use tokio::time::sleep;

use crate::exit::complain;
use lockservice::clerk::{Clerk, InspectError, Unavailable};
use lockservice::inspect::{LockMode, QueueEntryInfo};
use lockservice::types::SessionId;

/// The variables in which a command finds the lock that is held for it, and the session that holds
/// it.
pub(super) const NAME: &str = "LOCK_NAME";
pub(super) const SESSION: &str = "LOCK_SESSION";

/// The pauses between the inspections of [`held_around`]: the first pause, the backoff factor, and
/// the longest pause. By the second inspection the session is usually open, and the clerk then
/// knows all its ancestor sessions. Later inspections are for slow servers, and for a session that
/// was lost.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const PAUSE_FACTOR: u32 = 5;
const LONGEST_PAUSE: Duration = Duration::from_mins(1);

/// The pause from which a wait behind a blocked waiter is reported: at the third inspection.
const PAUSE_AT_WARNING: Duration = FIRST_PAUSE.saturating_mul(PAUSE_FACTOR * PAUSE_FACTOR);

/// The session that this program runs inside, if any.
#[expect(
    clippy::disallowed_methods,
    reason = "`lockc run` tells its command so"
)]
pub(super) fn outer_session() -> Option<SessionId> {
    env::var(SESSION).ok()?.parse().ok().map(SessionId)
}

/// Whether, according to the environment, the nearest enclosing `lockc run` holds the lock `name`.
#[expect(
    clippy::disallowed_methods,
    reason = "`lockc run` tells its command so"
)]
fn is_innermost(name: &str) -> bool {
    env::var(NAME).is_ok_and(|innermost| innermost == name)
}

/// Waits until it is certain that this program runs inside a holder of the lock, and would wait for
/// itself. Returns the session of that holder.
///
/// # Cancel safety
///
/// Safe.
pub(super) async fn held_around(
    clerk: &Clerk,
    name: &str,
    mode: LockMode,
    weight: u32,
) -> SessionId {
    let is_exclusive = weight >= mode.most_holders();
    let mut has_warned = false;
    let mut pause = FIRST_PAUSE;
    loop {
        match clerk.held_around(name).await {
            // Only a request that does not fit beside the ancestor is a certain deadlock. A request
            // that fits may be granted once the waiters ahead of it are gone.
            Ok(Some(holder)) if !fits_beside(&holder, mode, weight) => return holder.session,
            Ok(Some(holder)) if !has_warned && pause >= PAUSE_AT_WARNING => {
                has_warned = warn_of_blocked_waiter(clerk, name, &holder).await;
            }
            // The access policy may let this client take the lock but not inspect it. Then the
            // environment variables tell whether an ancestor holds the lock.
            Err(InspectError::Unavailable(Unavailable::Denied(_)))
                if is_exclusive
                    && is_innermost(name)
                    && let Some(session) = outer_session()
                    && clerk.is_inside(session) =>
            {
                return session;
            }
            // Errors are ignored: if no server answers, the request for the lock fails too, and
            // reports the outage.
            _ => {}
        }
        sleep(pause).await;
        pause = LONGEST_PAUSE.min(pause * PAUSE_FACTOR);
    }
}

fn fits_beside(holder: &QueueEntryInfo, mode: LockMode, weight: u32) -> bool {
    let permits = holder.mode.most_holders().min(mode.most_holders());
    weight <= permits.saturating_sub(holder.weight)
}

/// Warns if this program is queued behind a waiter that cannot get the lock beside the ancestor
/// `holder`. Returns whether it has warned.
async fn warn_of_blocked_waiter(clerk: &Clerk, name: &str, holder: &QueueEntryInfo) -> bool {
    let Ok(lock) = clerk.show(name).await else {
        return false;
    };
    let mut ahead = lock.queue().take_while(|it| it.client != clerk.client());
    let is_blocked = ahead.any(|it| !fits_beside(holder, it.mode, it.weight));
    if is_blocked {
        let warning = format!(
            "warning: {name} is held around this command, and an earlier waiter waits for that \
             holder: this is a deadlock unless one of them gives up"
        );
        complain("lockc", &warning);
    }
    is_blocked
}
