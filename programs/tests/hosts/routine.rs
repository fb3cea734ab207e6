//! What operators do to a pair: they restart both servers, and change firewalls.

use crate::certificates::Certificates;
use crate::lan::{Host, Lan, wait};
use crate::unplugged::{hold_on, lockc, printed, release};

pub(crate) fn both_restart() {
    restart_both(&[]);
}

/// The name of the isolation address is not in the hosts' files.
pub(crate) fn both_restart_without_a_name_server() {
    restart_both(&["--isolation-address=router:9"]);
}

fn restart_both(options: &[&str]) {
    for order @ [first, last] in [[Host::A, Host::B], [Host::B, Host::A]] {
        let mut lan = Lan::new();
        for host in order {
            lan.ask_silent_name_server(host, 5);
        }
        lan.start_pair(options);
        let job = "run --once key --remember 1d migration -- echo ran";
        assert_eq!(printed(lockc(&lan, job)), "ran\n");
        lan.server(first).terminate();
        lan.wait_logged(last, "standalone");
        lan.server(last).terminate();
        for host in order {
            lan.wait_logged(host, "stopped");
            lan.kill(host);
            lan.start(host, options);
        }
        lan.wait_whole();
        assert_eq!(printed(lockc(&lan, job)), "", "the job ran again");
    }
}

/// A refused probe leads to the same roles, so only the logged cause shows a handover.
pub(crate) fn handovers() {
    let certificates = Certificates::new();
    let mut lan = Lan::new();
    lan.start_pair(&certificates.options());
    for (stops, stays) in [(Host::B, Host::A), (Host::A, Host::B)].repeat(3) {
        // The first of these stops may be the primary's. The second is always the backup's.
        for _ in 0..2 {
            let before = lan.server(stays).log().len();
            let log = |lan: &Lan| lan.server(stays).log().split_off(before);
            lan.server(stops).terminate();
            wait("the peer is alone", || log(&lan).contains("standalone"));
            let log = log(&lan);
            assert!(log.contains("has handed over"), "{log}");
            assert!(!log.contains("broke:"), "{log}");
            lan.wait_logged(stops, "stopped");
            lan.kill(stops);
            lan.start(stops, &certificates.options());
            lan.wait_whole();
        }
    }
}

pub(crate) fn filtered_port() {
    close_primary_port("drop");
}

pub(crate) fn prohibited_port() {
    close_primary_port("reject with icmp admin-prohibited");
}

/// The primary has dialed its stream, so a filter on its port does not end that.
fn close_primary_port(verdict: &str) {
    let mut lan = Lan::new();
    lan.start_pair(&[]);
    let holder = hold_on(&lan, Host::A, "held");
    // With a rate limit on ICMP, some rejected dials would look like dropped ones.
    lan.on(
        Host::A,
        "sh",
        &["-c", "echo 0 >/proc/sys/net/ipv4/icmp_ratemask"],
    );
    lan.filter(Host::A, &format!("iifname eth0 tcp dport 5100 {verdict}"));
    let client = lockc(&lan, "--timeout=90s lock flag");
    lan.wait_logged(Host::B, "cannot reach the primary's port");
    lan.server(Host::A).terminate();
    assert_eq!(printed(client), "true\n");
    release(holder);
}
