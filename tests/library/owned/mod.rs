//! Owned locks: leases, queues and tokens, also when servers and clients fail. Most tests run on a
//! pair, and then on a cluster of three.
//!
//! A test runs in memory on a paused clock, unless its subject is a thread or a socket. Those that
//! need a process are in `programs/tests/system/locks/owned/`.

mod any;
mod at_most;
mod close;
mod cut;
#[expect(dead_code, reason = "only the scenarios ask for reports")]
#[path = "../../scenarios/suite/engines.rs"]
mod engines;
mod expiry;
mod fixture;
mod given_up;
mod inspect;
mod large_sessions;
mod linger;
mod long_texts;
mod observe;
mod once;
mod order;
mod outcomes;
mod permits;
mod queue;
mod recording;
mod retained;
mod session;
mod tickets;
mod untaken;
mod values;
mod vanish;
