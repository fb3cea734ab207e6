//! The test kit's pair and cluster in memory, on a paused clock.

use std::collections::BTreeSet;
use std::env;
use std::process::Command;
use std::time::Duration;

use futures::future::join_all;
use lockservice::clerk::status_of;
use lockservice::internals::rpc::{Purpose, dial};
use lockservice::testkit::{
    Cluster, ClusterOptions, Faults, Pair, PairOptions, Proxy, Recorder, Uplink,
};
use lockservice::{Clerk, GuardState, LossReason, ServerId};
use tokio::io::AsyncReadExt as _;
use tokio::runtime::{Builder, Handle};
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, advance, sleep};

const LEASE: Duration = Duration::from_secs(10);
const SECOND: Duration = Duration::from_secs(1);

async fn cluster() -> Cluster {
    Cluster::start_with(ClusterOptions::memory(3)).await
}

async fn a_holder_outlasts_each_fault(mut kit: impl Faults, hits_leader: bool) {
    let uplink = Uplink::to(kit.servers()).await;
    for fault in ["kill", "restart", "stop", "terminate", "deafen"] {
        let clerk = uplink.builder().connect().await.expect("answered");
        let guard = clerk.acquire("before").await.expect("free");
        let leader = kit.leader().await;
        let server = kit
            .servers()
            .ids()
            .find(|it| (*it == leader) == hits_leader);
        let server = server.expect("there are several");
        match fault {
            "kill" => kit.kill(server),
            "restart" => kit.restart(server),
            "stop" => kit.stop(server),
            "terminate" => kit.terminate(server).await,
            _ => kit.deafen(server),
        }
        assert_eq!(clerk.lock("during").await, Ok(true), "{fault}");
        sleep(LEASE + SECOND).await;
        let report = status_of(&uplink.network(), kit.servers(), server, SECOND).await;
        assert_eq!(report.status.is_ok(), fault == "restart", "{fault}");
        match fault {
            "stop" => kit.wake(server),
            _ => kit.restart(server),
        }
        kit.wait_whole().await;
        kit.restart(kit.leader().await);
        assert_eq!(clerk.unlock("during").await, Ok(true), "{fault}");
        assert_eq!(guard.release().await, Ok(()), "{fault}");
        kit.wait_whole().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_holder_outlasts_each_fault_of_either_server_of_a_pair() {
    for hits_leader in [true, false] {
        a_holder_outlasts_each_fault(Pair::start(PairOptions::memory()).await, hits_leader).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_holder_outlasts_each_fault_of_the_leader_of_a_cluster() {
    a_holder_outlasts_each_fault(cluster().await, true).await;
}

/// The application gets only addresses and a network.
async fn only_the_clerk_that_is_cut_off_loses_its_lock(kit: impl Faults) {
    let [cut, other] = [
        Uplink::to(kit.servers()).await,
        Uplink::to(kit.servers()).await,
    ];
    let acquire = async |uplink: &Uplink| {
        let builder = Clerk::builder(uplink.servers().clone()).discovery(false);
        let clerk = builder.network(uplink.network()).connect().await;
        clerk
            .expect("answered")
            .acquire("x")
            .await
            .expect("granted")
    };
    let begun = Instant::now();
    let first = acquire(&cut).await;
    cut.cut();
    let second = acquire(&other).await;
    assert_eq!(begun.elapsed().as_secs(), LEASE.as_secs());
    assert_eq!(first.state(), GuardState::Lost);
    assert!(second.token() > first.token());
}

#[tokio::test(start_paused = true)]
async fn an_uplink_cuts_off_one_clerk_on_both_engines() {
    only_the_clerk_that_is_cut_off_loses_its_lock(Pair::start(PairOptions::memory()).await).await;
    only_the_clerk_that_is_cut_off_loses_its_lock(cluster().await).await;
}

#[tokio::test(start_paused = true)]
async fn safe_until_follows_the_paused_clock() {
    let pair = Pair::start(PairOptions::memory()).await;
    let guard = pair.clerk().await.acquire("x").await.expect("free");
    sleep(2 * LEASE).await;
    let left = guard.safe_until() - Instant::now().into_std();
    assert!((LEASE / 2..=LEASE).contains(&left), "{left:?}");
}

#[tokio::test(start_paused = true)]
async fn a_clerk_without_the_network_is_told_to_set_it() {
    let pair = Pair::start(PairOptions::memory()).await;
    let error = Clerk::connect(pair.servers().clone()).await;
    let error = error.expect_err("it has no route").to_string();
    assert!(error.contains("`.network(..)`"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_member_that_is_paused_or_killed_sends_nothing() {
    let mut cluster = cluster().await;
    for fault in [Cluster::stop, Cluster::kill] {
        let leader = cluster.leader().await;
        let other = cluster.servers().ids().find(|it| *it != leader);
        let other = other.expect("there are three");
        let sent = |cluster: &Cluster| {
            let [out, back] = cluster.between(leader, other).map(Proxy::traffic);
            out.requests.arrived + back.replies.arrived
        };
        let before = sent(&cluster);
        sleep(SECOND).await;
        let running = sent(&cluster);
        assert!(running > before, "the control: it sends heartbeats");
        fault(&mut cluster, leader);
        sleep(Duration::from_millis(1)).await;
        let stopped = sent(&cluster);
        sleep(LEASE).await;
        assert_eq!(sent(&cluster), stopped);
        cluster.restart(leader);
        cluster.wait_whole().await;
    }
}

#[tokio::test(start_paused = true)]
async fn members_that_are_all_killed_keep_their_locks() {
    let mut cluster = cluster().await;
    let clerk = cluster.clerk().await;
    let guard = clerk.acquire("owned").await.expect("free");
    assert_eq!(clerk.lock("plain").await, Ok(true));
    for server in cluster.servers().clone().ids() {
        cluster.restart(server);
    }
    assert_eq!(clerk.unlock("plain").await, Ok(true));
    assert_eq!(guard.release().await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn the_waits_of_the_kit_outlast_a_long_timeout_of_the_servers() {
    const TIMEOUT: Duration = Duration::from_mins(2);
    let mut pair = Pair::start(PairOptions::memory().peer_timeout(TIMEOUT)).await;
    pair.stop(ServerId::A);
    let stopped = Instant::now();
    assert_eq!(pair.leader().await, ServerId::B);
    assert!(stopped.elapsed() > TIMEOUT / 2, "{:?}", stopped.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_pair_with_a_long_timeout_wakes_less_than_once_a_minute() {
    let hour = Duration::from_hours(1);
    let _pair = Pair::start(PairOptions::memory().peer_timeout(hour)).await;
    let parks = || Handle::current().metrics().worker_park_count(0);
    let before = parks();
    sleep(hour).await;
    // A wake-up takes a few turns of the runtime.
    assert!(parks() - before < 10 * 60, "{}", parks() - before);
}

#[tokio::test(start_paused = true)]
async fn the_connections_of_an_uplink_resume_in_the_same_order_each_time() {
    let pair = Pair::start(PairOptions::memory()).await;
    let uplink = Uplink::to(pair.servers()).await;
    let clerks = join_all((0..8).map(|_| uplink.builder().connect())).await;
    let mut orders = BTreeSet::new();
    for round in 0..4 {
        uplink.cut();
        let calls = clerks.iter().flatten().map(|it| it.lock(round.to_string()));
        let mend = async {
            sleep(Duration::from_millis(10)).await;
            uplink.mend();
        };
        let (locked, ()) = tokio::join!(join_all(calls), mend);
        orders.insert(locked.iter().position(|it| *it == Ok(true)));
    }
    assert_eq!(orders.len(), 1, "{orders:?}");
}

#[tokio::test(start_paused = true)]
async fn the_tasks_of_a_clerk_learn_of_a_loss_in_the_order_in_which_they_waited() {
    let pair = Pair::start(PairOptions::memory()).await;
    let clerk = pair.clerk().await;
    let mut holders = JoinSet::new();
    for number in 0..16 {
        let guard = clerk.acquire(number.to_string()).await.expect("free");
        holders.spawn(async move {
            guard.lost().await;
            number
        });
    }
    sleep(SECOND).await;
    clerk.close().await;
    assert_eq!(holders.join_all().await, (0..16).collect::<Vec<_>>());
}

#[tokio::test(start_paused = true)]
async fn a_server_that_joins_a_pair_closes_its_connections_in_the_order_of_their_arrival() {
    let mut pair = Pair::prepare(PairOptions::memory()).await;
    pair.run(ServerId::A);
    sleep(SECOND).await;
    let mut connections = JoinSet::new();
    for number in 0..16 {
        let address = pair.servers().address(ServerId::A);
        let dialed = dial(&*pair.network(), address, Purpose::Client).await;
        let mut stream = dialed.expect("it listens");
        connections.spawn(async move {
            let _ = stream.read_u8().await;
            number
        });
    }
    pair.run(ServerId::B);
    assert_eq!(connections.join_all().await, (0..16).collect::<Vec<_>>());
}

/// Returns who got the lock, and when, among three candidates that lose their servers.
async fn grants_through_faults(mut kit: impl Faults) -> Vec<(usize, Duration)> {
    let uplink = Uplink::to(kit.servers()).await;
    uplink.delay(Duration::from_millis(40));
    let begun = Instant::now();
    let candidate = async |number| {
        let clerk = uplink.builder().connect().await.expect("answered");
        let mut grants = Vec::new();
        while begun.elapsed() < LEASE {
            let _guard = clerk.acquire("x").await.expect("its turn comes");
            grants.push((number, begun.elapsed()));
            sleep(SECOND / 2).await;
        }
        grants
    };
    let faults = async {
        let leader = kit.leader().await;
        sleep(SECOND).await;
        kit.stop(leader);
        sleep(2 * SECOND).await;
        kit.restart(leader);
        kit.wait_whole().await;
        // The clerks now back off, with jitter.
        kit.servers().ids().for_each(|it| kit.cut_client(it));
        sleep(2 * SECOND).await;
        kit.servers().ids().for_each(|it| kit.mend_client(it));
    };
    let (grants, ()) = tokio::join!(join_all((0..3).map(candidate)), faults);
    grants.concat()
}

fn on_a_new_runtime<T>(test: impl Future<Output = T>) -> T {
    let mut runtime = Builder::new_current_thread();
    let runtime = runtime.enable_time().start_paused(true).build();
    runtime.expect("a runtime").block_on(test)
}

#[test]
fn a_seed_repeats_a_run_of_either_engine() {
    for is_pair in [true, false] {
        let run = |seed| {
            on_a_new_runtime(async {
                if is_pair {
                    let options = PairOptions::memory().seed(seed);
                    grants_through_faults(Pair::start(options).await).await
                } else {
                    let options = ClusterOptions::memory(3).seed(seed);
                    grants_through_faults(Cluster::start_with(options).await).await
                }
            })
        };
        let first = run(1);
        for _ in 0..2 {
            assert_eq!(run(1), first, "{is_pair}");
        }
        let is_overridden = env::vars_os().any(|(name, _)| name == "TESTKIT_SEED");
        assert!(
            is_overridden || run(2) != first,
            "the control: the jitter matters"
        );
    }
}

/// Returns when each of several clerks got a lock that it asked for while the leader hung.
async fn grants_after_a_hang(options: ClusterOptions) -> Vec<Duration> {
    let mut cluster = Cluster::start_with(options).await;
    let clerks = join_all((0..8).map(|_| cluster.clerk())).await;
    cluster.stop(cluster.leader().await);
    let stopped = Instant::now();
    join_all(clerks.iter().map(async |clerk| {
        let _guard = clerk.acquire("x").await.expect("its turn comes");
        sleep(Duration::from_millis(10)).await;
        stopped.elapsed()
    }))
    .await
}

#[test]
fn a_seed_repeats_the_failover_from_a_hung_leader() {
    for seed in 0..2 {
        let run = |_| on_a_new_runtime(grants_after_a_hang(ClusterOptions::memory(3).seed(seed)));
        let outcomes: BTreeSet<_> = (0..4).map(run).collect();
        assert_eq!(outcomes.len(), 1, "{outcomes:?}");
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "run by another test, in a child process"]
async fn a_scenario_that_fails_in_a_child() -> Result<(), String> {
    let mut grants = Vec::new();
    for _ in 0..2 {
        grants.push(grants_through_faults(Pair::start(PairOptions::memory()).await).await);
    }
    let is_child = env::args().any(|it| it == "--exact");
    is_child.then(|| format!("{grants:?}")).map_or(Ok(()), Err)
}

#[test]
fn a_test_that_fails_prints_the_variable_that_repeats_it() {
    let run = |seed: &str| {
        let mut test = Command::new(env::current_exe().expect("a path"));
        test.args(["memory_kit::a_scenario_that_fails_in_a_child", "--exact"]);
        let output = test.arg("--ignored").env("TESTKIT_SEED", seed).output();
        let output = String::from_utf8(output.expect("it runs").stdout).expect("text");
        let after = |text| {
            let mut lines = output.lines();
            let found = lines.find_map(|it| Some(it.split_once(text)?.1.to_owned()));
            found.unwrap_or_else(|| panic!("{output}"))
        };
        (after("set TESTKIT_SEED="), after("Error: "))
    };
    let first = run("");
    assert_eq!(run(&first.0), first);
}

#[tokio::test(start_paused = true)]
async fn an_uplink_delays_each_call_by_one_round_trip_also_after_a_cut() {
    let round_trip = Duration::from_millis(75);
    let pair = Pair::start(PairOptions::memory()).await;
    let uplink = Uplink::to(pair.servers()).await;
    uplink.delay(round_trip);
    let begun = Instant::now();
    let clerk = uplink.builder().connect().await.expect("answered");
    assert_eq!(
        begun.elapsed(),
        3 * round_trip,
        "handshake, preface and session"
    );
    uplink.cut();
    uplink.mend();
    let call = async |start| {
        sleep(Duration::from_millis(start)).await;
        let begun = Instant::now();
        clerk.lock("x").await.expect("answered");
        begun.elapsed()
    };
    assert_eq!(join_all([0, 10, 20].map(call)).await, [round_trip; 3]);
}

async fn advance_ends_a_lease_only_for_its_holder(kit: impl Faults) {
    let [cut, other] = [
        Uplink::to(kit.servers()).await,
        Uplink::to(kit.servers()).await,
    ];
    let holder = cut.builder().connect().await.expect("answered");
    let guard = holder.acquire("x").await.expect("free");
    sleep(2 * LEASE).await;
    assert_eq!(guard.state(), GuardState::Held);
    guard.set_value("renewed").await.expect("held");
    cut.cut();
    advance(2 * LEASE).await;
    assert_eq!(guard.lost().await, LossReason::Expired);
    let advanced = Instant::now();
    let rival = other.builder().connect().await.expect("answered");
    let _next = rival.acquire("x").await.expect("its turn comes");
    let waited = advanced.elapsed();
    assert!(waited.abs_diff(LEASE) < 2 * SECOND, "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn advance_skips_renewals_and_the_servers_take_it_for_a_pause() {
    advance_ends_a_lease_only_for_its_holder(Pair::start(PairOptions::memory()).await).await;
    advance_ends_a_lease_only_for_its_holder(cluster().await).await;
}

/// A macro, as generic code cannot know that the futures of `Faults` are `Send`.
macro_rules! hand_over_in_a_task {
    ($start:expr) => {
        tokio::spawn(async {
            let mut kit = $start.await;
            let leader = kit.leader().await;
            kit.terminate(leader).await;
            assert_ne!(Faults::leader(&kit).await, leader);
            kit.run(leader);
            kit.wait_whole().await;
            kit.final_state(&Recorder::new().history()).await;
        })
    };
}

#[tokio::test(start_paused = true)]
async fn a_spawned_task_can_drive_either_engine() -> Result<(), JoinError> {
    hand_over_in_a_task!(Pair::start(PairOptions::memory())).await?;
    hand_over_in_a_task!(cluster()).await
}
