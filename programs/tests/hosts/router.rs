//! A pair on two subnets, whose router answers but does not forward, as it does while it boots.

use crate::isolation::let_pass;
use crate::lan::{Host, Lan, wait};
use crate::unplugged::{LOCKC, SHORT_OUTAGE, printed};

use Host::{A, B, C, E};

const ROUTER: Host = Host::D;

pub(crate) fn third_subnet() {
    let lan = pair(&[&[A], &[B], &[C]], &[C]);
    assert_eq!(runs_in_an_outage(&lan, &[]), 1);
}

pub(crate) fn beside_the_primary() {
    let lan = pair(&[&[A, C], &[B]], &[C]);
    assert_eq!(runs_in_an_outage(&lan, &[A]), 1);
}

pub(crate) fn beside_the_backup() {
    let lan = pair(&[&[A], &[B, C]], &[C]);
    assert_eq!(runs_in_an_outage(&lan, &[B]), 1);
}

pub(crate) fn own_address() {
    let lan = pair(&[&[A], &[B], &[C]], &[ROUTER]);
    assert_eq!(runs_in_an_outage(&lan, &[A, B]), 2);
}

pub(crate) fn both_sides() {
    let lan = pair(&[&[A, C], &[B, E]], &[C, E]);
    assert_eq!(runs_in_an_outage(&lan, &[A, B]), 2);
}

/// The `subnets` share the switch, but their hosts reach each other only through the router.
fn pair(subnets: &[&[Host]], isolation_hosts: &[Host]) -> Lan {
    let mut lan = Lan::new();
    lan.add(E);
    for interface in ["all", "eth0"] {
        set_at_router(&lan, &format!("conf/{interface}/send_redirects"), 0);
    }
    set_at_router(&lan, "ip_forward", 1);
    for subnet in subnets {
        for to in subnets.concat().iter().filter(|it| !subnet.contains(it)) {
            for from in *subnet {
                lan.on(*from, "ip", &["route", "add", to.ip(), "via", ROUTER.ip()]);
            }
        }
    }
    let addresses: Vec<_> = isolation_hosts
        .iter()
        .map(|it| format!("{}:9", it.ip()))
        .collect();
    lan.start_pair(&["--isolation-address", &addresses.join(",")]);
    lan
}

fn set_at_router(lan: &Lan, setting: &str, value: u8) {
    let script = format!("echo {value} >/proc/sys/net/ipv4/{setting}");
    lan.on(ROUTER, "sh", &["-c", &script]);
}

/// Offers one job on each server's host, and expects that only the `serving` ones get an answer
/// before the router forwards again. Returns how often the job has run in the end.
fn runs_in_an_outage(lan: &Lan, serving: &[Host]) -> usize {
    set_at_router(lan, "ip_forward", 0);
    let line = "--servers=a:5100,b:5100 --timeout=90s run --once=key --remember 1d job -- echo ran";
    let args: Vec<_> = line.split(' ').collect();
    let mut jobs = [A, B].map(|host| (host, lan.spawn(host, LOCKC, &args)));
    let_pass(lan, SHORT_OUTAGE);
    for (host, job) in &mut jobs {
        let mut has_ended = || job.try_wait().expect("it is our child").is_some();
        if serving.contains(host) {
            wait("the job ends", has_ended);
        } else {
            lan.wait_logged(*host, "this server is cut off");
            assert!(!has_ended(), "{host:?} has answered");
        }
    }
    set_at_router(lan, "ip_forward", 1);
    lan.wait_whole();
    jobs.map(|(_, job)| printed(job)).concat().lines().count()
}
