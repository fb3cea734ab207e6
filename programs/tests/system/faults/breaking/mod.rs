//! Steps that break replicated pairs, played on real processes.
//!
//! `cargo test` plays a few rounds of each, `LONG_TESTS=1` many.

mod broken_off;
mod held_bytes;
mod one_way;
mod quick_restarts;
mod repeated;
mod woken_backup;

use lockservice::testkit::{History, Pair, invariants};
use lockservice::types::ServerId;

const A: ServerId = ServerId::A;
const B: ServerId = ServerId::B;

/// Inspects every lock, and checks the history and both servers against all invariants.
async fn check(pair: &Pair, history: &History) {
    let end = pair.final_state(history).await;
    invariants::check_all(history, &end).unwrap_or_else(|violation| panic!("{violation}"));
    for server in ServerId::BOTH {
        let log = pair.log(server);
        assert!(!log.contains("differs") && !log.contains("panicked"));
    }
}
