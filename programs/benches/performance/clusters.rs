//! Compares a cluster of three with three members of etcd, and with the disk that all of them use.
//! Also measures a member that returns after it has missed much of the log.

use std::fs::File;
use std::io::Write as _;
use std::os::unix::fs::FileExt as _;
use std::time::{Duration, Instant};

use lockservice::Clerk;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::Scale;
use super::calls::hold;
use super::child::Counters;
use super::comparison::{Comparison, Ratio};
use super::etcd::Etcd;
use super::load::load;
use super::loads::{Figures, run_lockc};
use super::process_cluster::{ProcessCluster, on_disk};
use super::publish;
use super::results::{Results, median};

const NAME: &str = "clusters";

pub(crate) const TO_ETCD: [Ratio; 4] = [
    Ratio {
        what: "latency p50, one call in flight, to etcd, us",
        load: load(1, 1),
        figure: |it| it.p50_us,
    },
    Ratio {
        what: "throughput, 64 clerks with one call each, to 64 clients of etcd, calls/s",
        load: load(1, 64),
        figure: |it| it.calls_per_second,
    },
    Ratio {
        what: "throughput, one clerk, 64 in flight, to 64 clients of etcd, calls/s",
        load: load(64, 1),
        figure: |it| it.calls_per_second,
    },
    Ratio {
        what: "throughput, one clerk, 256 in flight, to 256 clients of etcd, calls/s",
        load: load(256, 1),
        figure: |it| it.calls_per_second,
    },
];

pub(crate) const TO_DISK: Ratio = Ratio {
    what: "latency p50, one call in flight, to one write that is synced (`fdatasync`), us",
    load: load(1, 1),
    figure: |it| it.p50_us,
};

pub(crate) const OWNED: Ratio = Ratio {
    what: "latency p50, `try_acquire` and `release`, to `lock` and `unlock`, us",
    load: load(1, 1),
    figure: |it| it.p50_us,
};

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Clusters {
    /// `None` if the machine has no etcd.
    pub(crate) to_etcd: Option<Comparison>,
    pub(crate) to_disk: Comparison,
    pub(crate) owned: Comparison,
    /// How long each member took that had missed much of the log.
    seconds_until_back: Vec<f64>,
}

impl Clusters {
    pub(crate) fn read(results: &Results) -> Option<Self> {
        results.read(NAME)
    }

    pub(crate) fn seconds_until_back(&self) -> f64 {
        median(self.seconds_until_back.iter().copied())
    }
}

pub(crate) async fn measure(scale: &Scale) {
    // One call may take longer than the shortest loads, if others use the disk.
    let scale = &Scale {
        seconds: scale.seconds.max(0.5),
        ..scale.clone()
    };
    let mut clusters = Clusters::default();
    compare(&mut clusters, scale).await;
    for _ in 0..scale.runs {
        let seconds = return_of_a_member(scale).await;
        clusters.seconds_until_back.push(seconds);
    }
    print!("{}", publish::clusters(&clusters));
    scale.results.write(NAME, &clusters);
}

async fn compare(clusters: &mut Clusters, scale: &Scale) {
    let etcd = Etcd::start().await;
    let cluster = ProcessCluster::start().await;
    let reach = cluster.lockc_options();
    let run = |load, options: &[&str]| run_lockc(&reach, load, scale, options);

    match etcd {
        Ok(etcd) => {
            let to_etcd = clusters.to_etcd.get_or_insert_default();
            for Ratio { load, .. } in TO_ETCD {
                let clients = load.in_flight * load.clients;
                let usual = || etcd.run(clients, scale);
                to_etcd.measure(load, scale.runs, usual, || run(load, &[]));
            }
        }
        Err(why) => println!("not compared with etcd: {why}"),
    }
    let lone = load(1, 1);
    let to_disk = &mut clusters.to_disk;
    to_disk.measure(lone, scale.runs, || sync(scale), || run(lone, &[]));
    clusters.owned.measure(
        lone,
        scale.runs,
        || run(lone, &[]),
        || run(lone, &["--owned"]),
    );
}

/// Writes to a file and syncs it, without a pause. The file has its length, as a log has.
fn sync(scale: &Scale) -> Figures {
    const FILE_BYTES: usize = 4 << 20;
    const WRITE: &[u8] = &[1; 200];
    let directory = on_disk();
    let mut file = File::create(directory.path().join("log")).expect("a file");
    file.write_all(&vec![0; FILE_BYTES]).expect("room for it");
    file.sync_all().expect("a disk that works");
    let offsets = (0..FILE_BYTES - WRITE.len()).step_by(WRITE.len()).cycle();
    let mut counters = Counters::new();
    let begun = Instant::now();
    let mut asked = begun;
    for offset in offsets {
        file.write_all_at(WRITE, offset as u64)
            .expect("room for it");
        file.sync_data().expect("a disk that works");
        let answered = Instant::now();
        counters.add(Some(answered - asked));
        asked = answered;
        if begun.elapsed() >= scale.duration() {
            break;
        }
    }
    Figures::new(&counters.seen(scale.seconds), 0.0)
}

/// Returns how long a member takes, in seconds, until it has what it has missed.
async fn return_of_a_member(scale: &Scale) -> f64 {
    let mut cluster = ProcessCluster::start().await;
    let clerk = cluster.clerk().await;
    hold(&clerk, scale.locks).await;
    cluster.kill_last();
    write_log(&cluster, &clerk, scale.missed_bytes).await;
    let begun = Instant::now();
    cluster.bring_back_last().await;
    begun.elapsed().as_secs_f64()
}

/// Locks and unlocks until the log has grown by `bytes`.
async fn write_log(cluster: &ProcessCluster, clerk: &Clerk, bytes: u64) {
    const IN_FLIGHT: usize = 256;
    const POLL_INTERVAL: Duration = Duration::from_millis(100);
    let end = cluster.log_bytes() + bytes;
    let over = CancellationToken::new();
    let mut callers = JoinSet::new();
    for caller in 0..IN_FLIGHT {
        let (clerk, over) = (clerk.clone(), over.clone());
        // Long names, so that fewer calls are enough.
        let name = format!("{caller:01000}");
        callers.spawn(async move {
            while !over.is_cancelled() {
                clerk.lock(&name).await.expect("a cluster that answers");
                clerk.unlock(&name).await.expect("a cluster that answers");
            }
        });
    }
    while cluster.log_bytes() < end {
        sleep(POLL_INTERVAL).await;
    }
    over.cancel();
    callers.join_all().await;
}
