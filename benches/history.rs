//! Shows that the history's memory stays flat through grants to distinct names, and measures what
//! it adds to the time of a grant.
//!
//! `cargo bench -p lockservice-benches --bench history`, or with another number of grants:
//! `-- 300000`. Linux only.

use std::fs;
use std::time::{Duration, Instant};

use lockservice::inspect::LockMode;
use lockservice::internals::machine::{Command, HistorySettings, Machine};
use lockservice::protocol::{AcquireOptions, CallId, SessionTerms};
use lockservice::server::Limits;
use lockservice::types::{ClientId, Lease, LockName, Seq, ServerId, SessionId, UnixTime};

/// The number of steps in which the grants are made. The memory is read after each step.
const STEPS: u64 = 10;

fn main() {
    let grants = std::env::args().find_map(|it| it.parse().ok());
    // Only `cargo bench` passes `--bench`. Any other run just checks that the bench works.
    let is_measured = std::env::args().any(|it| it == "--bench");
    let grants = grants.unwrap_or(if is_measured { 10_000_000 } else { 10_000 });
    for bytes in [0, Limits::default().history] {
        let (took, resident) = run(bytes, grants / STEPS);
        let nanos = took.as_nanos() / u128::from(grants);
        println!("history of {bytes} bytes: {nanos} ns a grant; resident KiB: {resident:?}");
    }
}

/// Returns the time of all steps, and the resident memory after each.
fn run(bytes: u64, grants_in_step: u64) -> (Duration, Vec<u64>) {
    let mut machine = Machine::default();
    let logs_after = None;
    machine.keep_history(HistorySettings { bytes, logs_after }, UnixTime(0));
    let client = ClientId::from_u128(1);
    let terms = Lease::new(Lease::MIN).ok().map(SessionTerms::nameless);
    machine.apply(&Command::OpenSession { client, terms }, ServerId::A);
    let session = SessionId(machine.op().0);
    let id = |seq| CallId {
        client,
        session,
        seq: Seq(seq),
        first_incomplete: Seq(seq),
    };
    let mode = LockMode::Exclusive;
    let waits = true;
    let options = AcquireOptions { mode, waits };
    let begun = Instant::now();
    let mut resident = Vec::new();
    for grant in 0..STEPS * grants_in_step {
        let name = LockName::new(format!("orders/{grant}")).expect("a short name");
        let first = id(2 * grant);
        let id = id(2 * grant + 1);
        let acquire = Command::Acquire {
            id: first,
            name,
            options,
        };
        machine.apply(&acquire, ServerId::A);
        let acquired = first.seq;
        machine.apply(
            &Command::Release {
                id,
                acquired,
                note: None,
            },
            ServerId::A,
        );
        if (grant + 1) % grants_in_step == 0 {
            resident.extend(resident_kibibytes());
        }
    }
    (begun.elapsed(), resident)
}

fn resident_kibibytes() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find(|line| line.starts_with("VmRSS:"))?;
    line.split_whitespace().nth(1)?.parse().ok()
}
