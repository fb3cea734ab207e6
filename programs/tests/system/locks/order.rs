//! Whatever the timing, all servers execute operations in one order.
//!
//! A server whose handlers replicate concurrently passes nearly every other test: its replicas end
//! in the same state, and have given different answers on the way. So these tests delay bytes in
//! both directions, check every answer, and compare the states all the time: the test whenever the
//! servers are idle, and the backup or a follower after every batch, which would log a difference.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::time::Duration;

use futures::future::join_all;
use lockservice::clerk::{Clerk, ServerStatus};
use lockservice::testkit::{Direction, Pair, invariants};
use lockservice::types::{Digest, OpNumber, ServerId};

use crate::suite::engines::Replicas;
use crate::support::edition::rounds;
use crate::support::load::{Load, processes};

const A: ServerId = ServerId::A;
const B: ServerId = ServerId::B;

/// Starts a pair on which every byte is delayed, between the servers by `link` each way.
async fn slow_pair(link: Duration) -> Pair {
    let pair = Pair::start(processes()).await;
    delay_pair(&pair, link);
    pair
}

const BOTH_WAYS: [Direction; 2] = [Direction::Requests, Direction::Replies];

/// How late clients and servers hear each other.
const FRONT: Duration = Duration::from_millis(1);

fn delay_pair(pair: &Pair, link: Duration) {
    for direction in BOTH_WAYS {
        for server in ServerId::BOTH {
            pair.link_to(server).delay(direction, link);
            pair.front(server).delay(direction, FRONT);
        }
    }
}

fn delay(servers: &Replicas, link: Duration) {
    let cluster = match servers {
        Replicas::Pair(pair) => return delay_pair(pair, link),
        Replicas::Cluster(cluster) => cluster,
    };
    for direction in BOTH_WAYS {
        for one in servers.servers().ids() {
            cluster.front(one).delay(direction, FRONT);
            for other in servers.servers().ids().filter(|other| *other != one) {
                // The first proxy carries the connections that `one` opens to `other`.
                cluster.between(one, other)[0].delay(direction, link);
            }
        }
    }
}

async fn statuses(pair: &Pair) -> [ServerStatus; 2] {
    let reports = pair.reports().await.into_iter();
    let statuses: Vec<_> = reports
        .map(|report| report.status.expect("it answers"))
        .collect();
    statuses.try_into().expect("a pair")
}

/// The digests seen at each op. Two digests at one op are a divergence.
#[derive(Default)]
struct Seen {
    digests: BTreeMap<OpNumber, Digest>,
    /// How often two servers were seen at the same op.
    compared: u32,
}

impl Seen {
    fn note(&mut self, status: &ServerStatus) {
        let digest = *self.digests.entry(status.op).or_insert(status.digest);
        assert_eq!(digest, status.digest, "{status:?}");
    }

    /// Reads and compares the states of all servers.
    async fn compare(&mut self, servers: &Replicas) {
        let mut ops = BTreeSet::new();
        let mut view = None;
        for report in servers.reports().await {
            let status = report.status.expect("it answers");
            self.note(&status);
            self.compared += u32::from(!ops.insert(status.op));
            let view = *view.get_or_insert(status.view);
            assert_eq!(status.view, view, "the servers agree on it");
        }
    }

    /// Does so until the clients have had `calls` more answers each.
    async fn compare_while(&mut self, servers: &Replicas, load: &Load, calls: u64) {
        let mut work = pin!(load.advance(calls));
        loop {
            tokio::select! {
                () = &mut work => return,
                () = self.compare(servers) => {}
            }
        }
    }
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn concurrent_calls_take_the_same_order_on_both_servers_however_slow_the_link_is() {
    take_the_same_order(Replicas::pair(processes()).await).await;
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn concurrent_calls_take_the_same_order_on_all_members_however_slow_the_links_are() {
    take_the_same_order(Replicas::cluster().await).await;
}

async fn take_the_same_order(mut servers: Replicas) {
    delay(&servers, Duration::from_millis(2));
    let load = Load::start(servers.servers(), 16).await;
    let mut seen = Seen::default();
    seen.compare_while(&servers, &load, rounds(20, 200).into())
        .await;
    // A new leader continues the order of operations, and the restarted server adopts that order.
    let dead = servers.kill_leader().await;
    load.advance(20).await;
    servers.restore(dead).await;
    seen.compare_while(&servers, &load, 20).await;

    let history = match &servers {
        Replicas::Pair(pair) => load.finish(pair).await,
        Replicas::Cluster(cluster) => {
            let history = load.end().await;
            let end = cluster.final_state(&history).await;
            invariants::check_all(&history, &end).unwrap_or_else(|violation| panic!("{violation}"));
            history
        }
    };
    assert!(history.operations().len() >= 16 * 60);
    seen.compare(&servers).await;
    assert!(seen.compared > 0);
}

/// Makes one call of each clerk at once, on the same two locks.
async fn burst(clerks: &[Clerk], round: usize) {
    let call = async |(number, clerk): (usize, &Clerk)| {
        let name = ["x", "y"][number % 2];
        if (number + round).is_multiple_of(3) {
            clerk.unlock(name).await
        } else {
            clerk.lock(name).await
        }
    };
    for answer in join_all(clerks.iter().enumerate().map(call)).await {
        answer.expect("an answer");
    }
}

#[tokio::test]
async fn what_is_answered_is_on_the_backup_in_the_same_state_without_any_waiting() {
    let pair = slow_pair(Duration::from_millis(1)).await;
    let [before, _] = statuses(&pair).await;
    let mut clerks = Vec::new();
    for _ in 0..16 {
        clerks.push(pair.clerk().await);
    }
    for round in 0..rounds(25, 500) as usize {
        burst(&clerks, round).await;
        // Every call is answered, so nothing is in flight, and both servers must be equal at once.
        let [a, b] = statuses(&pair).await;
        assert_eq!((a.op, a.digest, a.locks), (b.op, b.digest, b.locks));
        assert_eq!(a.acked, Some(a.op));
        assert_eq!((a.view, b.view), (before.view, before.view));
    }
    assert!(
        [A, B]
            .iter()
            .all(|&server| !pair.log(server).contains("WARN"))
    );
}
