//! Owned locks on real servers and real sockets: leases, queues and tokens, also when servers and
//! clients fail. Most tests run on a pair, and then on a cluster of three.

mod any;
mod at_most;
mod blocked;
mod cut;
mod fixture;
mod inspect;
mod linger;
mod long_texts;
mod observe;
mod once;
mod order;
#[cfg(target_os = "linux")]
mod permits;
mod queue;
mod recording;
mod retained;
mod session;
mod tickets;
mod values;
