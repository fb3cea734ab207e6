//! Network paths that are cut, in both directions or in one.

use lockservice::types::ServerId;

use crate::clients::clerk_of;
use crate::lan::{Host, Lan};

/// The host has vanished, and connections to it fail at once: with EACCES, EINVAL, EHOSTUNREACH.
pub(crate) fn no_route() {
    for how in ["prohibit", "blackhole", "unreachable"] {
        let mut lan = Lan::new();
        lan.start_pair(&[]);
        lan.misroute(Host::B, how, Host::A);
        lan.unplug(Host::A);
        lan.kill(Host::A);
        lan.wait_alone(ServerId::B);
    }
}

pub(crate) fn one_direction() {
    let mut lan = Lan::new();
    lan.start_pair(&[]);
    let view = lan.status(ServerId::B).and_then(|status| status.view);
    for (at, from) in [(Host::A, Host::C), (Host::C, Host::A)] {
        lan.visit(Host::C, async || {
            let clerk = Lan::clerk().await;
            assert!(clerk.lock("x").await.expect("answered"));
            lan.filter(at, &format!("ip saddr {} counter drop", from.ip()));
            assert!(clerk.unlock("x").await.expect("answered by the other one"));
        });
        lan.filter_nothing(at);
    }
    lan.wait_whole();
    let now = lan.status(ServerId::B).and_then(|status| status.view);
    assert_eq!(now, view, "nothing failed over");
}

/// Both continue alone. When the cut heals, there is one pair again.
pub(crate) fn between_the_servers() {
    let mut lan = Lan::new();
    lan.start_pair(&[]);
    lan.filter(Host::A, "ip saddr 10.77.0.2 drop");
    lan.wait_alone(ServerId::A);
    lan.wait_alone(ServerId::B);
    lan.filter_nothing(Host::A);
    lan.wait_whole();
}

/// A refused connection means that nobody listens, so the servers do not even wait. This is why the
/// documentation asks for firewalls that drop packets.
pub(crate) fn rejected() {
    let mut lan = Lan::new();
    lan.start_pair(&[]);
    lan.filter(
        Host::A,
        "ip saddr 10.77.0.2 reject with icmp port-unreachable",
    );
    lan.wait_alone(ServerId::A);
    lan.wait_alone(ServerId::B);
    let lock = || lan.visit(Host::C, async || clerk_of(Host::A).await.lock("x").await);
    assert_eq!(lock(), Ok(true));
    lan.filter_nothing(Host::A);
    lan.wait_whole();
    assert_eq!(lock(), Ok(false), "the idle server has erased the lock");
}
