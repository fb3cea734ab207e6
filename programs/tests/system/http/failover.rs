//! What a client notices when the server is lost that it has used.

use lockservice::testkit::wait_until;
use lockservice_test_support::http::Request;
use rustix::process::Signal;

use super::api::Api;
use crate::support::group::{Group, TIMEOUT};

/// Also a request that waits at another server goes on.
#[tokio::test]
async fn a_session_continues_at_another_server_with_its_lock_and_token() {
    for group in [Group::pair(), Group::cluster()] {
        let mut api = Api::start(group).await;
        let holder = api.open(0, "name=holder").await;
        let token = api.acquire(0, &holder, "name=job").await;
        assert_eq!(api.acquire(1, &holder, "name=job").await, token);
        let waiter = api.open(1, "").await;
        let (status, refused) = api.try_acquire(1, &waiter, "name=job").await;
        assert_eq!((status, &refused["error"]), (409, &"held".into()));
        let holders = &refused["lock"]["holders"];
        assert_eq!(holders[0]["session_name"], "holder", "{refused}");

        api.group.kill(0);
        let (status, renewed) = api.ask(1, "POST /v1/sessions/renew", &holder, "").await;
        assert_eq!((status, &renewed["tokens"][0]), (200, &token.into()));
        assert_eq!(api.acquire(1, &holder, "name=job").await, token);

        let waits = api.acquire(1, &waiter, "name=job&wait=60s");
        let release = async {
            api.has_waiters(1, "job", 1).await;
            api.release(1, &holder, "name=job").await
        };
        let (next, released) = tokio::join!(waits, release);
        assert_eq!(released, 204);
        assert!(next > token);
        assert_eq!(api.release(1, &holder, "name=job").await, 404);
    }
}

/// Otherwise a client behind a load balancer would never reach another member.
#[tokio::test]
async fn a_removed_member_closes_the_connection_of_a_request_that_it_refuses() {
    let api = Api::start_on_sockets(Group::cluster()).await;
    let remove = ["members", "remove", &api.group.socket("2")];
    api.group.lockc(&remove).assert().success();
    api.group.logs(1, "removed from its cluster").await;
    assert_eq!(api.group.get(1, "/readyz").await.status, 503);
    let connection = api.begin(1, Request::new("GET /v1/lock?name=a")).await;
    let answer = connection.receive_last().await.expect("it answers");
    assert_eq!(answer.status, 503);
    assert!(answer.is_closing(), "{answer:?}");
}

/// Its client may be told to ask again, and keeps its place.
#[tokio::test]
async fn a_request_that_waits_survives_the_loss_of_the_primary() {
    let api = Api::start(Group::pair()).await;
    let holder = api.open(1, "").await;
    let [first, second] = [api.open(1, "").await, api.open(1, "").await];
    api.acquire(1, &holder, "name=job").await;
    let (first, second) = tokio::join!(
        async {
            let token = api.acquire(1, &first, "name=job&wait=60s").await;
            api.release(1, &first, "name=job").await;
            token
        },
        async {
            api.has_waiters(1, "job", 1).await;
            tokio::join!(api.acquire(1, &second, "name=job&wait=60s"), async {
                api.has_waiters(1, "job", 2).await;
                api.group.signal(0, Signal::KILL);
                api.release(1, &holder, "name=job").await;
            })
            .0
        }
    );
    assert!(first < second, "they get it in their order");
}

/// The backup's last probe of its start can arrive when the pair is whole, and the primary then
/// probes in turn. A connection from before a hang does not show that the peer's host is reachable.
async fn wait_until_no_probe_is_open(api: &Api) {
    // The backup relays this request on a connection that is newer than its probe.
    api.open(1, "lease=1h").await;
    // The primary keeps that connection, and the backup the replication stream.
    for server in 0..api.group.size() {
        let has_one = async || {
            let metrics = api.group.get(server, "/metrics").await.body;
            metrics.contains("lockd_connections{purpose=\"server\"} 1.0\n")
        };
        wait_until("the peer has one connection", TIMEOUT, has_one).await;
    }
}

/// The hung server's host accepts the probe's connection, so the other server is not cut off.
#[tokio::test]
async fn a_request_in_flight_needs_no_retry_when_the_other_server_of_a_pair_hangs() {
    for (hung, asked) in [(0, 1), (1, 0)] {
        let api = Api::start(Group::pair()).await;
        wait_until_no_probe_is_open(&api).await;
        api.group.signal(hung, Signal::STOP);
        let acquire = api.send(asked, "POST /v1/locks/acquire", "", "name=job&lease=30s");
        assert_eq!(acquire.await.expect("it answers").status, 200);
    }
}

/// Only a server of a pair needs a new connection, to learn that its client hears it.
#[tokio::test]
async fn a_member_without_a_leader_responds_to_every_pipelined_request() {
    let mut api = Api::start_on_sockets(Group::cluster()).await;
    api.group.kill(0);
    api.group.kill(1);
    let request = Request::new("POST /v1/sessions");
    let requests = request.to_string().repeat(3) + &request.closing().to_string();
    let mut connection = api.begin(2, requests).await;
    for _ in 0..4 {
        assert_eq!(connection.receive().await.expect("it responds").status, 503);
    }
    let end = connection.receive().await.expect_err("it is closed");
    assert_eq!(end.kind(), std::io::ErrorKind::UnexpectedEof, "{end}");
}
