//! HTTP sessions work at a server whose leader is of 0.14.0, and takes a member for outdated.
//!
//! Such a leader answers `Grants` with `None`. Here a proxy on the relay connection does that.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _};
use lockservice::clerk::status;
use lockservice::internals::config::MAX_FRAME_BYTES;
use lockservice::internals::engine::pair::protocol::{ReplicationRequest, ReplicationResponse};
use lockservice::internals::rpc::{client_transport, greet, open, server_transport, welcome};
use lockservice::internals::server::{GatewayError, GatewaySession};
use lockservice::internals::service::AcquireAttributes;
use lockservice::protocol::SessionTerms;
use lockservice::service::{Answer, Detailed};
use lockservice::transport::{BoxFuture, Listener, Stream};
use lockservice::types::Lease;
use lockservice::{Addr, LockMode, LockName, MemoryNetwork, Network, Server, ServerId, Servers};
use rustix::process::geteuid;
use tarpc::Response;
use tokio::io::duplex;

use crate::support::whole::wait_until_whole;

const SOON: Duration = Duration::from_mins(1);

/// The network of the backup. It counts the answers that it has emptied.
#[derive(Debug, Clone)]
struct Declining(Arc<dyn Network>, Arc<AtomicUsize>);

impl Declining {
    async fn proxy(self, mut backup: Stream, addr: Addr) -> Option<()> {
        let purpose = greet(&mut backup).await.ok()?;
        let (primary, cluster) = open(&*self.0, &addr, purpose).await.ok()?;
        welcome(&mut backup, cluster).await.ok()?;
        let backup = server_transport::<ReplicationRequest, _>(backup, MAX_FRAME_BYTES);
        let (to_backup, requests) = backup.split();
        let (to_primary, responses) = client_transport(primary, MAX_FRAME_BYTES).split();
        let responses = responses.map_ok(|response| self.decline(response));
        tokio::select! {
            ended = requests.forward(to_primary) => ended.ok(),
            ended = responses.forward(to_backup) => ended.ok(),
        }
    }

    fn decline(&self, mut it: Response<ReplicationResponse>) -> Response<ReplicationResponse> {
        let answers = match &mut it.message {
            Ok(ReplicationResponse::Relay(answer)) => std::slice::from_mut(answer),
            Ok(ReplicationResponse::RelayBatch(Detailed(answers))) => answers,
            _ => &mut [],
        };
        for answer in answers {
            if let Ok(Answer::Grants(page)) = answer {
                *page = None;
                self.1.fetch_add(1, Ordering::Relaxed);
            }
        }
        it
    }
}

impl Network for Declining {
    fn connect<'a>(&'a self, addr: &'a Addr) -> BoxFuture<'a, io::Result<Stream>> {
        let (near, far) = duplex(MAX_FRAME_BYTES);
        tokio::spawn(self.clone().proxy(Stream::new(far), addr.clone()));
        Box::pin(async { Ok(Stream::new(near)) })
    }

    fn listen<'a>(&'a self, addr: &'a Addr) -> BoxFuture<'a, io::Result<Listener>> {
        self.0.listen(addr)
    }
}

#[tokio::test(start_paused = true)]
async fn a_lock_is_handed_over_although_the_leader_declines_to_read_grants() {
    let network: Arc<dyn Network> = Arc::new(MemoryNetwork::new());
    let declining = Declining(network.clone(), Arc::default());
    let servers: Servers = "memory:a,memory:b".parse().expect("addresses");
    let bind = |id, network| Server::builder(servers.clone(), id).network(network).bind();
    let primary = bind(ServerId::A, network.clone()).await.expect("it binds");
    let backup = bind(ServerId::B, Arc::new(declining.clone())).await;
    let backup = backup.expect("it binds");
    let gateway = backup.gateway();
    for server in [primary, backup] {
        tokio::spawn(server.run(std::future::pending()));
    }
    wait_until_whole(SOON, async || status(&network, &servers, SOON).await).await;

    let stream = Stream::of_user(duplex(1).0, geteuid().as_raw());
    let connection = gateway.connect(&stream, "http".to_owned());
    let client = connection.expect("it runs").client(None).expect("admitted");
    let open = async || {
        let lease = Lease::new(Duration::from_hours(1)).expect("a lease");
        let terms = Arc::unwrap_or_clone(SessionTerms::nameless(lease));
        let secret = GatewaySession::open(&client, terms).await;
        GatewaySession::new(&client, secret.expect("it opens"))
    };
    let holder = open().await;
    let waiter = open().await;
    let job: LockName = "job".parse().expect("a name");
    let acquire = async |session: &GatewaySession<'_>, wait| {
        let attributes = AcquireAttributes::default();
        let acquiring = session.acquire(&job, LockMode::Exclusive, &attributes, wait);
        acquiring.await.map(|grant| grant.token)
    };

    let first = acquire(&holder, Duration::ZERO).await.expect("it is free");
    assert_eq!(holder.renew().await, Ok(vec![first]));
    let refused = acquire(&waiter, Duration::from_secs(1)).await;
    assert!(matches!(refused, Err(GatewayError::Held(_))), "{refused:?}");
    let (second, released) = tokio::join!(acquire(&waiter, SOON), async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        holder.release(&job, Some(first)).await
    });
    released.expect("it was held");
    assert_eq!(waiter.renew().await, Ok(vec![second.expect("granted")]));
    assert_eq!(holder.renew().await, Ok(vec![]));
    assert!(declining.1.load(Ordering::Relaxed) >= 3);
}
