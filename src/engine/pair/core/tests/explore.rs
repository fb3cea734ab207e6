//! Explores every state that two real [`Core`](super::super::Core)s can reach, in scopes that are
//! small enough. Messages arrive in any order, streams break, servers halt, are paused, wake late,
//! restart and are unplugged, clients retry anywhere, and copies arrive late.
//!
//! In every state:
//!
//! - Where a server answers, nothing acknowledged is missing.
//! - A pair forms empty only if a process has ended, and its peer has failed too. Pauses alone lose
//!   nothing, however they overlap.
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
//! A scope's [`Level`] says which check explores it. `just explore ends halts` explores the scopes
//! with those names.

mod actions;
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
mod transitions;
mod world;

pub(in super::super) use names::Names;

use scope::{Level, SCOPES, Scope};

/// As many as fit into about 3 GiB.
const MAX_STATES: usize = 20_000_000;

fn explore(scope: &Scope) {
    let (max_states, may_stop) = match scope.level {
        Level::Patch(states) => (states, true),
        Level::Test | Level::All | Level::Release => (MAX_STATES, false),
    };
    let report = search::explore(scope, max_states);
    println!("{}: {report}", scope.name);
    if let Some(broken) = report.broken {
        panic!("{broken}");
    }
    assert!(report.is_complete || may_stop, "not all states were seen");
}

fn explore_level(level: Level) {
    let scopes = SCOPES.iter().filter(|scope| scope.level == level);
    scopes.for_each(explore);
}

#[test]
fn every_state_of_the_smallest_scopes_is_safe() {
    explore_level(Level::Test);
}

#[test]
#[ignore = "takes minutes: `.ci/run exhaustive` runs it"]
#[expect(clippy::disallowed_methods, reason = "a long run is asked for by name")]
fn every_state_of_the_requested_scopes_is_safe() {
    let Ok(names) = std::env::var("EXPLORE") else {
        return explore_level(Level::All);
    };
    for name in names.split_whitespace() {
        match name {
            "release" => explore_level(Level::Release),
            // This scope belongs to the exploration of the Raft engine.
            "quorum" => {}
            _ => {
                let scope = SCOPES.iter().find(|scope| scope.name == name);
                explore(scope.expect("there is such a scope"));
            }
        }
    }
}
