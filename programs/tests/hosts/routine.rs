//! What operators do to a pair: they restart both servers, and change firewalls.

use lockservice_test_support::launch::wait_for_log;

use crate::lan::{Host, Lan};
use crate::unplugged::{hold_on, lockc, printed, release};

fn wait_logged(lan: &Lan, host: Host, text: &str) {
    lan.visit(Host::C, async || wait_for_log(lan.server(host), text).await);
}

pub(crate) fn both_restart() {
    for order @ [first, last] in [[Host::A, Host::B], [Host::B, Host::A]] {
        let mut lan = Lan::new();
        lan.start_pair(&[]);
        let job = "run --once key migration -- echo ran";
        assert_eq!(printed(lockc(&lan, job)), "ran\n");
        lan.server(first).terminate();
        wait_logged(&lan, last, "standalone");
        lan.server(last).terminate();
        for host in order {
            wait_logged(&lan, host, "stopped");
            lan.kill(host);
            lan.start(host, &[]);
        }
        lan.wait_whole();
        assert_eq!(printed(lockc(&lan, job)), "", "the job ran again");
    }
}

/// The primary has dialed its stream, so a filter on its port does not end that.
pub(crate) fn filtered_port() {
    let mut lan = Lan::new();
    lan.start_pair(&[]);
    let holder = hold_on(&lan, Host::A, "held");
    lan.filter(Host::A, "iifname eth0 tcp dport 5100 drop");
    let client = lockc(&lan, "--timeout=90s lock flag");
    wait_logged(&lan, Host::B, "cannot reach the primary's port");
    lan.server(Host::A).terminate();
    assert_eq!(printed(client), "true\n");
    release(holder);
}
