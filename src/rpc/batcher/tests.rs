use std::assert_matches;
use std::time::Duration;

use futures::future::join_all;
use futures::{SinkExt as _, StreamExt as _};
use tarpc::{ClientMessage, Response};
use tokio::io::duplex;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::*;
use crate::config::{MAX_FRAME_BYTES, MAX_REQUEST_BYTES};
use crate::rpc::{ServerTransport, server_transport, without_deadline};
use crate::service::{Answers, MAX_BATCH_REQUESTS, Versions};
use crate::service::{Detailed, Kind as _, LockServiceRequest, LockServiceResponse, exchanges};
use crate::types::LockName;

struct Link {
    client: Batcher<LockServiceRequest>,
    server: ServerTransport<LockServiceRequest, LockServiceResponse>,
}

impl Link {
    fn new() -> Self {
        Self::with_limit(1_024)
    }

    fn with_limit(max_in_flight: usize) -> Self {
        Self::of_version(Versions::OURS.newest, max_in_flight)
    }

    fn of_version(version: u16, max_in_flight: usize) -> Self {
        let (near, far) = duplex(MAX_FRAME_BYTES);
        let mut near = Stream::new(near);
        near.version = version;
        let (client, running) = Batcher::over(near, max_in_flight);
        tokio::spawn(running);
        let server = server_transport(Stream::new(far), MAX_REQUEST_BYTES);
        Self { client, server }
    }

    fn ask(&self, request: Request) -> JoinHandle<Reply> {
        let client = self.client.clone();
        tokio::spawn(async move { client.ask(request, without_deadline).await })
    }

    async fn message(&mut self) -> (u64, LockServiceRequest) {
        match self.server.next().await {
            Some(Ok(ClientMessage::Request(request))) => (request.id, request.message),
            other => panic!("{other:?}"),
        }
    }

    async fn cancelled(&mut self) -> u64 {
        match self.server.next().await {
            Some(Ok(ClientMessage::Cancel { request_id, .. })) => request_id,
            other => panic!("{other:?}"),
        }
    }

    async fn batch(&mut self) -> (u64, Vec<Request>) {
        match self.message().await {
            (id, LockServiceRequest::Batch { requests }) => (id, requests),
            other => panic!("{other:?}"),
        }
    }

    async fn answer(&mut self, request_id: u64, answers: Answers) {
        let response = LockServiceResponse::Batch(Detailed(answers));
        self.respond(request_id, response).await;
    }

    async fn respond(&mut self, request_id: u64, response: LockServiceResponse) {
        let message = Ok(response);
        let response = Response {
            request_id,
            message,
        };
        self.server.send(response).await.expect("it is read");
    }
}

fn lock(name: &str) -> Request {
    let all = exchanges(&name.parse().expect("a name"));
    let mut requests = all.into_iter().map(|(request, _)| request);
    requests
        .find(|it| matches!(it, Request::Call { .. }))
        .expect("a call")
}

const SECOND: Duration = Duration::from_secs(1);
const LOCKED: Result<Answer, Refusal> = Ok(Answer::Call(true));

#[tokio::test]
async fn small_requests_share_a_batch_that_no_other_request_delays() {
    let mut link = Link::new();
    let all = exchanges(&"x".parse().expect("a name")).into_iter();
    let (small, others): (Vec<_>, Vec<_>) = all.partition(|(it, _)| it.class() == Class::Small);
    let _unanswered: Vec<_> = others.iter().map(|(it, _)| link.ask(it.clone())).collect();
    let (requests, answers): (Vec<_>, Vec<_>) = small.into_iter().unzip();
    let calls: Vec<_> = requests.iter().map(|it| link.ask(it.clone())).collect();
    for _ in others {
        link.message().await;
    }
    let (id, batch) = link.batch().await;
    assert_eq!(batch, requests);
    link.answer(id, answers.iter().cloned().map(Ok).collect())
        .await;
    // A stopping server also closes the connection right after its last answers.
    drop(link.server);
    for (call, answer) in calls.into_iter().zip(answers) {
        assert_eq!(call.await.expect("no panic"), Ok(Ok(answer)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_lone_request_travels_at_once_as_its_own_method() {
    let mut link = Link::new();
    let begun = Instant::now();
    for name in ["a", "b"] {
        link.ask(lock(name));
        let (_, sent) = link.message().await;
        let is_lock = matches!(&sent, LockServiceRequest::Lock { name: it, .. } if it == name);
        assert!(is_lock, "{sent:?}");
    }
    assert_eq!(Instant::now(), begun);
}

#[tokio::test]
async fn batches_fit_the_limits_of_a_server() {
    for (bytes, length) in [(1, MAX_BATCH_REQUESTS), (LockName::MAX_BYTES, 3)] {
        let mut link = Link::new();
        let client = link.client.clone();
        let request = lock(&"x".repeat(bytes));
        let mut calls: Vec<_> = (0..=length)
            .map(|_| client.ask(request.clone(), without_deadline).boxed())
            .collect();
        assert!(calls.iter_mut().all(|call| call.now_or_never().is_none()));
        assert_eq!(link.batch().await.1.len(), length);
        assert_eq!(link.message().await.1.kind(), "Lock");
    }
}

#[tokio::test]
async fn a_caller_that_gives_up_affects_no_other() {
    let mut link = Link::new();
    assert_eq!(
        link.client
            .ask(lock("queued"), without_deadline)
            .now_or_never(),
        None
    );
    let gone = link.ask(lock("gone"));
    let stays = link.ask(lock("stays"));
    let (id, batch) = link.batch().await;
    assert_eq!(batch, [lock("gone"), lock("stays")]);
    gone.abort();
    assert!(gone.await.is_err());
    link.answer(id, vec![Err(Refusal::NotReady), LOCKED]).await;
    assert_eq!(stays.await.expect("no panic"), Ok(LOCKED));

    let last = link.ask(lock("last"));
    let (id, _) = link.message().await;
    last.abort();
    assert_eq!(link.cancelled().await, id);
}

#[tokio::test(start_paused = true)]
async fn messages_beyond_the_limit_wait_for_a_response_or_a_cancellation() {
    let mut link = Link::with_limit(1);
    let mut calls = Vec::new();
    for name in ["answered", "cancelled", "never sent", "last"] {
        calls.push(link.ask(lock(name)));
        sleep(SECOND).await;
    }
    let (id, _) = link.message().await;
    assert!(timeout(SECOND, link.server.next()).await.is_err());
    link.respond(id, LockServiceResponse::Lock(Ok(true))).await;
    let (id, _) = link.message().await;
    calls[2].abort();
    calls[1].abort();
    assert_eq!(link.cancelled().await, id);
    // A response that was sent before the cancellation arrived must reach no other caller.
    link.respond(id, LockServiceResponse::Lock(Ok(false))).await;
    let (id, last) = link.message().await;
    assert_matches!(last, LockServiceRequest::Lock { name, .. } if name == "last");
    link.respond(id, LockServiceResponse::Lock(Ok(true))).await;
    assert_eq!(calls.remove(3).await.expect("no panic"), Ok(LOCKED));
}

#[tokio::test(start_paused = true)]
async fn among_many_messages_cancellations_wait_for_a_sixteenth_unless_room_is_needed() {
    for (limit, is_full) in [(33, false), (32, true)] {
        let mut link = Link::with_limit(limit);
        let mut calls = Vec::new();
        for _ in 0..32 {
            calls.push((link.ask(lock("a")), link.message().await.0));
        }
        calls[0].0.abort();
        let cancelled = timeout(SECOND, link.cancelled()).await;
        assert_eq!(cancelled.ok(), is_full.then_some(calls[0].1));
        calls[1].0.abort();
        for (_, id) in &calls[usize::from(is_full)..2] {
            assert_eq!(link.cancelled().await, *id);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_message_is_cancelled_at_its_deadline() {
    let mut link = Link::new();
    let mut context = without_deadline();
    let begun = Instant::now();
    context.deadline = std::time::Instant::now() + 60 * SECOND;
    let reply = link.client.ask_alone(lock("a"), context).await;
    assert_eq!(reply, Err(Failure::Late));
    assert!(begun.elapsed() < 61 * SECOND);
    let (id, _) = link.message().await;
    assert_eq!(link.cancelled().await, id);
}

/// Without the cancellation, a server would keep holding the poll of a clerk that is gone.
#[tokio::test]
async fn the_last_client_cancels_what_is_in_flight_and_closes_the_connection() {
    let mut link = Link::new();
    let reply = link.client.enqueue(&lock("a")).expect("there is room");
    let (id, _) = link.message().await;
    link.client = Link::new().client;
    assert_eq!(link.cancelled().await, id);
    assert!(link.server.next().await.is_none());
    assert_eq!(reply.await, Err(Failure::Disconnected));
}

#[tokio::test]
async fn a_response_of_another_method_is_a_failure() {
    let mut link = Link::new();
    let call = link.ask(lock("a"));
    let (id, _) = link.message().await;
    link.respond(id, LockServiceResponse::Unlock(Ok(true)))
        .await;
    assert_eq!(call.await.expect("no panic"), Err(Failure::Disconnected));
}

#[tokio::test]
async fn answers_of_the_wrong_number_or_type_are_failures() {
    for answers in [vec![LOCKED], vec![LOCKED; 3], vec![Ok(Answer::Done); 2]] {
        let mut link = Link::new();
        let calls = [link.ask(lock("a")), link.ask(lock("b"))];
        let (id, _) = link.batch().await;
        link.answer(id, answers).await;
        for reply in join_all(calls).await {
            assert_eq!(reply.expect("no panic"), Err(Failure::Disconnected));
        }
    }
}

#[tokio::test]
async fn a_server_of_version_19_gets_no_newer_request() {
    let name = LockName::new("x").expect("a name");
    let is_new = |it: &dyn std::fmt::Debug| {
        let text = format!("{it:?}");
        text.contains("Search") || text.contains("Noted")
    };
    let new = exchanges(&name).into_iter().filter(|(it, _)| is_new(it));
    let new: Vec<_> = new.map(|(request, _)| request).collect();
    assert_eq!(new.len(), 5);
    for (version, request) in [19, 20]
        .into_iter()
        .flat_map(|it| new.iter().map(move |to| (it, to)))
    {
        let mut link = Link::of_version(version, 1);
        let _reply = link.ask(request.clone());
        let (_, sent) = link.message().await;
        assert_eq!(is_new(&sent), version == 20, "{sent:?}");
    }
}
