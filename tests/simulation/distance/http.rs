//! Clients of the HTTP gateway, on slow disks and in silence.

use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use lockservice::inspect::LockMode;
use lockservice::internals::server::{GatewayClient, GatewayError, GatewaySession, Grant};
use lockservice::internals::service::AcquireAttributes;
use lockservice::protocol::SessionTerms;
use lockservice::types::{Lease, LockName, Ticket, Token};
use turmoil::Result;

use super::{Cluster, Conditions, SECOND, pass, scenario, within};
use crate::http::client_of;

const MINUTE: Duration = Duration::from_mins(1);

/// A session whose requests go to a follower.
struct Session<'a> {
    cluster: &'a Cluster,
    secret: Ticket,
}

async fn send<T, F>(cluster: &Cluster, request: impl FnOnce(GatewayClient) -> F) -> Result<T>
where
    T: Send + 'static,
    F: Future<Output = std::result::Result<T, GatewayError>> + Send + 'static,
{
    let server = cluster.context.gateways().connect(cluster.followers[0]);
    let (process, gateway) = server.ok_or("it has not started")?;
    let client = client_of(&gateway).ok_or("it does not run")?;
    Ok(process.spawn(request(client)).await??)
}

impl<'a> Session<'a> {
    async fn open(cluster: &'a Cluster, lease: Duration) -> Result<Self> {
        let terms = Arc::unwrap_or_clone(SessionTerms::nameless(Lease::new(lease)?));
        let open = async move |client| Ok(GatewaySession::open(&client, terms).await?);
        let secret = send(cluster, open).await?;
        Ok(Self { cluster, secret })
    }

    async fn acquire(&self, name: &str) -> Result<Token> {
        let secret = self.secret;
        let name = LockName::new(name)?;
        let acquire = async move |client| {
            let session = GatewaySession::new(&client, secret);
            let attributes = AcquireAttributes::default();
            session
                .acquire(&name, LockMode::Exclusive, &attributes, MINUTE)
                .await
        };
        Ok(send(self.cluster, acquire).await?.token)
    }

    async fn poll(&self, name: &str) -> Result<Option<Grant>> {
        let secret = self.secret;
        let name = LockName::new(name)?;
        let poll = async move |client| {
            let session = GatewaySession::new(&client, secret);
            let attributes = AcquireAttributes::default();
            session
                .poll(&name, LockMode::Exclusive, &attributes, MINUTE)
                .await
        };
        send(self.cluster, poll).await
    }

    async fn renew(&self) -> Result<Vec<Token>> {
        let secret = self.secret;
        let renew = async move |client| Ok(GatewaySession::new(&client, secret).renew().await?);
        send(self.cluster, renew).await
    }
}

#[test]
fn five_holders_renew_without_waiting_for_syncs_of_two_seconds() {
    scenario(Conditions::new(0, 150), async |cluster| {
        let holders = (0..5).map(async |number| -> Result<_> {
            let session = Session::open(&cluster, 3 * SECOND).await?;
            let token = session.acquire(&number.to_string()).await?;
            Ok((session, token))
        });
        let holders = try_join_all(holders).await?;
        cluster.set_sync_time(2 * SECOND);
        let renewals = holders.iter().map(async |(session, token)| -> Result {
            for _ in 0..5 {
                let renewal = async {
                    assert_eq!(session.renew().await?, [*token]);
                    Ok(())
                };
                within(SECOND / 2, "a renewal", renewal).await?;
                pass(SECOND).await;
            }
            Ok(())
        });
        tokio::try_join!(try_join_all(renewals), cluster.serves_within(MINUTE))?;
        Ok(())
    });
}

#[test]
fn a_free_lock_takes_one_slow_commit_and_twenty_of_one_session_take_a_few() {
    scenario(Conditions::new(0, 150), async |cluster| {
        let session = Session::open(&cluster, 30 * SECOND).await?;
        let sync = Duration::from_millis(2_700);
        cluster.set_sync_time(sync);
        let one = async { session.acquire("free").await.map(drop) };
        within(sync + SECOND, "an acquire", one).await?;
        let acquires = (0..20).map(async |number| session.acquire(&number.to_string()).await);
        let all = async { try_join_all(acquires).await.map(drop) };
        within(4 * sync, "twenty acquires", all).await
    });
}

#[test]
fn a_grant_during_a_poll_stays_only_if_the_client_repeats_the_poll() {
    for is_alive in [false, true] {
        scenario(Conditions::new(0, 150), async move |cluster| {
            let session = Session::open(&cluster, 45 * SECOND).await?;
            let unanswered = async {
                assert_eq!(session.poll("held").await?, None);
                Ok(())
            };
            within(4 * SECOND, "a poll", unanswered).await?;
            let unlock = async {
                pass(SECOND).await;
                Ok(cluster.clerk.unlock("held").await?)
            };
            assert_eq!(
                tokio::try_join!(session.poll("held"), unlock)?,
                (None, true)
            );
            if is_alive {
                assert!(session.poll("held").await?.is_some());
            }
            pass(11 * SECOND).await;
            assert_eq!(cluster.clerk.show("held").await?.is_held(), is_alive);
            Ok(())
        });
    }
}
