//! The test kit's pair in memory, on a paused clock.

use std::time::Duration;

use futures::future::join_all;
use lockservice::testkit::{Pair, PairOptions, Uplink};
use lockservice::{GuardState, LossReason, ServerId};
use tokio::time::{Instant, advance, sleep};

const LEASE: Duration = Duration::from_secs(10);

#[tokio::test(start_paused = true)]
async fn a_holder_outlasts_each_fault_of_either_server() {
    for server in ServerId::BOTH {
        for fault in ["kill", "restart", "stop", "terminate", "deafen"] {
            let mut pair = Pair::start(PairOptions::memory()).await;
            let clerk = pair.clerk().await;
            let guard = clerk.acquire("before").await.expect("free");
            match fault {
                "kill" => pair.kill(server),
                "restart" => pair.restart(server),
                "stop" => pair.stop(server),
                "terminate" => pair.terminate(server).await,
                _ => pair.deafen(server),
            }
            assert_eq!(clerk.lock("during").await, Ok(true), "{fault}");
            sleep(2 * LEASE).await;
            let runs = matches!(fault, "restart" | "deafen");
            assert_eq!(pair.status(server).await.is_some(), runs, "{fault}");
            match fault {
                "stop" => pair.wake(server),
                _ => pair.restart(server),
            }
            pair.wait_whole().await;
            pair.kill(server.peer());
            assert_eq!(clerk.unlock("during").await, Ok(true), "{fault}");
            assert_eq!(guard.release().await, Ok(()), "{fault}");
        }
    }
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

#[tokio::test(start_paused = true)]
async fn advance_skips_renewals_and_sleep_does_not() {
    let pair = Pair::start(PairOptions::memory()).await;
    let guard = pair.clerk().await.acquire("x").await.expect("free");
    sleep(2 * LEASE).await;
    assert_eq!(guard.state(), GuardState::Held);
    advance(2 * LEASE).await;
    assert_eq!(guard.lost().await, LossReason::Expired);
}
