//! A network path that loses large packets, as a broken tunnel does.

use std::assert_matches;
use std::cell::Cell;
use std::convert::Infallible;
use std::time::Instant;

use futures::future::join_all;
use lockservice::clerk::is_whole;
use lockservice::testkit::wait_until;
use lockservice_test_support::launch::Launch;

use crate::certificates::Certificates;
use crate::clients::clerk_of;
use crate::lan::{Host, LONG, Lan, PEER_TIMEOUT, wait};
use crate::unplugged::{LOCKC, printed};

const CALLS: usize = 96;

/// Lone calls and heartbeats fit into small packets; a burst does not.
pub(crate) fn packets() {
    let mut lan = Lan::new();
    lan.start_pair(&[]);
    for (at, from) in [(Host::A, Host::B), (Host::B, Host::A)] {
        let large = format!("ip saddr {} ip length > 1400 counter drop", from.ip());
        lan.filter(at, &large);
    }
    let names = names();
    lan.visit(Host::C, async || {
        let clerk = Lan::clerk().await;
        assert!(clerk.lock("lone").await.expect("answered"));
        let calls = join_all(names.iter().map(|name| clerk.lock(name)));
        let told = Cell::new(false);
        let answers = tokio::select! {
            answers = calls => answers,
            never = watch(&told) => match never {},
        };
        let all_true = answers.iter().all(|answer| matches!(answer, Ok(true)));
        assert!(all_true, "{answers:?}");
        assert!(told.get(), "the pair was reported as whole all the while");
    });
    assert_ne!(lan.filtered(Host::B), 0, "the burst was in large packets");
    lan.wait_whole();
    lan.kill(Host::A);
    lan.visit(Host::C, async || {
        let clerk = Lan::clerk().await;
        for name in &names {
            let answer = clerk.unlock(name).await;
            assert_matches!(answer, Ok(true), "{name}: {answer:?}");
        }
    });
}

/// The clients reach only the backup, which relays their calls.
pub(crate) fn relayed() {
    let mut lan = Lan::new();
    lan.start_pair(&[]);
    let large = "ip length > 800 counter drop";
    let clients = format!("ip saddr {} tcp dport 5100", Host::C.ip());
    let at_a = format!(
        "ip saddr {} {large}\n{clients} reject with tcp reset",
        Host::B.ip()
    );
    lan.filter(Host::A, &at_a);
    lan.filter(Host::B, &format!("ip saddr {} {large}", Host::A.ip()));
    // Long names make each call a large packet by itself, because the number of calls that share a
    // packet varies.
    let names = names()
        .into_iter()
        .map(|name| format!("{}{name}", "n".repeat(700)));
    let names: Vec<_> = names.collect();
    lan.visit(Host::C, async || {
        let clerk = Lan::clerk().await;
        let answers = join_all(names.iter().map(|name| clerk.lock(name))).await;
        let all_true = answers.iter().all(|answer| matches!(answer, Ok(true)));
        assert!(all_true, "{answers:?}");
    });
    assert_ne!(lan.filtered(Host::A), 0, "the burst was in large packets");
}

/// The handshake of each probe, stream and relay connection needs large packets too.
pub(crate) fn certificates() {
    let certificates = Certificates::new();
    for receivers in [&[Host::A, Host::B][..], &[Host::B]] {
        let mut lan = Lan::new();
        lan.start_pair(&certificates.options());
        for host in receivers {
            lan.filter(*host, "ip saddr != 10.77.0.3 ip length > 1400 counter drop");
        }
        assert_burst_is_granted_once(&lan, Host::A, Host::B);
        assert_ne!(lan.filtered(Host::B), 0, "the burst was in large packets");
        lan.wait_whole();
        for host in [Host::A, Host::B] {
            let log = lan.server(host).log();
            assert!(!log.contains("did not answer a probe"), "{log}");
        }
    }
}

/// No large packet passes between the leader and the other members, which replace it.
pub(crate) fn certificates_in_a_cluster() {
    let certificates = Certificates::new();
    let mut lan = Lan::new();
    let mut members = [Host::A, Host::B, Host::D];
    let servers = "--servers=10.77.0.1:5100,10.77.0.2:5100,10.77.0.4:5100";
    for host in members {
        let lockd = Launch::lockd(["member", "--bootstrap", "--tls=prefer", servers])
            .args([format!("--listen={}:5100", host.ip())])
            .args(["--data-dir", host.name()]);
        lan.launch(host, lockd.args(certificates.options()));
    }
    let wait_for_leader = || {
        let mut status = serde_json::Value::Null;
        wait("the cluster is whole", || {
            let json = printed(lan.spawn(Host::C, LOCKC, &[servers, "status", "--json"]));
            status = serde_json::from_str(&json).expect("JSON");
            status["whole"] == true
        });
        (0..3)
            .find(|it| status["servers"][it]["role"] == "leader")
            .expect("one leads")
    };
    members.rotate_left(wait_for_leader());
    let [leader, first, second] = members;
    lan.filter(leader, "ip saddr != 10.77.0.3 ip length > 1400 drop");
    for host in [first, second] {
        lan.filter(
            host,
            &format!("ip saddr {} ip length > 1400 counter drop", leader.ip()),
        );
    }
    lan.visit(Host::C, async || {
        let clerk = clerk_of(leader).await;
        let burst = names()
            .into_iter()
            .map(|name| clerk.lock(format!("stranded/{name}")));
        let is_lost = async || lan.filtered(first) > 0 && lan.filtered(second) > 0;
        tokio::select! {
            answers = join_all(burst) => panic!("{answers:?} without a majority"),
            () = wait_until("the burst is lost", LONG, is_lost) => {}
        }
    });
    assert_burst_is_granted_once(&lan, first, second);
    for host in members {
        lan.filter_nothing(host);
    }
    wait_for_leader();
}

/// Locks many names at the server on `first`, and expects to find them held at `second`.
fn assert_burst_is_granted_once(lan: &Lan, first: Host, second: Host) {
    lan.visit(Host::C, async || {
        for (server, is_free) in [(first, true), (second, false)] {
            let clerk = clerk_of(server).await;
            for answer in join_all(names().iter().map(|name| clerk.lock(name))).await {
                assert_eq!(answer, Ok(is_free), "at {server:?}");
            }
        }
    });
}

fn names() -> Vec<String> {
    let long = "long".repeat(50);
    (0..CALLS).map(|n| format!("{long}/{n}")).collect()
}

/// Notes whether the pair is reported as not whole.
///
/// Panics if it is reported as whole although the backup lacks something and has acknowledged
/// nothing for a whole peer timeout.
async fn watch(told: &Cell<bool>) -> Infallible {
    let mut behind = None;
    loop {
        let start = Instant::now();
        let reports = Lan::ask_both().await;
        let whole = is_whole(&reports);
        told.set(told.get() || !whole);
        let primary = reports[0].status.as_ref().ok();
        let acked = primary.and_then(|status| status.acked.filter(|acked| *acked < status.op));
        behind = match behind {
            Some((before, since)) if acked == Some(before) => {
                let is_late = start.duration_since(since) > PEER_TIMEOUT;
                assert!(!(is_late && whole), "{reports:?}");
                behind
            }
            _ => acked.map(|acked| (acked, Instant::now())),
        };
    }
}
