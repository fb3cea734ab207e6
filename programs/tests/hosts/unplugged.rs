//! A server whose host is off the network for a while, and runs on.
//!
//! Its connections outlast the outage, so TCP delivers afterwards what was sent meanwhile.

use std::assert_matches;
use std::io::{BufRead as _, BufReader};
use std::process::Child;
use std::time::{Duration, Instant};

use lockservice::types::ServerId;

use crate::lan::{Host, Lan, PEER_TIMEOUT, wait};

pub(crate) const LOCKC: &str = env!("CARGO_BIN_EXE_lockc");

/// The lease of a holder. It outlasts a failover on a busy machine.
const LEASE: Duration = Duration::from_secs(6);

/// An outage that outlasts a failover.
pub(crate) const SHORT_OUTAGE: Duration = PEER_TIMEOUT.saturating_mul(3);

/// An outage that also outlasts every lease.
pub(crate) const LONG_OUTAGE: Duration = SHORT_OUTAGE.saturating_add(LEASE);

/// One round of a monitor, which reads with the `lockc` in `$0` from the host in `$1`.
const MONITOR: &str = r#"
"$0" --servers "$1:5100" --no-discovery --timeout 500ms ls
curl --silent --max-time 0.5 "http://$1:5190/v1/locks"
sleep 0.2
"#;

pub(crate) fn backup_briefly() {
    loses_nothing(&pair(), Host::B, SHORT_OUTAGE);
}

pub(crate) fn backup() {
    loses_nothing(&pair(), Host::B, LONG_OUTAGE);
}

pub(crate) fn first_primary() {
    loses_nothing(&pair(), Host::A, LONG_OUTAGE);
}

pub(crate) fn second_primary() {
    let mut lan = pair();
    lan.kill(Host::A);
    lan.wait_alone(ServerId::B);
    start(&mut lan, Host::A);
    lan.wait_whole();
    loses_nothing(&lan, Host::B, LONG_OUTAGE);
}

/// The holders on the unplugged host renew more often than the other clients ask for anything. The
/// servers have certificates, so that a connection's origin must pass the listener for TLS too.
pub(crate) fn local_holders() {
    let mut lan = Lan::new();
    let directory = tempfile::tempdir().expect("a directory");
    let tls = directory.path().join("tls").display().to_string();
    printed(lockc(&lan, &format!("cert init {tls}")));
    for (host, name) in [(Host::A, "a"), (Host::B, "b")] {
        let cert = format!("--tls-cert={tls}/{name}.pem");
        let key = format!("--tls-key={tls}/{name}-key.pem");
        lan.start(host, &[&cert, &key, &format!("--tls-ca={tls}/ca.pem")]);
    }
    lan.wait_whole();
    let hold = |number| hold_on(&lan, Host::A, &format!("local/{number}"));
    let holders: Vec<_> = (0..12).map(hold).collect();
    let remote = hold_on(&lan, Host::C, "contended");
    let job = "run --once key --remember 1d job -- echo ran";
    while_unplugged(&lan, Host::A, LONG_OUTAGE, || {
        assert_eq!(printed(lockc(&lan, job)), "ran\n");
    });
    lan.wait_whole();
    assert_eq!(printed(lockc(&lan, job)), "");
    release(remote);
    for holder in holders {
        let output = holder.wait_with_output().expect("it is our child");
        assert_eq!(output.status.code(), Some(75), "it has expired at B");
    }
}

fn loses_nothing(lan: &Lan, host: Host, outage: Duration) {
    let holder = hold(lan);
    let job = "run --once key --remember 1d job -- echo ran";
    while_unplugged(lan, host, outage, || {
        assert_eq!(printed(lockc(lan, "lock flag")), "true\n");
        assert_eq!(printed(lockc(lan, job)), "ran\n");
    });
    let newcomer = printed(acquire(lan, host, "0s"));
    assert_matches!(&*newcomer, "409" | "503", "held, but {newcomer}");
    lan.wait_whole();
    assert_eq!(printed(lockc(lan, "lock flag")), "false\n");
    assert_eq!(printed(lockc(lan, job)), "");
    release(holder);
}

/// The server's request for its peer's hardware address is repeated only once a second.
pub(crate) fn pulled_cable() {
    let lan = pair();
    lan.set_carrier(Host::A, false);
    lan.wait_alone(ServerId::B);
    assert_eq!(printed(lockc(&lan, "lock contended")), "true\n");
    for host in [Host::A, Host::B] {
        lan.on(host, "ip", &["neigh", "flush", "all"]);
    }
    for (host, peer) in [(Host::A, Host::B), (Host::B, Host::A)] {
        wait("an ARP request is lost", || {
            let neighbour = lan.on(host, "ip", &["neigh", "show", peer.ip()]);
            neighbour.contains("INCOMPLETE")
        });
    }
    lan.set_carrier(Host::A, true);
    let newcomer = printed(acquire(&lan, Host::A, "1s"));
    assert_matches!(&*newcomer, "409" | "503", "held, but {newcomer}");
}

pub(crate) fn waiter_at_the_primary() {
    grants_only_at_the_survivor(Host::A, Host::B);
}

pub(crate) fn waiter_at_the_backup() {
    grants_only_at_the_survivor(Host::B, Host::A);
}

fn grants_only_at_the_survivor(unplugged: Host, survivor: Host) {
    let lan = pair();
    let holder = hold(&lan);
    let stranded = acquire(&lan, unplugged, "60s");
    wait_for_waiters(&lan, 1);
    let mut served = acquire(&lan, survivor, "60s");
    wait_for_waiters(&lan, 2);
    while_unplugged(&lan, unplugged, LONG_OUTAGE, || ());
    lan.wait_whole();
    let status = printed(stranded);
    assert_matches!(&*status, "410" | "503", "held, but {status}");
    let ended = served.try_wait().expect("it is our child");
    assert!(ended.is_none(), "the wait ended with {}", printed(served));
    release(holder);
    assert_eq!(printed(served), "200");
}

/// The holder and the backup are lost at once, and the waiter reaches only the primary.
pub(crate) fn python_example() {
    const EXAMPLES: &str = concat!(
        "PYTHONPATH=",
        env!("CARGO_MANIFEST_DIR"),
        "/../examples/http"
    );
    const PROGRAM: &str = "from lock import lock\nwith lock('contended'): print('ran')";
    let lan = pair();
    lan.silence(Host::D, Host::B.ip());
    let urls = "LOCK_URLS=http://a:5190,http://b:5190";
    let command = [EXAMPLES, urls, "timeout", "60", "python3", "-Bc", PROGRAM];
    let holder = hold(&lan);
    let waiter = lan.spawn(Host::D, "env", &command);
    wait_for_waiters(&lan, 1);
    lan.detach(Host::C);
    lan.detach(Host::B);
    assert_eq!(printed(waiter), "ran\n");
    printed(holder);
}

pub(crate) fn pair() -> Lan {
    let mut lan = Lan::new();
    start(&mut lan, Host::A);
    start(&mut lan, Host::B);
    lan.wait_whole();
    lan
}

fn start(lan: &mut Lan, host: Host) {
    lan.start(host, &["--http", &format!("{}:5190", host.ip())]);
}

/// Does `work` during an outage of `host`, on which a monitor then asks until the outage ends.
fn while_unplugged(lan: &Lan, host: Host, outage: Duration, work: impl FnOnce()) {
    lan.detach(host);
    let end = Instant::now() + outage;
    work();
    wait("the outage is over", || {
        lan.on(host, "sh", &["-c", MONITOR, LOCKC, host.ip()]);
        Instant::now() >= end
    });
    lan.attach(host);
}

/// Starts `lockc` on the host of the clients.
pub(crate) fn lockc(lan: &Lan, command: &str) -> Child {
    let servers = ["--servers", "a:5100,b:5100"];
    let args: Vec<_> = servers.into_iter().chain(command.split(' ')).collect();
    lan.spawn(Host::C, LOCKC, &args)
}

/// Holds the contended lock until [`release`].
fn hold(lan: &Lan) -> Child {
    hold_on(lan, Host::C, "contended")
}

pub(crate) fn hold_on(lan: &Lan, host: Host, name: &str) -> Child {
    hold_with_lease(lan, host, name, LEASE)
}

pub(crate) fn hold_with_lease(lan: &Lan, host: Host, name: &str, lease: Duration) -> Child {
    let lease = format!("--lease={}", lease.as_secs());
    let run = ["--servers=a:5100,b:5100", "run", &lease, name];
    let args = [run, ["--", "sh", "-c", "echo; exec cat"]].concat();
    let mut holder = lan.spawn(host, LOCKC, &args);
    let output = BufReader::new(holder.stdout.as_mut().expect("a pipe"));
    assert!(output.lines().next().is_some(), "the lock is granted");
    holder
}

pub(crate) fn release(holder: Child) {
    let output = holder.wait_with_output().expect("it is our child");
    assert!(output.status.success(), "the lock was lost: {output:?}");
}

/// Starts a `curl` that asks one server for the contended lock, and prints the response's status.
pub(crate) fn acquire(lan: &Lan, server: Host, wait: &str) -> Child {
    let form = format!("name=contended&lease={}s&wait={wait}", LEASE.as_secs());
    let url = format!("http://{}:5190/v1/locks/acquire", server.ip());
    let status_only = ["-so", "/dev/null", "-w", "%{http_code}"];
    let args = [status_only, ["-m90", "-d", &form, &url]].concat();
    lan.spawn(Host::C, "curl", &args)
}

pub(crate) fn wait_for_waiters(lan: &Lan, count: usize) {
    wait("the waiter is queued", || {
        let lock = lan.visit(Host::C, async || Lan::clerk().await.show("contended").await);
        lock.expect("answered").entries.len() == 1 + count
    });
}

pub(crate) fn printed(child: Child) -> String {
    let output = child.wait_with_output().expect("it is our child");
    String::from_utf8_lossy(&output.stdout).into_owned()
}
