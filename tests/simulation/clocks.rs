//! The wall clocks of the servers: the simulated time, plus an error for each server.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use lockservice::internals::engine::WallClock;
use lockservice::types::ServerId;

/// When each run begins, in seconds since 1970.
const START: u64 = 1_900_000_000;

/// Errors of a clock, in seconds. The extremes are 1970 and a time beyond the year 9999.
pub(crate) const SKEWS: &[i64] = &[0, 0, 0, -2, 3, -3_600, 86_400, -(1 << 40), 1 << 40];

/// The clock of the server that is running.
pub(crate) const CLOCK: WallClock = WallClock(|| NOW.get());

thread_local! {
    static NOW: Cell<SystemTime> = const { Cell::new(UNIX_EPOCH) };
    static ERRORS: RefCell<BTreeMap<ServerId, i64>> = const { RefCell::new(BTreeMap::new()) };
}

pub(crate) fn correct_all() {
    ERRORS.take();
}

pub(crate) fn skew(server: ServerId, seconds: i64) {
    ERRORS.with_borrow_mut(|errors| errors.insert(server, seconds));
}

/// Sets [`CLOCK`] for the next step of `server`.
pub(crate) fn enter(server: ServerId, elapsed: Duration) {
    let error = ERRORS.with_borrow(|errors| errors.get(&server).copied());
    let start = START.saturating_add_signed(error.unwrap_or(0));
    NOW.set(UNIX_EPOCH + Duration::from_secs(start) + elapsed);
}
