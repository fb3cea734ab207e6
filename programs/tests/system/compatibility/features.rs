//! A feature is enabled only when every server supports it, and old servers are shut out after.
//!
//! An "old" server is one of this build to which the others speak version 12. `scripts/upgrade`
//! does the same with the real release.

mod gateway;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fs, io};

use lockservice::clerk::{Obstacle, Outdated, Refusal, status};
use lockservice::config::MAX_FRAME_BYTES;
use lockservice::rpc::{Purpose, client_transport, dial};
use lockservice::server::Gateway;
use lockservice::service::{CallId, LockServiceClient, Request, RoleName, ServerStatus};
use lockservice::testkit::wait_until;
use lockservice::transport::{BoxFuture, Listener, Stream};
use lockservice::types::{ClientId, Seq};
use lockservice::{Addr, Clerk, MemoryNetwork, Network, Server, ServerId, Servers};
use tarpc::{client, context};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional, duplex};
use tokio::task::JoinHandle;

use crate::support::whole::wait_until_whole;

const SOON: Duration = Duration::from_mins(1);

/// The network of one server. Limits the version of connections from and to old servers.
#[derive(Debug)]
struct Downgrading {
    network: Arc<dyn Network>,
    own: Addr,
    old: Arc<Mutex<BTreeSet<Addr>>>,
}

impl Network for Downgrading {
    fn connect<'a>(&'a self, addr: &'a Addr) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async move {
            let mut server = self.network.connect(addr).await?;
            let old = self.old.lock().expect("no panic");
            if !old.contains(addr) && !old.contains(&self.own) {
                return Ok(server);
            }
            let (near, mut far) = duplex(MAX_FRAME_BYTES);
            tokio::spawn(async move {
                far.read_exact(&mut [0; 10]).await?;
                server.write_all(b"lockserv\0\x0c").await?;
                copy_bidirectional(&mut far, &mut server).await
            });
            Ok(Stream::new(near))
        })
    }

    fn listen<'a>(&'a self, addr: &'a Addr) -> BoxFuture<'a, io::Result<Listener>> {
        self.network.listen(addr)
    }
}

#[derive(Clone, Copy)]
enum Release {
    Old,
    New,
}

struct Site {
    network: Arc<dyn Network>,
    servers: Servers,
    old: Arc<Mutex<BTreeSet<Addr>>>,
    running: [Option<JoinHandle<()>>; 3],
    gateways: [Option<Gateway>; 3],
    directory: TempDir,
}

impl Site {
    /// Starts a pair or a cluster of old servers, and upgrades them.
    async fn start(servers: &str) -> Self {
        let mut site = Self {
            network: Arc::new(MemoryNetwork::new()),
            servers: servers.parse().expect("addresses"),
            old: Arc::default(),
            running: Default::default(),
            gateways: Default::default(),
            directory: tempfile::tempdir().expect("a directory"),
        };
        for release in [Release::Old, Release::New] {
            let servers = 0..site.servers.addresses().len();
            for index in servers.clone() {
                site.kill(index).await;
            }
            for index in servers {
                site.run(index, release).await;
            }
            site.wait_whole().await;
        }
        site
    }

    async fn kill(&mut self, index: usize) {
        if let Some(task) = self.running[index].take() {
            task.abort();
            assert!(task.await.is_err_and(|it| it.is_cancelled()));
        }
    }

    /// Starts or replaces a server.
    async fn run(&mut self, index: usize, release: Release) {
        self.kill(index).await;
        let own = self.servers.addresses()[index].clone();
        match release {
            Release::Old => self.old.lock().expect("no panic").insert(own.clone()),
            Release::New => self.old.lock().expect("no panic").remove(&own),
        };
        let network = Arc::new(Downgrading {
            network: self.network.clone(),
            own: own.clone(),
            old: self.old.clone(),
        });
        let mut server = None;
        wait_until("the address and the data are free", SOON, async || {
            let bound = if self.servers.addresses().len() == 2 {
                let builder = Server::builder(self.servers.clone(), ServerId::BOTH[index]);
                builder.network(network.clone()).bind().await
            } else {
                let data = self.directory.path().join(index.to_string());
                let builder = Server::member(data, own.clone()).servers(&self.servers);
                builder
                    .bootstrap(true)
                    .network(network.clone())
                    .bind()
                    .await
            };
            server = bound.ok();
            server.is_some()
        })
        .await;
        let server = server.expect("it is bound");
        self.gateways[index] = Some(server.gateway());
        let running = server.run(std::future::pending());
        self.running[index] = Some(tokio::spawn(async { running.await.expect("it runs") }));
    }

    async fn wait_whole(&self) {
        let reports = async || status(&self.network, &self.servers, SOON).await;
        wait_until_whole(SOON, reports).await;
    }

    async fn status(&self, index: usize) -> Option<ServerStatus> {
        let mut reports = status(&self.network, &self.servers, SOON).await;
        reports.remove(index).status.ok()
    }

    fn identity(&self, index: usize) -> String {
        let path = self.directory.path().join(format!("{index}/identity"));
        fs::read_to_string(path).expect("the identity")
    }

    /// Sends a new command to the first server. Returns `None` if that is not ready.
    async fn try_new_command(&self) -> Option<Result<(), Outdated>> {
        let stream = dial(
            &*self.network,
            &self.servers.addresses()[0],
            Purpose::Client,
        )
        .await;
        let transport = client_transport(stream.ok()?, MAX_FRAME_BYTES);
        let server = LockServiceClient::new(client::Config::default(), transport).spawn();
        let client = ClientId::from_u128(1);
        let opened = server.open_session(context::current(), client, None).await;
        let request = Request::SetValue {
            id: CallId {
                client,
                session: opened.ok()?.ok()?.session,
                seq: Seq(0),
                first_incomplete: Seq(0),
            },
            acquired: Seq(0),
            value: "v".parse().expect("a value"),
        };
        let answers = server.batch(context::current(), vec![request]).await;
        match answers.ok()?.0.pop()? {
            Ok(_) => Some(Ok(())),
            Err(Refusal::Outdated(server)) => Some(Err(server)),
            Err(_) => None,
        }
    }

    async fn new_command(&self) -> Result<(), Outdated> {
        let mut result = None;
        wait_until("a leader answers", SOON, async || {
            result = self.try_new_command().await;
            result.is_some()
        })
        .await;
        result.expect("it was waited for")
    }
}

#[tokio::test]
async fn a_pair_waits_for_its_old_server_and_later_carries_on_without_it() {
    let mut site = Site::start("memory:a,memory:b").await;
    site.run(1, Release::Old).await;
    site.wait_whole().await;
    let refused = Err(Outdated::Server(ServerId::B));
    assert_eq!(site.new_command().await, refused);
    site.kill(1).await;
    assert_eq!(site.new_command().await, refused);

    site.run(1, Release::New).await;
    site.wait_whole().await;
    assert_eq!(site.new_command().await, Ok(()));

    site.run(1, Release::Old).await;
    for (index, role) in [RoleName::Standalone, RoleName::Starting]
        .into_iter()
        .enumerate()
    {
        wait_until("both report the obstacle", SOON, async || {
            let status = site.status(index).await.filter(|it| it.role == role);
            status.is_some_and(|it| matches!(it.obstacle, Some(Obstacle::Version { .. })))
        })
        .await;
    }
    assert_eq!(site.new_command().await, Ok(()));
    site.run(1, Release::New).await;
    site.wait_whole().await;
}

#[tokio::test]
async fn the_tokens_of_a_pair_follow_the_clock_except_beside_an_old_backup() {
    let mut site = Site::start("memory:a,memory:b").await;
    for (release, follows) in [(Release::New, true), (Release::Old, false)] {
        site.run(1, release).await;
        site.wait_whole().await;
        let primary = site.status(0).await.expect("it runs");
        assert_eq!(primary.tokens_follow_clock, Some(follows));
        let clerk = Clerk::builder(site.servers.clone()).network(site.network.clone());
        let clerk = clerk.connect().await.expect("it answers");
        let guard = clerk.acquire("a").await.expect("it is free");
        guard.release().await.expect("it was held");
    }
}

#[tokio::test]
async fn a_cluster_remembers_the_release_of_a_member_that_is_down() {
    let mut site = Site::start("memory:a,memory:b,memory:c").await;
    let third = site.status(2).await.and_then(|it| it.member);
    let refused = Err(Outdated::Member(third.expect("a member").id));
    let is_marked = |site: &Site, index| site.identity(index).contains("format 3");
    for (release, expected) in [(Release::Old, refused), (Release::New, Ok(()))] {
        let before = [0, 1].map(|index| site.identity(index));
        site.run(2, release).await;
        site.wait_whole().await;
        let is_stored = async || (0..2).all(|index| site.identity(index) != before[index]);
        wait_until("the others have stored its version", SOON, is_stored).await;
        site.kill(2).await;
        for index in 0..2 {
            site.run(index, Release::New).await;
        }
        assert_eq!(site.new_command().await, expected);
        assert_eq!([0, 1].map(|it| is_marked(&site, it)), [expected.is_ok(); 2]);
    }

    let before = [0, 1].map(|index| site.identity(index));
    site.run(2, Release::Old).await;
    let is_seen = async || (0..2).all(|index| site.identity(index) != before[index]);
    wait_until("the others have seen the rollback", SOON, is_seen).await;
    assert_eq!(site.new_command().await, Ok(()));
    assert!(!is_marked(&site, 2), "it got entries that it cannot read");
    site.run(2, Release::New).await;
    wait_until("it catches up", SOON, async || is_marked(&site, 2)).await;
}
