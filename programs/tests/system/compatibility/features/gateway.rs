//! HTTP sessions work at every server during a rolling upgrade, and do not prevent a rollback.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use futures::future::join_all;
use lockservice::clerk::{Occasion, Remember};
use lockservice::server::{GatewayClient, GatewayError, GatewaySession, Grant, Secret};
use lockservice::service::{
    AcquireAttributes, CallId, FoundEntry, InView, LockMode, Refusal, Request, SessionTerms,
};
use lockservice::testkit::wait_until;
use lockservice::transport::Stream;
use lockservice::types::{ClientId, Lease, LockName, SessionId};
use rustix::process::geteuid;
use tokio::io::duplex;

use super::{Release, SOON, Site};

const ENGINES: [&str; 2] = ["memory:a,memory:b", "memory:1,memory:2,memory:3"];

/// Repeats a request while it gets a 503, as on a busy machine that causes an election.
async fn retried<T, E: Into<GatewayError>>(
    request: impl AsyncFn() -> Result<T, E>,
) -> Result<T, GatewayError> {
    let mut result = None;
    wait_until("a leader answers", SOON, async || {
        let result = result.insert(request().await.map_err(Into::into));
        !matches!(
            result,
            Err(GatewayError::Refused(
                Refusal::NotReady | Refusal::Interrupted
            ))
        )
    })
    .await;
    result.expect("it was waited for")
}

/// A client at each server.
fn clients(site: &Site) -> Vec<GatewayClient> {
    let stream = Stream::of_user(duplex(1).0, geteuid().as_raw());
    let gateways = site.gateways.iter().flatten();
    gateways
        .map(|gateway| {
            gateway
                .connect(&stream, "http".to_owned())
                .expect("it runs")
        })
        .map(|connection| connection.client(None).expect("it gets in"))
        .collect()
}

async fn open(client: &GatewayClient) -> Secret {
    let lease = Lease::new(Duration::from_hours(1)).expect("a lease");
    let terms = Arc::unwrap_or_clone(SessionTerms::nameless(lease));
    retried(async || GatewaySession::open(client, terms.clone()).await)
        .await
        .expect("it opens")
}

fn job() -> LockName {
    "job".parse().expect("a name")
}

async fn acquire(session: &GatewaySession<'_>, wait: Duration) -> Result<Grant, GatewayError> {
    let attributes = AcquireAttributes::default();
    retried(async || {
        session
            .acquire(&job(), LockMode::Exclusive, &attributes, wait)
            .await
    })
    .await
}

async fn queue(session: &GatewaySession<'_>) {
    let attributes = AcquireAttributes::default();
    let poll = async || {
        session
            .poll(&job(), LockMode::Exclusive, &attributes, Duration::ZERO)
            .await
    };
    assert_eq!(retried(poll).await.expect("it queues"), None);
}

async fn release(session: &GatewaySession<'_>) {
    let released = retried(async || session.release(&job(), None).await).await;
    assert!(
        matches!(released, Ok(()) | Err(GatewayError::NotHeld)),
        "{released:?}"
    );
}

/// Passes a lock from one session to another, at each server in turn.
async fn hand_over_everywhere(site: &Site, holder: Secret, waiter: Secret) {
    let clients = clients(site);
    for client in &clients {
        let copies = clients.iter().map(async |client| {
            let session = GatewaySession::new(client, holder);
            acquire(&session, Duration::ZERO)
                .await
                .expect("it is free")
                .token
        });
        let mut tokens = join_all(copies).await;
        tokens.dedup();
        let holder = GatewaySession::new(client, holder);
        let waiter = GatewaySession::new(client, waiter);
        assert_eq!(
            retried(async || holder.renew().await)
                .await
                .expect("it is open"),
            tokens
        );
        for wait in [Duration::ZERO, Duration::from_millis(1)] {
            let refused = acquire(&waiter, wait).await;
            let has_left =
                matches!(&refused, Err(GatewayError::Held(Some(lock))) if lock.waiters == 0);
            assert!(has_left, "{refused:?}");
        }
        queue(&waiter).await;
        release(&holder).await;
        assert!(acquire(&waiter, SOON).await.expect("it is granted").token > tokens[0]);
        release(&waiter).await;
    }
}

#[tokio::test]
async fn http_sessions_outlast_a_rollback_and_an_upgrade() {
    for servers in ENGINES {
        let mut site = Site::start(servers).await;
        let holder = open(&clients(&site)[0]).await;
        let waiter = open(&clients(&site)[0]).await;
        hand_over_everywhere(&site, holder, waiter).await;
        for release in [Release::Old, Release::New] {
            site.run(1, release).await;
            site.wait_whole().await;
            hand_over_everywhere(&site, holder, waiter).await;
        }
    }
}

#[tokio::test]
async fn a_job_begins_only_if_every_server_can_record_it_and_prevents_no_rollback() {
    for servers in ENGINES {
        let mut site = Site::start(servers).await;
        let record = Occasion::Key("key".to_owned()).record(&job(), Remember::Default, UNIX_EPOCH);
        let record = record.expect("a record");
        for is_first_round in [true, false] {
            site.run(1, Release::Old).await;
            site.wait_whole().await;
            for client in &clients(&site) {
                let session = GatewaySession::new(client, open(client).await);
                let refused = acquire(&session.for_job(Some(&record)), SOON).await;
                let is_outdated =
                    matches!(refused, Err(GatewayError::Refused(Refusal::Outdated(_))));
                assert!(is_outdated, "{refused:?}");
            }
            site.run(1, Release::New).await;
            site.wait_whole().await;
            let client = &clients(&site)[0];
            let session = GatewaySession::new(client, open(client).await).for_job(Some(&record));
            match acquire(&session, SOON).await {
                Ok(Grant { token, .. }) if is_first_round => {
                    let recorded = retried(async || session.record(&job(), token, &record).await);
                    recorded.await.expect("it holds the lock");
                    release(&session).await;
                }
                Err(GatewayError::Done) if !is_first_round => {}
                other => panic!("{other:?}"),
            }
        }
    }
}

/// The call by which an old server withdraws a waiter.
async fn old_withdrawal(server: &GatewayClient, secret: Secret) -> Request {
    let text = secret.to_string();
    let client = ClientId::from_u128(u128::from_str_radix(&text[..32], 16).expect("hex"));
    let session = SessionId(u64::from_str_radix(&text[32..], 16).expect("hex"));
    let find = Request::FindEntry {
        client,
        session,
        name: job(),
    };
    let found = retried(async || server.request(find.clone()).await).await;
    let found: Box<InView<FoundEntry>> = found.expect("it is open").try_into().expect("an entry");
    let seq = found.answer.next_call;
    Request::Release {
        id: CallId {
            client,
            session,
            seq,
            first_incomplete: seq,
        },
        acquired: found.answer.entry.expect("it waits").acquired,
    }
}

/// The test plays an old server that finds a request still queued when its wait is over, and is
/// delayed before it leaves the queue.
#[tokio::test]
async fn a_late_withdrawal_by_an_old_server_does_not_free_a_reported_grant() {
    for servers in ENGINES {
        let mut site = Site::start(servers).await;
        site.run(1, Release::Old).await;
        site.wait_whole().await;
        for client in &clients(&site) {
            let holder = GatewaySession::new(client, open(client).await);
            let secret = open(client).await;
            let waiter = GatewaySession::new(client, secret);
            let tokens = async || {
                retried(async || waiter.renew().await)
                    .await
                    .expect("it is open")
            };
            for is_renewal in [false, true] {
                acquire(&holder, SOON).await.expect("it is free");
                queue(&waiter).await;
                let late = old_withdrawal(client, secret).await;
                release(&holder).await;
                let token = if is_renewal {
                    tokens().await[0]
                } else {
                    acquire(&waiter, SOON).await.expect("it is granted").token
                };
                let _ = retried(async || client.request(late.clone()).await).await;
                assert_eq!(tokens().await, [token]);
                release(&waiter).await;
            }
        }
    }
}
