//! A server whose link carries only incoming packets for a while.
//!
//! Requests reach it on the connections that are open, and TCP delivers its replies afterwards.

use std::time::Duration;

use lockservice_test_support::launch::wait_for_log;
use tokio::time::sleep;

use crate::clients::{clerk_of, http_connection, read_status, send_acquire};
use crate::lan::{Host, ISOLATION_HOST, PEER_TIMEOUT};
use crate::unplugged::pair;

/// For how long the outage goes on after the failover.
const REST: Duration = PEER_TIMEOUT.saturating_mul(3);

pub(crate) fn primary() {
    grants_no_held_lock(Host::A, Host::B);
}

pub(crate) fn backup() {
    grants_no_held_lock(Host::B, Host::A);
}

fn grants_no_held_lock(mute: Host, survivor: Host) {
    let lan = pair();
    let others = [survivor, Host::C, ISOLATION_HOST];
    let (locked, status) = lan.visit(Host::C, async || {
        let holder = clerk_of(survivor).await;
        let rival = clerk_of(mute).await;
        let mut http = http_connection(mute).await;
        // The isolation address falls silent first, or the fault would begin as a partition.
        for host in others.into_iter().rev() {
            lan.filter(host, &format!("ip saddr {} drop", mute.ip()));
        }
        wait_for_log(lan.server(survivor), "standalone").await;
        wait_for_log(lan.server(mute), "this server is cut off").await;
        assert_eq!(holder.lock("flag").await, Ok(true));
        let _guard = holder.acquire("contended").await.expect("it is free");

        send_acquire(&mut http, mute, "name=contended&lease=60s").await;
        let outage = async {
            sleep(REST).await;
            for host in others {
                lan.filter_nothing(host);
            }
        };
        // A clerk would give up its connection if it had to wait for much longer.
        let lock = async {
            sleep(REST.saturating_sub(PEER_TIMEOUT)).await;
            rival.lock("flag").await
        };
        let (locked, ()) = tokio::join!(lock, outage);
        (locked, read_status(&mut http).await)
    });
    assert_eq!((locked, status), (Ok(false), 503));
}
