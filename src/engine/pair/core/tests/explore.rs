//! Explores every state that two real [`Core`](super::super::Core)s can reach, in scopes that are
//! small enough. Messages arrive in any order, streams break, servers halt, are paused, wake late,
//! restart and are unplugged, clients retry anywhere, and copies arrive late.
//!
//! In every state:
//!
//! - Where a server answers, nothing acknowledged is missing.
//! - No call has been executed twice.
//! - Two servers never answer independently of each other.
//! - One sequential history explains all answers.
//! - A refusal that says "not executed" is true.
//! - A session that was granted a lock holds it, in its turn, within the limits of all holders, and
//!   with a higher token than those before. It holds it until it releases it, learns that it was
//!   broken, or is gone from every server that answers.
//! - No poll waits for something that its primary could report.
//!
//! And from every state without further faults, the pair can become whole and answer every call.
//!
//! Time is not a number here. A server's clock advances just enough for one thing to happen: the
//! next heartbeat, a probe of a quiet peer, a whole `peer_timeout` of silence. Only a pause or an
//! outage causes such silence. A lease or the wait of a poll may end at any moment, because the
//! client may have been seen last at any earlier one.
//!
//! `just explore stop halts` explores the scopes with those names. `scope.rs` has more of them than
//! CI has time for.

mod actions;
mod acts;
mod checks;
mod clients;
mod cores;
mod effects;
mod history;
mod names;
mod network;
mod owned;
mod scope;
mod scripts;
mod search;
mod world;

pub(in super::super) use names::Names;

use scope::SCOPES;

/// As many as fit into about 3 GiB.
const MAX_STATES: usize = 20_000_000;

fn explore(name: &str) {
    let scope = SCOPES.iter().find(|scope| scope.name == name);
    let scope = scope.expect("there is such a scope");
    let report = search::explore(scope, MAX_STATES);
    println!("{name}: {report}");
    if let Some(broken) = report.broken {
        panic!("{broken}");
    }
    assert!(report.is_complete, "not all states were seen");
}

#[test]
fn every_state_of_a_pair_that_loses_frames_is_safe() {
    explore("hole");
}

#[test]
fn every_state_of_two_locks_that_are_granted_at_once_is_safe() {
    explore("owned-two");
}

#[test]
#[ignore = "takes a minute: `.ci/run exhaustive` runs it"]
#[expect(clippy::disallowed_methods, reason = "a long run is asked for by name")]
fn every_state_of_the_requested_scopes_is_safe() {
    const USUAL: &str = "forming halt end reset stop-primary stop-backup close-session owned-halt \
                         owned-lease queue permits shared shared-comer broken retained crosswise \
                         unplug-primary unplug-backup cut-off-primary cut-off-backup";
    let names = std::env::var("EXPLORE").unwrap_or_else(|_| USUAL.to_owned());
    // The scope named `quorum` belongs to the exploration of the Raft engine.
    let scopes = names.split_whitespace().filter(|name| *name != "quorum");
    scopes.for_each(explore);
}
