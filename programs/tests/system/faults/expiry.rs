//! Leases and retentions end on time, whatever happens to the leader's process.

use std::time::Duration;

use lockservice::config::MAX_FRAME_BYTES;
use lockservice::rpc::{Purpose, client_transport, dial, without_deadline};
use lockservice::service::{
    AcquireOptions, Acquired, CallId, LockMode, LockServiceClient, Request, SessionTerms,
};
use lockservice::testkit::wait_until;
use lockservice::types::{ClientId, Lease, Retention, Seq};
use lockservice::{Clerk, GuardState, SystemNetwork};
use serde_json::Value;
use tokio::time::sleep;

use crate::support::group::{Group, TIMEOUT};

/// Starts the servers, and returns them with the one that leads.
async fn start(mut group: Group) -> (Group, usize) {
    group.start_all().await;
    let servers = statuses(&group);
    let leads = |it: &Value| it["role"] == "primary" || it["role"] == "leader";
    let leader = servers.iter().position(leads).expect("they are whole");
    (group, leader)
}

fn statuses(group: &Group) -> Vec<Value> {
    let output = group.lockc(&["status", "--json"]).output();
    let status: Value =
        serde_json::from_slice(&output.expect("lockc runs").stdout).expect("it prints JSON");
    status["servers"].as_array().expect("a list").clone()
}

async fn connect(group: &Group, server: usize) -> LockServiceClient {
    let address = group.servers().addresses()[server].clone();
    let stream = dial(&SystemNetwork::default(), &address, Purpose::Client).await;
    let transport = client_transport(stream.expect("it listens"), MAX_FRAME_BYTES);
    LockServiceClient::new(tarpc::client::Config::default(), transport).spawn()
}

/// Opens a session that nobody renews, and returns the id of its first call.
async fn open(server: &LockServiceClient, lease: Duration) -> Option<CallId> {
    let client = ClientId::random();
    let terms = SessionTerms::nameless(Lease::new(lease).expect("a lease"));
    let opened = server
        .open_session(without_deadline(), client, Some(terms))
        .await;
    Some(CallId {
        client,
        session: opened.ok()?.ok()?.session,
        seq: Seq(0),
        first_incomplete: Seq(0),
    })
}

/// Acquires `job` in such a session.
async fn hold(server: &LockServiceClient, lease: Duration) -> CallId {
    let id = open(server, lease).await.expect("a session");
    let options = AcquireOptions {
        mode: LockMode::Exclusive,
        waits: false,
    };
    let acquired = server.acquire(without_deadline(), id, "job".to_owned(), options);
    let acquired = acquired.await.expect("a reply");
    assert!(matches!(acquired, Ok(Acquired::Granted(_))), "{acquired:?}");
    id
}

async fn is_free(clerk: &Clerk) -> bool {
    !clerk.show("job").await.expect("a reply").is_held()
}

async fn retained_for(clerk: &Clerk) -> Duration {
    let lock = clerk.show("job").await.expect("a reply");
    let holder = lock.holders().next().expect("it is held");
    holder.retained_for.expect("it is retained")
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn only_a_dead_holder_loses_its_lock_while_the_leader_is_paused_again_and_again() {
    const PAUSE: Duration = Duration::from_millis(500);
    for group in [Group::pair(), Group::cluster()] {
        let (group, leader) = start(group).await;
        let clerk = group.clerk().await;
        let server = connect(&group, leader).await;
        let alive = clerk.acquire("other").await.expect("it is free");
        hold(&server, 4 * PAUSE).await;
        wait_until("the dead holder's lock is free", TIMEOUT, async || {
            // A session with a short lease makes a timer expire during the pause, as on a busy
            // server.
            open(&server, PAUSE / 5).await;
            group.process(leader).stop();
            sleep(PAUSE).await;
            group.process(leader).wake();
            sleep(PAUSE).await;
            is_free(&clerk).await
        })
        .await;
        assert_ne!(alive.state(), GuardState::Lost);
    }
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_retention_ends_although_it_is_renewed_while_its_session_closes() {
    for group in [Group::pair(), Group::cluster()] {
        let (group, leader) = start(group).await;
        let clerk = group.clerk().await;
        let server = connect(&group, leader).await;
        let first = hold(&server, TIMEOUT).await;
        let retain = |seq| Request::Retain {
            id: CallId { seq, ..first },
            acquired: first.seq,
            retention: Retention::new(Duration::from_secs(1)).expect("less than a day"),
        };
        let client = first.client;
        let session = first.session;
        let close = Request::CloseSession { client, session };
        for batch in [vec![retain(Seq(1))], vec![close, retain(Seq(2))]] {
            let answers = server
                .batch(without_deadline(), batch)
                .await
                .expect("a reply")
                .0;
            assert!(answers[0].is_ok(), "{answers:?}");
        }
        wait_until("the lock is free", TIMEOUT, async || is_free(&clerk).await).await;
    }
}

/// Checks that `hand_over`, which is given the leader, does not restart a retention.
async fn assert_retention_continues(group: Group, hand_over: impl AsyncFnOnce(&mut Group, usize)) {
    const TIME: Duration = Duration::from_hours(23);
    let (mut group, leader) = start(group).await;
    let clerk = group.clerk().await;
    let guard = clerk.acquire("job").await.expect("it is free");
    guard.release_after(TIME).await.expect("it is held");
    let has_run = async || retained_for(&clerk).await + Duration::from_secs(2) < TIME;
    wait_until("a part of the retention is over", TIMEOUT, has_run).await;
    let before = retained_for(&clerk).await;
    hand_over(&mut group, leader).await;
    let after = retained_for(&clerk).await;
    assert!(after <= before, "{before:?}, and then {after:?}");
    assert!(after + TIMEOUT > before, "{before:?}, and then {after:?}");
}

async fn terminate(group: &mut Group, leader: usize) {
    group.terminate(leader).await;
}

#[tokio::test]
async fn a_primary_that_stops_hands_over_the_remaining_time_of_a_retention() {
    assert_retention_continues(Group::pair(), terminate).await;
}

#[tokio::test]
async fn a_leader_that_stops_hands_over_the_remaining_time_of_a_retention() {
    assert_retention_continues(Group::cluster(), terminate).await;
}

#[tokio::test]
#[ignore = "takes long: `.ci/run exhaustive` runs it"]
async fn a_transfer_of_leadership_hands_over_the_remaining_time_of_a_retention() {
    assert_retention_continues(Group::cluster(), async |group, leader| {
        let next = &statuses(group)[(leader + 1) % 3]["member"]["id"];
        let transfer = ["members", "transfer", next.as_str().expect("an id")];
        group.lockc(&transfer).assert().code(0);
    })
    .await;
}
