//! The manual's table of round trips beside many records, measured on a paused clock.

use std::time::Duration;

use futures::future::join_all;
use lockservice::Clerk;
use lockservice::testkit::{Cluster as Members, ClusterOptions, Faults, Pair, PairOptions, Uplink};
use lockservice::transport::Servers;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::jobs::import::Stage;
use super::jobs::{check, read_jobs};
use super::lazy_client::LazyClient;
use super::listing::list_all;
use super::locks::Explanation;
use super::top;
use crate::cluster::{ClientOptions, Cluster};
use crate::saved::SavedFile;
use lockservice::types::UnixTime;

const PAGE: &str = include_str!("../../../docs/internals/benchmarks.md");

/// The slow round trip.
const STEP: Duration = Duration::from_millis(50);

/// Far less than the longest commands take, so that a limit on a whole command would show.
const TIMEOUT: Duration = Duration::from_secs(1);

const SIZES: [usize; 2] = [1_000, 10_000];

/// The first of the table's columns for each distance.
const CLIENT: usize = 0;
const SERVERS: usize = 2;

type Counts = Vec<(&'static str, u128)>;

fn documented(column: usize) -> Counts {
    let (_, table) = PAGE.split_once("| command or call |").expect("the table");
    let rows = table.lines().skip(2).map_while(|it| it.strip_prefix("| "));
    rows.map(|row| {
        let cells: Vec<_> = row.split('|').map(str::trim).collect();
        (cells[0], cells[1 + column].parse().expect("a number"))
    })
    .collect()
}

async fn count<T>(operation: impl Future<Output = T>) -> (u128, T) {
    sleep(10 * STEP).await;
    let begun = Instant::now();
    let result = Box::pin(operation).await;
    (begun.elapsed().as_millis() / STEP.as_millis(), result)
}

/// Imports records of three jobs. The record `job/0/.once/0` is the newest.
async fn import(clerk: &Clerk, size: usize) {
    let record = |number| {
        let record = format!("job/{}/.once/{number}", number % 3);
        json!({"record": record, "at": 1_000_000 - number, "retained_seconds": 86_400})
    };
    let file = json!({"exported_at": 0, "records": Vec::from_iter((0..size).map(record))});
    let file = SavedFile::parse(&file.to_string()).expect("an export");
    let records = file.into_records(UnixTime(0)).expect("records");
    let imported = Stage::of_records(clerk, &records, usize::MAX).run().await;
    imported.expect("answered");
}

/// Ends as many grants as there are records, and holds a twentieth as many locks four times.
async fn use_locks(clerk: &Clerk, size: usize) -> Vec<lockservice::LockGuard> {
    for first in (0..size).step_by(250) {
        let use_one = async |number| {
            let guard = clerk.acquire(format!("{number}/used")).await.expect("free");
            guard.release().await.expect("held");
        };
        join_all((first..first + 250).map(use_one)).await;
    }
    let share = async |number| {
        let request = clerk.request(format!("shared/{}", number / 4)).shared();
        request.acquire().await.expect("granted")
    };
    join_all((0..size / 5).map(share)).await
}

async fn measure(kit: &impl Faults, round_trip: Duration, size: usize) -> Counts {
    let leader = kit.servers().address(kit.leader().await).clone();
    let uplink = Uplink::to(&Servers::of([leader]).expect("one address")).await;
    uplink.delay(round_trip);
    let cluster = Cluster {
        servers: uplink.servers().clone(),
        network: uplink.network(),
        options: ClientOptions {
            session_name: None,
            no_discovery: true,
        },
    };
    let mut client = LazyClient::new(cluster, TIMEOUT);
    let clerk = client.clerk().await.expect("answered");
    let mut counts = vec![
        ("`jobs import`", count(import(&clerk, size)).await.0),
        ("the same again", count(import(&clerk, size)).await.0),
    ];
    let near = kit.clerk().await;
    let _guards = (use_locks(&near, size).await, near.acquire("job/0").await);
    let mut row = |name, steps| counts.push((name, steps));

    let (steps, locks) = count(client.read(async |it| it.list("").await)).await;
    let locks = locks.expect("answered");
    assert_eq!(locks.len(), size + size / 20 + 1);
    row("`ls`, `list`", steps);
    let (steps, listing) = count(list_all(&mut client, "")).await;
    assert_eq!(listing.expect("answered").locks.len(), locks.len());
    row("`backup`, `jobs export`", steps);
    let (steps, watch) = count(client.watch("job/", STEP)).await;
    assert_eq!(watch.expect("answered").1.len(), size + 1);
    row("`watch`, until it has all holders", steps);
    let (steps, history) = count(client.read(async |it| it.history("").await)).await;
    assert_eq!(history.expect("answered").grants.len(), size);
    row("`history`", steps);
    let (steps, graph) = count(clerk.wait_graph("free")).await;
    graph.expect("answered");
    row("`wait_graph` of a free lock", steps);
    let (steps, why) = count(Explanation::ask(&clerk, "job/0")).await;
    let why = serde_json::to_value(why.expect("answered").view()).expect("JSON");
    assert_eq!(why["last_success"]["record"], "job/0/.once/0");
    row("`why` of a job that runs", steps);
    let (steps, found) = count(top::search(&mut client)).await;
    assert_eq!(found.expect("answered").locks.len(), size / 20 + 1);
    row("`top`", steps);
    let (steps, jobs) = count(read_jobs(&clerk, "")).await;
    let jobs = jobs.expect("answered").jobs;
    let last = jobs
        .iter()
        .filter_map(|it| Some(it.last_success.as_ref()?.success.at));
    assert_eq!(Vec::from_iter(last), [1_000_000, 999_999, 999_998]);
    row("`jobs`", steps);
    let (steps, successes) = count(check::successes(&clerk, "job/0", |_| true)).await;
    assert_eq!(successes.expect("answered")[0].at, 1_000_000);
    row("`jobs check` that passes", steps);
    counts
}

/// The table has the higher count of the two engines. It may be a little too high, but not stale.
fn assert_documented(pair: Counts, cluster: Counts, column: usize) {
    let higher = pair.into_iter().zip(cluster);
    let measured: Counts = higher.map(|(one, other)| one.max(other)).collect();
    let documented = documented(column);
    let fits = |((name, steps), (row, most)): (&(_, u128), &(_, u128))| {
        name == row && steps <= most && 3 * steps + 3 >= 2 * most
    };
    let all_fit = measured.len() == documented.len() && measured.iter().zip(&documented).all(fits);
    assert!(all_fit, "column {column}: {measured:?}");
}

async fn pair() -> Pair {
    Pair::start(PairOptions::memory().seed(0)).await
}

async fn cluster() -> Members {
    Members::start_with(ClusterOptions::memory(3).seed(0)).await
}

async fn distant_pair() -> Pair {
    let pair = pair().await;
    for server in pair.servers().ids() {
        pair.link_to(server).set_round_trip(STEP);
    }
    pair
}

async fn distant_cluster() -> Members {
    let cluster = cluster().await;
    let leader = cluster.leader().await;
    for follower in cluster.servers().ids().filter(|it| *it != leader) {
        for path in cluster.between(leader, follower) {
            path.set_round_trip(STEP);
        }
    }
    cluster
}

#[tokio::test(start_paused = true)]
async fn a_distant_client_takes_the_documented_round_trips() {
    for (column, size) in (CLIENT..).zip(SIZES) {
        let of_pair = measure(&pair().await, STEP, size).await;
        let of_cluster = measure(&cluster().await, STEP, size).await;
        assert_documented(of_pair, of_cluster, column);
    }
}

#[tokio::test(start_paused = true)]
async fn distant_servers_take_the_documented_round_trips() {
    for (column, size) in (SERVERS..).zip(SIZES) {
        let of_pair = measure(&distant_pair().await, Duration::ZERO, size).await;
        let of_cluster = measure(&distant_cluster().await, Duration::ZERO, size).await;
        assert_documented(of_pair, of_cluster, column);
    }
}
