//! The isolation address of a pair, and programs on the servers' own hosts.

use std::thread;
use std::time::Duration;

use lockservice::clerk::RoleName;
use lockservice::types::ServerId;
use lockservice_test_support::http::Request;
use lockservice_test_support::launch::wait_for_log;
use tokio::time::sleep;

use crate::clients::{clerk_of, http_connection, read_status, send, send_acquire};
use crate::lan::{Host, ISOLATION_ADDRESS, ISOLATION_HOST, Lan, wait};
use crate::unplugged::{
    LOCKC, LONG_OUTAGE, SHORT_OUTAGE, acquire, hold_on, hold_with_lease, lockc, printed, release,
    wait_for_waiters,
};

fn pair(primary: Host) -> Lan {
    let mut lan = Lan::new();
    start(&mut lan, Host::A);
    start(&mut lan, Host::B);
    lan.wait_whole();
    if primary == Host::B {
        lan.kill(Host::A);
        lan.wait_alone(ServerId::B);
        start(&mut lan, Host::A);
        lan.wait_whole();
    }
    lan
}

fn start(lan: &mut Lan, host: Host) {
    let http = format!("--http={}:5190", host.ip());
    lan.start(host, &[&http, "--admin=127.0.0.1:5180"]);
}

fn peer(host: Host) -> Host {
    if host == Host::A { Host::B } else { Host::A }
}

pub(crate) fn let_pass(lan: &Lan, time: Duration) {
    lan.visit(Host::C, async || sleep(time).await);
}

fn admin(lan: &Lan, host: Host, path: &str) -> String {
    lan.on(
        host,
        "curl",
        &["-s", &format!("http://127.0.0.1:5180/{path}")],
    )
}

/// Follows "Pull a cable" of `docs/pairs.md`, for one server after the other.
pub(crate) fn pull_a_cable() {
    const STATES: [&str; 3] = ["server is cut off", "serves alone", "the pair is whole"];
    let lan = pair(Host::A);
    // The manual's worker has the default lease.
    let worker = hold_with_lease(&lan, Host::C, "contended", Duration::from_secs(10));
    for (primary, survivor) in [(Host::A, ServerId::B), (Host::B, ServerId::A)] {
        let last_state = || {
            let log = lan.server(primary).log();
            STATES.into_iter().max_by_key(|it| log.rfind(it))
        };
        lan.set_carrier(primary, false);
        lan.wait_alone(survivor);
        wait("the status shows the failover", || {
            let status = printed(lockc(&lan, "status"));
            let parts = ["primary (alone)", "is unreachable", "The pair is NOT whole"];
            parts.iter().all(|it| status.contains(it))
        });
        wait("the state changes", || last_state() != Some(STATES[2]));
        let_pass(&lan, SHORT_OUTAGE);
        assert_eq!(last_state(), Some(STATES[0]));
        lan.set_carrier(primary, true);
        lan.wait_whole();
        let returned = lan.status(survivor.peer()).map(|it| it.role);
        assert_eq!(returned, Some(RoleName::Backup));
    }
    release(worker);
}

/// The control: `off` assumes that the network never fails.
pub(crate) fn off_and_a_pulled_cable() {
    let mut lan = Lan::new();
    lan.start_pair(&["--isolation-address=off"]);
    lan.set_carrier(Host::A, false);
    for host in [Host::A, Host::B] {
        let locked = lan.visit(host, async || clerk_of(host).await.lock("x").await);
        assert_eq!(locked, Ok(true), "at {host:?}");
    }
    lan.set_carrier(Host::A, true);
    lan.wait_whole();
}

pub(crate) fn off_and_failed_servers() {
    let options = ["--isolation-address=off"];
    let mut lan = Lan::new();
    lan.start_pair(&options);
    let worker = hold_on(&lan, Host::C, "contended");
    lan.server(Host::A).stop();
    lan.wait_alone(ServerId::B);
    lan.server(Host::A).wake();
    lan.wait_whole();
    lan.kill(Host::B);
    lan.wait_alone(ServerId::A);
    lan.start(Host::B, &options);
    lan.wait_whole();
    lan.detach(Host::A);
    lan.kill(Host::A);
    lan.wait_alone(ServerId::B);
    assert_eq!(printed(lockc(&lan, "lock flag")), "true\n");
    release(worker);
}

pub(crate) fn standby_on_the_first_host() {
    standby_stays_idle(Host::A, |lan, is_up| lan.set_carrier(Host::A, is_up));
}

pub(crate) fn standby_on_the_second_host() {
    standby_stays_idle(Host::B, |lan, is_up| lan.set_carrier(Host::B, is_up));
}

pub(crate) fn standby_on_a_mute_host() {
    standby_stays_idle(Host::A, |lan, is_up| {
        for host in [Host::B, Host::C, ISOLATION_HOST] {
            lan.filter(host, if is_up { "" } else { "ip saddr 10.77.0.1 drop" });
        }
    });
}

/// The server on the standby's `host` is the primary in one outage, and the backup in the next.
fn standby_stays_idle(host: Host, set_link: impl Fn(&Lan, bool)) {
    let lan = pair(host);
    for _ in 0..2 {
        let worker = hold_on(&lan, peer(host), "contended");
        let run = [
            "--servers=a:5100,b:5100",
            "--timeout=90s",
            "run",
            "--lease=6",
            "contended",
        ];
        let mut standby = lan.spawn(host, LOCKC, &[&run[..], &["--", "echo", "ran"]].concat());
        wait_for_waiters(&lan, 1);
        set_link(&lan, false);
        let_pass(&lan, LONG_OUTAGE);
        set_link(&lan, true);
        lan.wait_whole();
        let ended = standby.try_wait().expect("it is our child");
        assert_eq!(ended, None, "the standby has not waited");
        release(worker);
        assert_eq!(printed(standby), "ran\n");
    }
}

/// The cable returns at about the time of the failover, and ARP delays the probes beyond it.
pub(crate) fn brief_outages() {
    let lan = &pair(Host::A);
    let hosts = [Host::A, Host::B, Host::B, Host::A, Host::A];
    for (millis, host) in (1_150..).step_by(50).zip(hosts) {
        let name = millis.to_string();
        lan.set_carrier(host, false);
        let granted = thread::scope(|scope| {
            let lock = async |at| clerk_of(at).await.lock(&name).await.expect("an answer");
            let rivals = [Host::A, Host::B]
                .map(|at| scope.spawn(move || lan.visit(at, async || lock(at).await)));
            let_pass(lan, Duration::from_millis(millis));
            lan.set_carrier(host, true);
            rivals.map(|it| it.join().expect("it is answered"))
        });
        assert_ne!(granted[0], granted[1], "{host:?} was away for {millis} ms");
        lan.wait_whole();
    }
}

/// The survivor serves a waiter and a connection that are older than the outage.
pub(crate) fn survivor() {
    for dead in [Host::A, Host::B] {
        let lan = pair(Host::A);
        let survivor = peer(dead);
        let ticket = printed(lockc(&lan, "acquire --lease=60 contended"));
        let waiter = acquire(&lan, survivor, "60s");
        wait_for_waiters(&lan, 1);
        lan.visit(Host::C, async || {
            let mut http = http_connection(survivor).await;
            lan.detach(dead);
            wait_for_log(lan.server(survivor), "standalone").await;
            send_acquire(&mut http, survivor, "name=free&lease=60s").await;
            assert_eq!(read_status(&mut http).await, 200);
            let close = Request::new("DELETE /v1/sessions").session(ticket.trim());
            send(&mut http, survivor, close).await;
            assert_eq!(read_status(&mut http).await, 204);
        });
        assert_eq!(printed(waiter), "200");
    }
}

pub(crate) fn without_the_address() {
    let mut lan = pair(Host::A);
    lan.detach(ISOLATION_HOST);
    lan.server(Host::A).stop();
    lan.wait_alone(ServerId::B);
    lan.server(Host::A).wake();
    lan.wait_whole();
    lan.kill(Host::B);
    lan.wait_alone(ServerId::A);
}

pub(crate) fn all_away() {
    let lan = pair(Host::A);
    assert_eq!(printed(lockc(&lan, "lock flag")), "true\n");
    lan.detach(ISOLATION_HOST);
    lan.detach(Host::A);
    lan.visit(Host::C, async || {
        wait_for_log(lan.server(Host::B), "this server is cut off").await;
    });
    let_pass(&lan, SHORT_OUTAGE);
    assert_ne!(
        lan.status(ServerId::B).map(|it| it.role),
        Some(RoleName::Standalone)
    );
    assert!(admin(&lan, Host::B, "readyz").starts_with("not ready: backup, cut off"));
    assert_eq!(printed(acquire(&lan, Host::B, "0s")), "503");
    let status = printed(lockc(&lan, "status"));
    assert!(status.contains("B is cut off"), "{status}");
    assert!(status.contains("does NOT serve"), "{status}");

    lan.attach(ISOLATION_HOST);
    lan.wait_alone(ServerId::B);
    assert_eq!(printed(lockc(&lan, "lock flag")), "false\n");
}

/// The backup retires. The primary cannot, because its backup does not acknowledge a call.
pub(crate) fn stopped_while_cut_off() {
    let lan = pair(Host::A);
    lan.detach(ISOLATION_HOST);
    lan.visit(Host::C, async || {
        let clerk = clerk_of(Host::A).await;
        assert_eq!(clerk.lock("held").await, Ok(true));
        lan.detach(Host::B);
        tokio::select! {
            answer = clerk.lock("stranded") => panic!("{answer:?} without a backup"),
            () = wait_for_log(lan.server(Host::A), "this server is cut off") => {}
        }
    });
    for host in [Host::A, Host::B] {
        lan.wait_logged(host, "this server is cut off");
        lan.server(host).terminate();
        let log = lan.wait_logged(host, "stopped");
        let warns = |line: &str| line.contains("WARN") && line.contains("the only copy");
        assert!(log.lines().any(warns), "{log}");
        for untrue in ["handed over", "ask the peer", "no longer cut off"] {
            assert!(!log.contains(untrue), "{log}");
        }
    }
}

pub(crate) fn silent_address() {
    let mut lan = Lan::new();
    lan.filter(ISOLATION_HOST, "ip saddr 10.77.0.2 drop");
    start(&mut lan, Host::A);
    start(&mut lan, Host::B);
    lan.wait_whole();
    let warning = format!("the isolation address {ISOLATION_ADDRESS} does not answer");
    lan.visit(Host::C, async || {
        wait_for_log(lan.server(Host::B), &warning).await;
    });
    for (host, value) in [(Host::A, 1), (Host::B, 0)] {
        let sample =
            format!("lockd_isolation_address_up{{address=\"{ISOLATION_ADDRESS}\"}} {value}");
        wait(&sample, || admin(&lan, host, "metrics").contains(&sample));
    }
    let status = printed(lockc(&lan, "status"));
    assert!(status.contains(&format!("At B, {warning}")), "{status}");
    assert!(!status.contains("At A"), "{status}");
}

/// Its peer serves meanwhile, so `--alone` would grant every lock again.
pub(crate) fn started_without_network() {
    let mut lan = pair(Host::A);
    lan.kill(Host::B);
    lan.detach(Host::B);
    start(&mut lan, Host::B);
    let log = lan.wait_logged(Host::B, "check this server's own network");
    assert!(!log.contains("--alone"), "{log}");
    lan.attach(Host::B);
    lan.wait_whole();
}

/// Answers a DNS query for any name with the IPv4 address of host B.
fn resolve_to_b(query: &[u8]) -> Vec<u8> {
    const TYPE_A_CLASS_IN: [u8; 4] = [0, 1, 0, 1];
    let mut reply = query.to_vec();
    reply[2..4].copy_from_slice(&[0x81, 0x80]); // a recursive response without an error
    if query.ends_with(&TYPE_A_CLASS_IN) {
        reply[7] = 1; // the number of answers
        reply.extend([0xc0, 12]); // a pointer to the name in the question
        reply.extend(TYPE_A_CLASS_IN);
        reply.extend([0, 0, 0, 60, 0, 4, 10, 77, 0, 2]); // TTL, length and address
    }
    reply
}

pub(crate) fn slow_alias() {
    let mut lan = Lan::new();
    lan.ask_silent_name_server(Host::A, 1);
    lan.add_name_server(Host::A, ISOLATION_HOST);
    let socket = lan.visit(ISOLATION_HOST, async || {
        std::net::UdpSocket::bind((ISOLATION_HOST.ip(), 53))
    });
    let socket = socket.expect("a free port");
    socket.set_nonblocking(true).expect("it is open");
    lan.start(Host::A, &["--isolation-address=alias:9"]);
    wait("the error", || {
        let mut query = [0; 512];
        while let Ok((length, from)) = socket.recv_from(&mut query) {
            socket
                .send_to(&resolve_to_b(&query[..length]), from)
                .expect("it is sent");
        }
        let is_error = |line: &str| line.contains("ERROR") && line.contains("a third machine");
        lan.server(Host::A).log().lines().any(is_error)
    });
}

pub(crate) fn check() {
    let lan = Lan::new();
    lan.set_names(
        Host::A,
        "10.77.0.1 a\n10.77.0.2 b alias\n10.77.0.4 router\n",
    );
    lan.on(Host::A, "ip", &["addr", "add", "10.77.0.11", "dev", "eth0"]);
    lan.filter(
        ISOLATION_HOST,
        "tcp dport 7 reject with icmp port-unreachable",
    );
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("lockd.toml");
    std::fs::write(&file, r#"isolation-address = ["c:9", "router:9"]"#).expect("written");
    let from_file = format!("check primary --config={}", file.display());
    let repeated = "check primary --isolation-address=router:9 --isolation-address=10.77.0.3:9";
    for (variable, line, expected, code) in [
        ("", repeated, "router:9 answers", 0),
        ("", &from_file, "router:9 answers", 0),
        (
            "router:9, 10.77.0.9:9",
            "check primary",
            "10.77.0.9:9 does not answer",
            0,
        ),
        ("10.77.0.11:9", "primary", "this server's own host", 2),
        ("router:7", "check primary", "ICMP is rate-limited", 0),
        ("alias:9", "primary", "the other server's host", 2),
        ("10.77.0.2:9", "check primary", "the other server's host", 2),
        (
            "router",
            "primary",
            "expected HOST:PORT of a third machine",
            2,
        ),
        (
            "router:9",
            "check member --data-dir=data",
            "only a pair has",
            2,
        ),
    ] {
        let script = format!(
            "LOCK_ISOLATION_ADDRESS='{variable}' timeout 60 \"$0\" {line} \
             --servers=a:5100,b:5100 --tls=off 2>&1; echo exit $?"
        );
        let said = lan.on(Host::A, "sh", &["-c", &script, env!("CARGO_BIN_EXE_lockd")]);
        assert!(said.contains(expected), "{script}: {said}");
        assert!(
            said.ends_with(&format!("exit {code}\n")),
            "{script}: {said}"
        );
    }
}
