use std::assert_matches;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::join_all;
use tarpc::client::{self, RpcError};
use tarpc::context;
use tokio::io::duplex;
use tokio::sync::Semaphore;
use tokio::task::{JoinHandle, yield_now};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::config::{HALF_CLOSED_TIMEOUT, LONGEST_WAIT, MAX_FRAME_BYTES};
use crate::rpc::{ClientTransport, Failure, client_transport, server_transport};
use crate::transport::Stream;

#[tokio::test]
async fn a_handler_that_panics_returns_an_error_and_disturbs_no_other_call() {
    let (near, far) = duplex(MAX_FRAME_BYTES);
    tokio::spawn(async move {
        let transport = server_transport(Stream::new(far), MAX_FRAME_BYTES);
        let handler = tarpc::server::serve(|_, n: u64| async move {
            assert!(n != 13, "a planned panic");
            Ok(n)
        });
        let pending = AdmissionControl::new(10).connection();
        answer_requests(
            transport,
            handler,
            Cost::uniform,
            10,
            pending,
            Idle::new(LONGEST_WAIT),
            std::future::pending(),
        )
        .await;
    });
    let transport = client_transport::<u64, u64>(Stream::new(near), MAX_FRAME_BYTES);
    let client = client::new(client::Config::default(), transport).spawn();
    let call = |n| client.call(context::current(), n);
    let (before, panicked, after) = tokio::join!(call(12), call(13), call(14));
    assert_eq!((before.ok(), after.ok()), (Some(12), Some(14)));
    assert_matches!(panicked, Err(RpcError::Server(_)));
    assert_eq!(call(15).await.ok(), Some(15));
}

/// The idle timeout in these tests.
const IDLE: Duration = Duration::from_mins(10);

/// A client whose handlers wait for the returned semaphore, except that of request 99, and a
/// counter of the handlers that have started.
fn gated(
    cost: fn(&u64) -> Cost,
    pending: PendingRequests,
) -> (client::Channel<u64, u64>, Arc<AtomicUsize>, Arc<Semaphore>) {
    let (near, far) = duplex(MAX_FRAME_BYTES);
    let begun = Arc::<AtomicUsize>::default();
    let gate = Arc::new(Semaphore::new(0));
    let counter = begun.clone();
    let opened = gate.clone();
    tokio::spawn(async move {
        let transport = server_transport(Stream::new(far), MAX_FRAME_BYTES);
        let handler = tarpc::server::serve(move |_, n: u64| {
            let counter = counter.clone();
            let opened = opened.clone();
            async move {
                if n != 99 {
                    counter.fetch_add(1, Ordering::Relaxed);
                    let _open = opened.acquire().await;
                }
                Ok(n)
            }
        });
        let stopping = CancellationToken::new();
        let idle = Idle::new(IDLE);
        answer_requests(
            transport,
            handler,
            cost,
            1_000,
            pending,
            idle,
            stopping.cancelled(),
        )
        .await;
    });
    let transport = client_transport(Stream::new(near), MAX_FRAME_BYTES);
    let client = client::new(client::Config::default(), transport).spawn();
    (client, begun, gate)
}

fn call_all(
    client: &client::Channel<u64, u64>,
    calls: Range<u64>,
) -> JoinHandle<Vec<Result<u64, RpcError>>> {
    let client = client.clone();
    tokio::spawn(async move { join_all(calls.map(|n| client.call(context::current(), n))).await })
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_may_not_read_still_writes_ready_answers() {
    const IN_FLIGHT: usize = 80;
    let admission = AdmissionControl::new(IN_FLIGHT / 2);
    let (client, begun, gate) = gated(Cost::uniform, admission.connection());
    let calls = call_all(&client, 0..90);
    while begun.load(Ordering::Relaxed) < IN_FLIGHT {
        yield_now().await;
    }
    // From now on other connections use up the whole limit.
    let mut others = admission.connection();
    others.add(Cost::Requests(IN_FLIGHT));
    gate.add_permits(1);
    let answers = calls.await.expect("it does not panic");
    assert!(answers.iter().all(Result::is_ok), "{answers:?}");
}

#[tokio::test(start_paused = true)]
async fn connections_share_the_room_for_large_requests_which_delay_no_other_call() {
    let admission = AdmissionControl::new(1_000);
    let cost = |n: &u64| match n {
        99 => Cost::Requests(1),
        _ => Cost::Large,
    };
    let begin = async || {
        let (client, begun, gate) = gated(cost, admission.connection());
        let large = call_all(&client, 100..300);
        sleep(Duration::from_millis(1)).await;
        let other = call_all(&client, 99..100).await.expect("no panic");
        assert_eq!(other.first().map(Result::is_ok), Some(true));
        let finish = async move || {
            gate.add_permits(1);
            let answers = large.await.expect("it does not panic");
            assert!(answers.iter().all(Result::is_ok), "{answers:?}");
        };
        (begun.load(Ordering::Relaxed), finish)
    };
    let (first, finish_first) = begin().await;
    let (second, finish_second) = begin().await;
    assert_eq!([first, second], [1 + admission::EXTRA_LARGE, 1]);
    finish_second().await;
    finish_first().await;
    assert_eq!(begin().await.0, first);
}

#[tokio::test(start_paused = true)]
async fn an_idle_connection_is_closed() {
    let (client, _, gate) = gated(Cost::uniform, AdmissionControl::new(10).connection());
    gate.add_permits(1);
    for n in 0..5 {
        let answer = client.call(context::current(), n).await;
        assert_eq!(answer.ok(), Some(n), "the connection is in use");
        sleep(IDLE * 3 / 4).await;
    }
    sleep(IDLE / 2).await;
    let closed = client.call(context::current(), 6).await;
    assert!(closed.is_err(), "{closed:?}");
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_waits_for_an_answer_is_not_closed() {
    let (client, _, gate) = gated(Cost::uniform, AdmissionControl::new(10).connection());
    let mut patient = context::current();
    patient.deadline = std::time::Instant::now() + LONGEST_WAIT;
    let call = client.call(patient, 1);
    let (answer, ()) = tokio::join!(call, async {
        sleep(IDLE * 3 / 2).await;
        gate.add_permits(1);
    });
    assert_eq!(answer.ok(), Some(1));
    sleep(IDLE * 3 / 4).await;
    let answer = client.call(context::current(), 2).await;
    assert_eq!(answer.ok(), Some(2), "the answer resets the timer");
}

#[tokio::test(start_paused = true)]
async fn each_request_of_a_batch_counts_against_the_limit_of_its_connection() {
    let pending = AdmissionControl::new(10_000).connection();
    let (client, begun, gate) = gated(|_| Cost::Requests(500), pending);
    let batches = call_all(&client, 0..2);
    let refused = call_all(&client, 2..3).await.expect("no panic").remove(0);
    assert_eq!(refused.map_err(Failure::from), Err(Failure::Throttled));
    assert_eq!(begun.load(Ordering::Relaxed), 2);
    gate.add_permits(1);
    assert!(batches.await.expect("no panic").iter().all(Result::is_ok));
    assert_eq!(client.call(context::current(), 3).await.ok(), Some(3));
}

#[tokio::test(start_paused = true)]
async fn watches_that_fill_a_server_keep_no_other_request_from_being_read() {
    let cost = |n: &u64| {
        if *n == 99 {
            Cost::Requests(1)
        } else {
            Cost::Watch
        }
    };
    let (client, begun, _gate) = gated(cost, AdmissionControl::new(5).connection());
    let _watches = call_all(&client, 0..20);
    let other = call_all(&client, 99..100).await.expect("no panic");
    assert_eq!(other.first().map(Result::is_ok), Some(true));
    assert_eq!(begun.load(Ordering::Relaxed), 10);
}

/// The client's transport, and the server's task. Request `n` takes `n` seconds.
fn sleepy(most: usize) -> (ClientTransport<u64, u64>, JoinHandle<()>) {
    let (near, far) = duplex(MAX_FRAME_BYTES);
    let server = tokio::spawn(async move {
        let transport = server_transport(Stream::new(far), MAX_FRAME_BYTES);
        let handler =
            tarpc::server::serve(|_, n| sleep(Duration::from_secs(n)).map(move |()| Ok(n)));
        let pending = AdmissionControl::new(10).connection();
        let idle = Idle::new(IDLE);
        let stop = CancellationToken::new();
        answer_requests(
            transport,
            handler,
            Cost::uniform,
            most,
            pending,
            idle,
            stop.cancelled(),
        )
        .await;
    });
    (client_transport(Stream::new(near), MAX_FRAME_BYTES), server)
}

/// Sends the messages, closes the client's side, and returns all responses.
async fn responses(most: usize, messages: Vec<ClientMessage<u64>>) -> Vec<(u64, Option<u64>)> {
    let (mut client, server) = sleepy(most);
    for message in messages {
        client.send(message).await.expect("it reads");
    }
    client.close().await.expect("it is open");
    let ended = tokio::time::timeout(IDLE / 2, server).await;
    ended.expect("nothing is in flight").expect("no panic");
    let responses = client.map(|it| it.expect("a response"));
    responses
        .map(|it| (it.request_id, it.message.ok()))
        .collect()
        .await
}

/// A request with a deadline of a minute.
fn request(id: u64, message: u64) -> ClientMessage<u64> {
    let mut context = context::current();
    context.deadline = std::time::Instant::now() + Duration::from_mins(1);
    ClientMessage::Request(Request {
        context,
        id,
        message,
    })
}

#[tokio::test(start_paused = true)]
async fn a_client_that_has_closed_its_side_gets_one_response_for_each_id() {
    let sent = vec![request(7, 5), request(7, 1)];
    assert_eq!(responses(1, sent).await, [(7, Some(5))]);
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_request_is_dropped_and_makes_room() {
    let cancel = ClientMessage::Cancel {
        trace_context: tarpc::trace::Context::default(),
        request_id: 1,
    };
    let sent = vec![request(1, 5), cancel, request(2, 6)];
    assert_eq!(responses(1, sent).await, [(2, Some(6))]);
}

#[tokio::test(start_paused = true)]
async fn a_held_request_does_not_keep_the_connection_of_a_client_that_has_gone() {
    let begun = tokio::time::Instant::now();
    let sent = vec![request(1, 59), request(2, 9)];
    assert_eq!(responses(2, sent).await, [(2, Some(9))]);
    assert_eq!(begun.elapsed().as_secs(), HALF_CLOSED_TIMEOUT.as_secs());
}

#[tokio::test(start_paused = true)]
async fn a_request_is_dropped_at_its_deadline() {
    let (mut client, _server) = sleepy(1);
    client.send(request(1, 61)).await.expect("it reads");
    sleep(Duration::from_mins(2)).await;
    client.send(request(2, 1)).await.expect("it reads");
    let response = client.next().await.expect("it is open");
    assert_eq!(response.expect("a response").request_id, 2);
}
